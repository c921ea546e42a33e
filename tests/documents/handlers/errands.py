"""Documents with flows, for test_flows.py."""

import enum
from dataclasses import dataclass
from datetime import datetime, timedelta
from decimal import Decimal
from typing import NamedTuple

from moot import Cancelled, Command, Document, OrderedSet, Principal, Record, Refused, Table, anyone, field, on

BOB, EVE = Principal("bob", "acme"), Principal("eve", "acme")
HOUR = timedelta(hours=1)


class Size(enum.Enum):
    SMALL = 1
    LARGE = 2


class Point(NamedTuple):
    x: int
    y: int


@dataclass(frozen=True)
class Price:
    cents: int


class Job(Record):
    name: str
    price: int = 1
    tags: list[str] = field.public()


class Wrong(Refused):
    """Not this."""


class Ear(Document, space="ears", on_missing="create"):
    """Hears what flows send."""

    gate = anyone
    heard: list[str] = field.public()

    @on.message
    def hear(self, ctx: Command, text: str) -> int:
        if text == "wrong":
            raise Wrong()
        self.heard.append(text)
        return len(self.heard)


class Errands(Document, space="errands"):
    """One message for each flow: `begin(what=...)`."""

    gate = anyone
    said: list[str] = field.public()
    flow: str = field.public("")
    question: str = field.public("")
    jobs: Table[Job] = field.public(key="name")
    notes: Table[Job] = field.public()
    rows: dict[str, list[int]] = field.public()

    @on.message
    def begin(self, ctx: Command, what: str, number: int = 0) -> None:
        flows = {
            "values": self.values,
            "places": self.places,
            "who": self.who,
            "refuse": self.refuse,
            "at_once": self.at_once,
            "group": self.group,
            "pair": self.pair,
            "race": self.race,
            "overtaken": self.overtaken,
            "tidy": self.tidy,
            "chain": self.chain,
            "itself": self.itself,
            "fill": self.fill,
            "tell": self.tell,
            "shown": self.shown,
            "paused": self.paused,
        }
        self.flow = ctx.start(flows[what], number)

    @on.message
    def cancel(self, ctx: Command) -> str:
        try:
            count = ctx.cancel(self.flow)
        except ValueError:
            count = -1
        return f"{ctx.sender} {count}"

    @on.message
    def withdraw(self, ctx: Command) -> int:
        return ctx.cancel(self.question)

    @on.message
    def change(self, ctx: Command, name: str, price: int) -> None:
        """Give a job another price; 0 removes it."""
        if price:
            self.jobs[name].price = price
        else:
            self.jobs.remove(name)

    @on.delete
    def may_end(self, ctx: Command) -> bool:
        return True

    # What waits

    async def values(self, ctx: Command, number: int) -> None:
        numbers, names = [1, 2], {"a": (1.5, None)}
        same = numbers
        kept = (
            [1 << 200, -5, b"x", "ü", True],
            {3, 1, 2},
            OrderedSet(["b", "a"]),
            [Size.LARGE, Point(1, 2), Price(7), Job("tea", 3, ["hot"])],
            [ctx.now, Decimal("1.50"), ctx.sender, ctx.now - datetime(2030, 1, 1, tzinfo=ctx.now.tzinfo)],
            range(3, 9, 2),
        )
        before = repr(kept)
        for item in kept:
            await ctx.sleep(HOUR)
            self.said.append(str(repr(kept) == before and item in kept))
        same.append(3)
        names["b"] = (2.5, self.flow)
        self.said.append(f"{numbers} {sorted(names)}")

    async def places(self, ctx: Command, number: int) -> None:
        job, note = self.jobs.put(Job("tea")), self.notes.put(Job("note"))
        tags, copy, row = job.tags, Job("copy", 7), self.rows.setdefault("a", [])
        price = job.price
        await ctx.sleep(HOUR)
        tags.append("seen")
        note.price = 9
        row.append(5)
        self.said.append(f"{price} {job.price} {copy.price}")
        await ctx.sleep(HOUR)
        self.said.append(job.name)

    async def who(self, ctx: Command, number: int) -> None:
        answer = await ctx.ask(BOB, "?", str, within=HOUR)
        self.said.append(f"{ctx.sender} {answer.get('nothing')} {ctx.now.hour}")

    async def refuse(self, ctx: Command, number: int) -> None:
        answer = await ctx.ask(BOB, "?", str, within=HOUR)
        if answer.value == "wrong":
            raise Wrong()
        self.said.append(str(answer.value))

    async def at_once(self, ctx: Command, number: int) -> None:
        self.said.append("began")
        raise Wrong()

    async def group(self, ctx: Command, number: int) -> None:
        try:
            found = await ctx.all([self.part(ctx, each, number) for each in range(4)])
            self.said.append(str(found))
        except LookupError as error:
            self.said.append(f"caught {error}")
            await ctx.sleep(HOUR)
        self.said.append("went on")

    async def part(self, ctx: Command, number: int, failing: int) -> int:
        try:
            if number:
                await ctx.sleep(HOUR * number)
        except Cancelled:
            self.said.append(f"{number} cancelled")
            await ctx.sleep(HOUR)
            self.said.append(f"{number} tidied")
            return -1
        if number == failing:
            raise LookupError(str(number))
        return number * 10

    async def pair(self, ctx: Command, number: int) -> None:
        text, count, nothing = await ctx.all(
            ctx.ask(BOB, "text", str, within=HOUR), ctx.send(Ear.hear, "x", "hello"), ctx.sleep(HOUR)
        )
        self.said.append(f"{text.get('none')} {count.get(0)} {nothing}")

    async def race(self, ctx: Command, number: int) -> None:
        which, answer = await ctx.first([ctx.ask(each, "?", str, within=3 * HOUR) for each in (BOB, EVE)])
        self.said.append(f"{which} {answer.get('nobody')}")
        if answer.value == "broken":
            raise IndexError(number)
        place, _ = await ctx.first(self.part(ctx, 0, -1), ctx.sleep(HOUR))
        self.said.append(str(place))

    async def overtaken(self, ctx: Command, number: int) -> None:
        place, _ = await ctx.first(self.part(ctx, 2, -1), ctx.sleep(HOUR))
        self.said.append(str(place))
        if ctx.now.hour < 16:
            raise IndexError(place)

    async def tidy(self, ctx: Command, number: int) -> None:
        try:
            await ctx.sleep(100 * HOUR)
        except Cancelled:
            self.said.append(f"tidy {ctx.sender}")
            if number:
                raise ValueError("it cannot") from None
            await ctx.sleep(HOUR)
            self.said.append("done")

    async def chain(self, ctx: Command, number: int) -> None:
        await ctx.sleep(timedelta(minutes=1))
        if number:
            await self.chain(ctx, number - 1)
        else:
            await ctx.sleep(1000 * HOUR)
        self.said.append(str(number))

    async def itself(self, ctx: Command, number: int) -> None:
        await ctx.sleep(HOUR)
        self.said.append(str(ctx.cancel(self.flow)))
        try:
            await ctx.sleep(HOUR)
        except Cancelled:
            self.said.append("cancelled")

    async def fill(self, ctx: Command, number: int) -> None:
        text = "x" * number
        await ctx.sleep(HOUR)
        self.said.append(str(len(text)))

    async def tell(self, ctx: Command, number: int) -> None:
        for text in ("wrong", "right"):
            told = await ctx.send(Ear.hear, "x", text)
            self.said.append(f"{told.value} {ctx.refused}")
            if number and ctx.now.hour < 16:
                raise IndexError(text)

    async def shown(self, ctx: Command, number: int) -> None:
        question = ctx.ask(BOB, "?", bool, within=HOUR)
        self.question = question.id
        try:
            answer = await question
            self.said.append(str(answer.value))
        except Cancelled:
            self.said.append("cancelled")

    async def paused(self, ctx: Command, number: int) -> None:
        pause = ctx.sleep(HOUR)
        self.question = pause.id
        try:
            await pause
        except Cancelled:
            self.said.append("cancelled")
