"""A generator of document classes, and of values in both Moot's JSON and protobuf's JSON."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any, NamedTuple

from cluster.documents.deploy.bundle import from_source
from cluster.documents.deploy.loader import BundleLoader

HEAD = """
from copy import deepcopy
from datetime import date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Literal
from uuid import UUID
from moot import Blob, Command, Document, Event, OrderedSet, Presence, Principal, Record, Refused, Table
from moot import anyone, field, latest, on, read
class Suit(Enum):
    HEARTS = "hearts"
    NONE = ""
"""
STORE = """
class Line(Record):
    number: int
    value: TYPE
    secret: int = field.private(1)
class Box(Record):
    value: TYPE
class Stored(Event):
    value: TYPE
class Store(Document):
    gate = anyone
    @read.policy
    def is_open(self, who: Principal) -> bool:
        return self.amount != 0
    amount: int = field.visible(is_open, 0)
    file: Blob | None = field.public(None)
    lines: Table[Line] = field.public(key="number")
    recent: Table[Line] = field.public(key="number", window=latest(2))
    here: Presence[Box] = field.public()
    @read.view
    def share(self, *, of: int = 70) -> int:
        return of // self.amount
    @read.view
    def boxes(self) -> list[Box]:
        return [Box(line.value) for line in self.lines]
    @on.message
    def put(self, ctx: Command, number: int, value: TYPE, file: Blob | None = None, amount: int = 7) -> None:
        self.amount, self.file = amount, file
        for table in (self.lines, self.recent):
            if number in table:
                del table[number]
            table.put(Line(number, deepcopy(value)))
        ctx.emit(Stored(value))
"""
SAME = {
    "int": [0, -1, 2**53 - 1, str(2**53), str(-(2**63))],
    "float": [0.0, -0.0, 1.5, 1e300, 5e-324],
    "bool": [False, True],
    "str": ["", "é\0😀", "12"],
    "bytes": ["", "+/8=", "aGk="],
    "Decimal": ["0", "12.50", "-1E+30"],
    "UUID": ["0190a1b2-c3d4-8e5f-8a6b-7c8d9e0f1a2b"],
    "date": ["2030-01-31"],
    "datetime": [
        "1970-01-01T00:00:00.000Z",
        "1969-12-31T23:59:59.999Z",
        "0001-01-01T00:00:00.000Z",
        "9999-12-31T23:59:59.999Z",
    ],
    "Principal": ["ann@acme"],
    "Suit": ["hearts", ""],
    "Literal[0, 7]": [0, 7],
}
LEAVES: dict[str, list[tuple[Any, Any]]] = {name: [(each, each) for each in values] for name, values in SAME.items()} | {
    "timedelta": [("PT0S", "0s"), ("-PT0.5S", "-0.5s"), ("PT90.000001S", "90.000001s")],
    "Literal[1, 'a']": [(1, "1"), ("a", '"a"')],
}
NAMES = ["a", "b", "c", "value", "items", "message", "optional", "package", "position", "result"]
CLASSES = ["Row", "EchoRequest", "AppService", "AppView", "StringList", "DocumentPosition", "Timestamp", "row_"]


class ValueType(NamedTuple):
    """A type. draw: returns one value, in Moot's JSON and in protobuf's JSON."""

    annotation: str
    draw: Callable[[], tuple[Any, Any]]
    nullable: bool = False

    def element(self) -> tuple[Any, Any]:
        plain, typed = self.draw()
        return plain, typed if not self.nullable else {} if plain is None else {"value": typed}


def members(kinds: dict[str, ValueType]) -> tuple[Any, Any]:
    drawn = {name: kind.draw() for name, kind in kinds.items()}
    typed = dict((f"{name}_is_null", True) if plain is None else (name, typed) for name, (plain, typed) in drawn.items())
    return {name: plain for name, (plain, _) in drawn.items()}, typed


class Author:
    """The source of random types, and of classes that use them."""

    def __init__(self, seed: int) -> None:
        self.random, self.records = random.Random(seed), []

    def kinds(self, depth: int) -> dict[str, ValueType]:
        return {name: self.kind(depth) for name in self.random.sample(NAMES, self.random.randint(2, 4))}

    def kind(self, depth: int) -> ValueType:
        kind, coin = self._kind(depth), self.random.random
        return (
            kind
            if coin() < 0.7
            else ValueType(f"{kind.annotation} | None", lambda: kind.draw() if coin() < 0.6 else (None, None), True)
        )

    def _kind(self, depth: int) -> ValueType:
        form = self.random.choice(["leaf", "leaf", "list", "set", "dict", "tuple", "record"]) if depth else "leaf"
        if form == "leaf":
            name = self.random.choice([*LEAVES, *["int", "str"] * 4])
            return ValueType(name, lambda: self.random.choice(LEAVES[name]))
        if form == "record":
            kinds, count = self.kinds(depth - 1), len(self.records)
            name = CLASSES[count] if count < len(CLASSES) else f"Row{count}"
            self.records.append(f"class {name}(Record):\n" + "".join(f"    {n}: {k.annotation}\n" for n, k in kinds.items()))
            return ValueType(name, lambda: members(kinds))
        if form == "tuple":
            pair = {"item1": self.kind(0), "item2": self.kind(0)}
            annotation = f"tuple[{', '.join(each.annotation for each in pair.values())}]"
            return ValueType(annotation, lambda: (list((drawn := members(pair))[0].values()), drawn[1]))
        item = self._kind(0) if form == "set" else self.kind(depth - 1)

        def draw() -> tuple[Any, Any]:
            drawn = {
                key: item.element()
                for key in self.random.sample(["", "z", "1"], self.random.randint(0, 1 if form == "set" else 3))
            }
            if form == "dict":
                return {k: v[0] for k, v in drawn.items()}, {"entries": [{"key": k, "value": v[1]} for k, v in drawn.items()]}
            return [each[0] for each in drawn.values()], {"items": [each[1] for each in drawn.values()]}

        return ValueType({"list": "list[%s]", "set": "OrderedSet[%s]", "dict": "dict[str, %s]"}[form] % item.annotation, draw)

    def program(self, kinds: dict[str, ValueType]) -> Any:
        """A class whose handler `echo` takes these parameters and returns the first."""
        first = next(iter(kinds))
        given = ", ".join(f"{name}: {kind.annotation}{' = None' * kind.nullable}" for name, kind in kinds.items())
        handler = f"    @on.message\n    def echo(self, ctx: Command, *, {given}) -> {kinds[first].annotation}:\n"
        handler += f"        return {first}\n"
        source = HEAD + "".join(self.records) + "class Thing(Document):\n    gate = anyone\n" + handler
        return load(source)

    def store(self, kind: ValueType) -> str:
        """The source of a class that has a type in every part of its view."""
        return HEAD + "".join(self.records) + STORE.replace("TYPE", kind.annotation)


def load(source):
    return BundleLoader().load(from_source(source).encode())
