"""Generates flows that create, alias, store and change values. With `waits` false, a flow skips all its awaits.

random_flows.py in tests/documents/sandbox covers control flow; this covers the values of variables, in the real runtime.
"""

import random

HEAD = """
import enum
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from typing import NamedTuple
from moot import Command, Document, OrderedSet, Record, Table, anyone, field, on

SECOND, DAY, TOKYO = timedelta(seconds=1), timedelta(days=1), timezone(timedelta(hours=9), "JST")

class Size(enum.IntEnum):
    SMALL = 1

class Address(Record):
    city: str

class Cart(Record):
    lines: list[str]
    address: Address
    stops: list[Address] = field.public()
    prices: dict[str, list[float]] = field.public()
    tags: OrderedSet[str] = field.public()

@dataclass(frozen=True)
class Slot:
    begins: datetime
    hours: float = 1.0

class Booking(NamedTuple):
    slots: tuple[Slot, ...]
    count: int
    price: Decimal

class Stage(Document):
    gate = anyone
    log: list[str] = field.public()
    cart: Cart | None = field.private(None)
    home: Address | None = field.private(None)
    homes: list[Address] = field.private()

    @on.message
    def begin(self, ctx: Command, number: int, waits: bool, given: list[str]) -> None:
        self.log, self.cart, self.home, self.homes = [], None, None, []
        ctx.start([FLOWS][number], waits, given)
"""
IDLE = """
    async def idle(self, ctx: Command, waits: bool) -> None:
        for _ in range(3 if waits else 0):
            await ctx.sleep(SECOND)
"""
KINDS = {"L": "lines", "C": "cart", "A": "address", "P": "prices", "F": "floats", "X": "value"}
"""The placeholders of the statements. Each stands for one of two variables, such as lines0 and lines1."""
VALUES = (
    "Slot(datetime(2030, 1, 1, 3, 0, 0, 1500, tzinfo=TOKYO), 2)",
    "Booking((Slot(datetime(2030, 1, 1, 21, tzinfo=TOKYO)),), Size.SMALL, 5)",
    "datetime(2030, 1, 1, 21, 0, 0, 7, tzinfo=TOKYO)",
    "(1 << 70, -0.0, Decimal('1.50'), Size.SMALL, b'x', timedelta(microseconds=1), range(1, 9, 2))",
    "({L}, [{A}, {A}], {{'cart': {C}}})",
    "{C}.tags",
    "{{3, 1, 2}}",
)
STATEMENTS = (
    *(f"{{X}} = {value}" for value in VALUES),
    "{L} = ['{n}']",
    "{L} = {L}",
    "{L} = {C}.lines",
    "{L} = {C}.lines",
    "{A} = Address('{n}')",
    "{A} = {C}.address",
    "{A} = [*{C}.stops, {A}][0]",
    "{X} = {C}.stops",
    "{C} = Cart(['{n}'], {A})",
    "{C} = Cart({L}, Address('{n}'))",
    "{C} = {C}",
    "{P} = {C}.prices",
    "{F} = {P}.setdefault('{n}', [])",
    "{C}.address = {A}",
    "{C}.stops.append({A})",
    "{C}.stops.append(Address('{n}'))",
    "{C}.tags.add('{n}')",
    "self.home = {A}",
    "self.cart = {C}",
    "{C} = self.cart or {C}",
    *3 * ("{L}.append('{n}')", "{A}.city = '{n}'", "{C}.lines.append('{n}')", "{C}.address.city = '{n}'", "{F}.append({n})"),
    "self.log.append(repr(({L}, {C}, {A}, {P}, {F}, {X})))",
)
BELOW = {
    "{C}.address = {A}": "if self.cart is None: {C}.address = {A}",
    "self.home = {A}": "if self.home is None: self.home = {A}",
    "self.cart = {C}": "if self.cart is None: self.cart = {C}",
}
"""A called flow replaces nothing in the state: its caller keeps such an object by its path, and would find the new one."""
CALLS = ("await {}", "await {}", "await {}", "await ctx.first({}, ctx.sleep(DAY))", "await ctx.all({}, self.idle(ctx, waits))")
FIRST = (
    "cart0, cart1 = Cart(['a'], Address('Oslo')), Cart([], Address('Rome'))",
    "lines0, lines1, address0, address1 = given, cart1.lines, cart0.address, Address('Bern')",
    "prices0, prices1, floats0, floats1, value0, value1 = cart0.prices, {}, [], cart1.prices.setdefault('b', []), 0, 0",
)
VARIABLES = [f"{name}{number}" for name in KINDS.values() for number in range(2)]


class _Choice(dict):
    """Draws a variable for each placeholder."""

    def __init__(self, source):
        self.source = source

    def __missing__(self, key):
        return self.source.randrange(100) if key == "n" else f"{KINDS[key]}{self.source.randrange(2)}"


def _methods(source, name, depth):
    """The lines of a flow, followed by those of the flows that it calls."""
    body, below = list(FIRST) if depth == 0 else [], []
    for place in range(source.randrange(4, 12)):
        kind = source.random()
        if kind < 0.25:
            body += ["if waits:", f"    await ctx.sleep(SECOND, step='s{place}')"]
        elif kind < 0.33 and depth < 2:
            below += _methods(source, f"{name}_{place}", depth + 1)
            body.append(source.choice(CALLS).format(f"self.{name}_{place}(ctx, waits, {', '.join(VARIABLES)})"))
        else:
            statement = source.choice(STATEMENTS)
            body.append((BELOW.get(statement, statement) if depth else statement).format_map(_Choice(source)))
    shown = source.sample(VARIABLES, source.choice((3, len(VARIABLES))))
    body.append(f"self.log.append(repr(({', '.join(shown)}, self.cart, self.home)))")
    parameters = ", ".join(f"{each}: object" for each in (VARIABLES if depth else ["given"]))
    return [
        f"async def {name}(self, ctx: Command, waits: bool, {parameters}) -> None:",
        *(f"    {line}" for line in body),
        *below,
    ]


def flow(seed):
    """The source of the flow of a seed, as methods of a class."""
    return "".join(f"    {line}\n" for line in _methods(random.Random(seed), f"flow{seed}", 0))


def document(seeds):
    """The source of a document with one flow for each seed."""
    return HEAD.replace("FLOWS", ", ".join(f"self.flow{seed}" for seed in seeds)) + IDLE + "".join(map(flow, seeds))
