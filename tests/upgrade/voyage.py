"""A document type whose flows wait in every way, with every kind of variable: later releases must go on with them."""

import enum
from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal

from cluster import Cancelled, Command, Document, OrderedSet, Principal, Record, Table, anyone, field, on

PILOT = Principal("pilot", "acme")
HOUR = timedelta(hours=1)


class Wind(enum.Enum):
    WEST = "west"


@dataclass(frozen=True)
class Crate:
    kilos: int


class Port(Record):
    name: str
    calls: int = 0


class Voyage(Document, version=1):
    """log: what each flow has found when it went on."""

    gate = anyone

    ports: Table[Port] = field.public(key="name")
    log: dict[str, str] = field.public()
    anchored: str = field.private("")
    storm: bool = field.private(True)

    @on.construct
    def sail(self, ctx: Command) -> None:
        for flow in (self.carry, self.call, self.gather, self.race, self.fail):
            ctx.start(flow)
        self.anchored = ctx.start(self.anchor)

    @on.message
    def go_on(self, ctx: Command) -> None:
        self.storm = False
        ctx.cancel(self.anchored)

    async def carry(self, ctx: Command) -> None:
        plain = (None, True, 1.5, "tea", b"\x00", 2**70, range(3), self)
        scalars = [ctx.sender, ctx.now, ctx.now.date(), HOUR, Decimal("1.50"), ctx.new_id()]
        sets = {"set": {1}, "frozen": frozenset((2,)), "ordered": OrderedSet((3,))}
        own = [Wind.WEST, Crate(7), Port("nowhere")]
        same = own
        before = repr((plain[:-1], scalars, sets, own))
        unanswered = await ctx.ask(Principal("nobody", "acme"), "?", str, timedelta(seconds=1))
        await ctx.sleep(HOUR)
        equal = before == repr((plain[:-1], scalars, sets, own))
        self.log["carry"] = f"{equal} {same is own} {plain[-1] is self} {unanswered.present}"

    async def call(self, ctx: Command) -> None:
        port = self.ports.put(Port("Riga"))
        for _ in ["spring", "autumn"]:
            await ctx.sleep(HOUR)
            port.calls += 1
        self.log["call"] = str(self.ports["Riga"].calls)

    async def gather(self, ctx: Command) -> None:
        crates = await ctx.all([self.load(ctx, timedelta(seconds=1)), self.load(ctx, HOUR)])
        self.log["gather"] = str([crate.kilos for crate in crates])

    async def load(self, ctx: Command, takes: timedelta) -> Crate:
        await ctx.sleep(takes)
        return Crate(takes.seconds)

    async def race(self, ctx: Command) -> None:
        place, course = await ctx.first(ctx.sleep(HOUR), ctx.ask(PILOT, "course", str, 2 * HOUR))
        self.log["race"] = f"{place} {course.value} {ctx.sender}"

    async def fail(self, ctx: Command) -> None:
        depth = await ctx.ask(PILOT, "depth", int, HOUR)
        if self.storm:
            raise ValueError("meant")
        self.log["fail"] = str(depth.value)

    async def anchor(self, ctx: Command) -> None:
        try:
            await ctx.until(ctx.now + 24 * HOUR)
        except Cancelled:
            self.log["anchor"] = "cancelled"
