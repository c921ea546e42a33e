"""Probes of flows: what survives an await, and what becomes of an answer whose segment fails."""

import textwrap
from datetime import timedelta

import pytest

from tests.upgrade.histories.probes.driver import RELEASE, attempt, releases, start

pytestmark = releases(3)

SHOP = """
from dataclasses import dataclass
from datetime import datetime, timezone

SECOND, DAY = timedelta(seconds=1), timedelta(days=1)

class Home(Record):
    city: str

class Cart(Record):
    lines: list[str]
    home: Home
    prices: dict[str, list[float]] = field.public()

@dataclass(frozen=True)
class Slot:
    begins: datetime

class Shop(Document):
    gate = anyone
    log: list[str] = field.public()
    home: Home | None = field.private(None)
    homes: list[Home] = field.private()
    is_broken: bool = field.private(True)
    flow_id: str = field.private("")

    @on.message
    def mend(self, ctx: Command, cancels: bool = False) -> None:
        self.is_broken = False
        if cancels:
            ctx.cancel(self.flow_id)

    async def add(self, ctx: Command, items: list[str], fails: bool = False) -> None:
        await ctx.sleep(SECOND * (1 + fails))
        items.append("x")
        if fails:
            raise LookupError()

    async def same(self, ctx: Command, value: list[str]) -> list[str]:
        return value

    async def pay(self, ctx: Command) -> None:
        receipt = await ctx.ask(ctx.sender, "pay", str, within=DAY)
        assert not self.is_broken
        self.log.append(receipt.value)

    async def nap(self, ctx: Command) -> None:
        await ctx.sleep(SECOND / 10)
        assert not self.is_broken
        self.log.append("woke")
"""
FLOW = """
    @on.message
    def begin_{number}(self, ctx: Command) -> None:
        self.flow_id = ctx.start(self.flow_{number})

    async def flow_{number}(self, ctx: Command) -> None:
{body}
"""
CART = "cart = Cart(['tea'], Home('Oslo'))"
WAIT = "await ctx.sleep(SECOND)"
VARIABLES = [
    f"{CART}; items = cart.lines; {WAIT}; items.append('x'); cart.lines",
    f"{CART}; items = cart.prices.setdefault('a', []); {WAIT}; items.append(1); items",
    f"slot = Slot(datetime(2030, 1, 1, 21, tzinfo=timezone(DAY / 4))); {WAIT}; slot.begins.hour",
    f"self.home = Home('A'); cart = Cart([], self.home); {WAIT}; cart.home.city = 'B'; self.home.city",
    "items = []; await self.add(ctx, items); items",
    "items = []; await ctx.all(self.add(ctx, items), ctx.sleep(SECOND * 2)); items",
    "items = []; try:;     await ctx.all(self.add(ctx, items), self.add(ctx, [], True)); except LookupError:;     pass; items",
    "items = ['a']; same, _ = await ctx.all(self.same(ctx, items), ctx.sleep(SECOND)); items + same, items is same",
    f"self.homes.append(Home('A')); cart = Cart([], self.homes[0]); {WAIT}; cart.home.city",
    f"self.homes.append(Home('B')); carts = [Cart([], self.homes[0])]; {WAIT}; carts[0].home.city",
    f"self.homes.append(Home('C')); homes = [self.homes[0]][:]; {WAIT}; len(homes)",
]
RACES = [
    "await self.pay(ctx); 0",
    "await ctx.first(self.pay(ctx), ctx.sleep(SECOND / 10))",
    "await ctx.first(self.pay(ctx), self.pay(ctx))",
    "await ctx.first(self.pay(ctx), self.nap(ctx))",
    "await ctx.all(self.pay(ctx), self.pay(ctx))",
    "try:;     await ctx.all(self.pay(ctx), self.add(ctx, [], True)); except LookupError:;     pass; 0",
    "won = await ctx.first(ctx.ask(ctx.sender, 1, str, within=DAY), ctx.sleep(SECOND / 10)); assert not self.is_broken; won",
    "won = await ctx.first(self.pay(ctx), ctx.sleep(SECOND / 10)); assert not self.is_broken; won",
]


def shop(flows, **options):
    """Start a document with these flows. Each has statements, separated by `; `, and logs the last."""
    source = SHOP
    for number, flow in enumerate(flows):
        *statements, result = flow.split("; ")
        body = "\n".join([*statements, f"result = {result}", "self.log.append(repr(result))"])
        source += FLOW.format(number=number, body=textwrap.indent(body, " " * 8))
    return start(source, **options)


def probe_variables():
    document, ann = shop(VARIABLES)
    for number in range(len(VARIABLES)):
        attempt(ann.send, f"begin_{number}")
        document.advance(timedelta(seconds=4))


@releases(4, 5)
def probe_lost_change():
    """Format 4 fails such a flow, but format 3 does not, even with a pin."""
    flow = f"self.homes.append(Home('A')); cart = Cart([], self.homes[0]); {WAIT}; cart.home.city = 'B'; cart"
    document, ann = shop([flow], pin=3 if RELEASE == 5 else None)
    ann.begin_0()
    document.advance(timedelta(seconds=2))


@releases(3, 4)
@pytest.mark.parametrize("remedy", ["cancel", "mend", "mend late"])
@pytest.mark.parametrize("number", range(len(RACES)))
def probe_failed_segments(number, remedy):
    document, ann = shop(RACES)
    ann.send(f"begin_{number}")
    attempt(ann.asks()[0].answer, "first")
    if remedy == "mend late":
        document.advance(timedelta(seconds=0.2))
    attempt(ann.mend, cancels=remedy == "cancel")
    for ask in ann.asks():
        attempt(ask.answer, "second")
    document.advance(timedelta(minutes=1))
