"""Tests that a result is screened whenever its type accepts a guarded value, whatever the type of the value's field."""

from datetime import date
from decimal import Decimal
from enum import Enum, IntEnum, StrEnum
from itertools import product
from typing import Literal, NamedTuple

import pytest

from cluster.documents.guards.origins import FieldGuard
from cluster.documents.guards.result_types import Guards
from cluster.documents.state import FieldSpec, OrderedSet, Record, Tally, Text, state_type
from cluster.documents.state.values.tuples import FixedTupleType, TupleType
from cluster.ids import Principal

Color = Enum("Color", "RED")
Rank = IntEnum("Rank", "ACE")
Suit = StrEnum("Suit", "a")


class Point(NamedTuple):
    x: int


class Note(Record):
    text: str


KEYS = {
    str: "a",
    int: 1,
    Decimal: Decimal(1),
    date: date(2000, 1, 1),
    Principal: Principal("ann", "acme"),
    Color: Color.RED,
    Rank: Rank.ACE,
    Suit: Suit.a,
    Literal["a", "b"]: "a",
    tuple[int, ...]: (1,),
    tuple[int]: (1,),
    Point: Point(1),
}
SCALARS = KEYS | {float: 1.0, bool: True, Literal[1, True]: True, Literal[1, 2]: 1, str | None: None, int | None: 1}
STORED = {
    **{list[kind]: [value] for kind, value in SCALARS.items()},
    **{OrderedSet[kind]: [value] for kind, value in SCALARS.items()},
    **{dict[str, kind]: {"a": value} for kind, value in SCALARS.items()},
    **{dict[kind, int]: {key: 1} for kind, key in KEYS.items()},
    list[list[int]]: [[1]],
    list[list[float] | None]: [[1.0]],
    dict[str, list[Note]]: {"a": []},
    dict[str, list[int]]: {"a": []},
    list[Note]: [Note("")],
    list[Text]: ["a"],
    Text: "a",
    Tally: 1,
}


def type_of(annotation):
    return state_type(annotation, owner=Note)


def guards_of(annotation):
    return Guards({"held": FieldSpec("held", type_of(annotation))}, [FieldGuard("held", bool, by_row=False)])


def accepts(kind, value):
    try:
        kind.admit(value)
    except (TypeError, ValueError):
        return False
    return True


def test_every_type_that_accepts_a_guarded_value_is_screened():
    results = [type_of(each) for each in STORED | SCALARS]
    converted = 0
    for annotation, sample in STORED.items():
        guards = guards_of(annotation)
        value = type_of(annotation).admit(sample)
        copy = value.copy() if hasattr(value, "copy") else value
        for result in (each for each in results if accepts(each, value) or accepts(each, copy)):
            converted += result is not type_of(annotation)
            wrapped = [result, TupleType(result), FixedTupleType("pair", {"0": type_of(int), "1": result})]
            assert all(guards.screen_of(each) for each in wrapped), (annotation, result)
    assert converted > len(STORED)


@pytest.mark.parametrize("container", [list, OrderedSet])
def test_containers_of_unrelated_values_are_not_screened(container):
    unrelated = [str, int, bool, date, Principal, Color, Point]
    for stored, returned in product(unrelated, repeat=2):
        guards = guards_of(container[stored])
        assert bool(guards.screen_of(type_of(container[returned]))) == (stored == returned)
        assert guards.screen_of(type_of(dict[str, returned])) is None
