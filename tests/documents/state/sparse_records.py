"""A generator of record types with many or large defaults, and of inputs that omit them all."""

import random

HEAD = """
from dataclasses import dataclass
from typing import NamedTuple
from moot import Command, Document, Principal, Record, Request, anyone, field, on, read

class Point(NamedTuple):
    x: int = 0
    label: str = "origin"

@dataclass(frozen=True)
class Style:
    color: str = "black"
    at: Point = Point()

class Cell(Record):
    text: str = ""
    style: Style = Style()
"""
SHEET = """
class Page(Record):
    rows: list[Row]

class Sheet(Document, on_missing="create"):
    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.agent == "alice"

    @on.message
    def load(self, ctx: Command, rows: TYPE) -> None:
        pass

    @on.http("/load")
    def post(self, ctx: Command, request: Request) -> None:
        request.json(TYPE)
"""
COLUMNS = [
    'str = ""',
    f'str = "{"long " * 100}"',
    "int = 7",
    "int | None = None",
    "Point = Point()",
    "Style = Style()",
    "Cell = Cell()",
    "list[int] = field.public([1, 2, 3])",
]
HOLDERS = {
    "list[Row]": lambda rows: rows,
    "list[Row | None]": lambda rows: rows,
    "list[list[Row]]": lambda rows: [rows[at : at + 50] for at in range(0, len(rows), 50)],
    "dict[str, list[Row]]": lambda rows: {"a": rows[::2], "b": rows[1::2]},
    "Page": lambda rows: {"rows": rows},
}


class Sheets:
    """A class whose handlers take rows of a random type. Successive seeds put the rows into each kind of container."""

    def __init__(self, seed, columns_min=40, columns_max=200):
        chance = random.Random(seed)
        kinds = chance.sample(COLUMNS, 3)
        self.columns = {f"column{at}": chance.choice(kinds) for at in range(chance.randint(columns_min, columns_max))}
        holder = list(HOLDERS)[seed % len(HOLDERS)]
        self.hold = HOLDERS[holder]
        row = "class Row(Record):\n" + "".join(f"    {name}: {kind}\n" for name, kind in self.columns.items())
        self.source = HEAD + row + SHEET.replace("TYPE", holder)

    def empty(self, count):
        """The value of `rows` with this many empty records."""
        return self.hold([{}] * count)
