"""Tests that dataclasses and other author-defined classes are compared and copied as in Python, on every version."""

from __future__ import annotations

import json
from collections.abc import Callable

import pytest

from cluster.documents.runtime import Code, Outcome

TOP = """
import dataclasses
from dataclasses import dataclass
from math import nan
@dataclass
class Point:
    x: float
    y: int = 0
    note: str = dataclasses.field(default="", compare=False)
@dataclass(frozen=True, slots=True)
class Frozen:
    x: float
@dataclass
class Empty:
    pass
@dataclass
class Node:
    peer: "Node | None" = None
def ring():
    node = Node()
    node.peer = node
    return node
def doubled(times):
    pair = Point(0.0)
    for _ in range(times):
        pair = Point(pair, pair)
    return pair
"""
EQUAL = {
    "Point(1.0, 2, 'a') == Point(1, 2, 'b')": True,
    "Point(1.0, 2) == Point(1.0, 3)": False,
    "Point(nan) == Point(nan)": False,
    "Frozen(nan) == Frozen(nan)": False,
    "Frozen(1.0) == Frozen(1.0)": True,
    "Frozen(1.0) == Point(1.0)": False,
    "Empty() == Empty()": True,
    "[each == each for each in [Point(nan)]][0]": True,
    "[each.x == each.x for each in [Point(nan)]][0]": False,
}


@pytest.mark.parametrize("expression", EQUAL)
def test_dataclasses_are_equal_if_each_compared_field_is(handler: Callable[..., Outcome], expression: str) -> None:
    """Python 3.13 began to compare nan by its value."""
    assert json.loads(handler(f"return {expression}", top=TOP, result="bool").answer) == EQUAL[expression]


@pytest.mark.slow
@pytest.mark.parametrize("items", ["[ring(), ring()]", "[doubled(20), doubled(20)]"])
def test_grouping_pays_for_comparing_what_it_groups(handler: Callable[..., Outcome], items: str) -> None:
    top = f"from itertools import groupby{TOP}"
    assert handler(f"return len(list(groupby({items})))", top=top, result="int").code is Code.BUDGET


SLOTS = """
import copy
from dataclasses import dataclass
@dataclass(slots=True)
class Card:
    suit: str
@dataclass(slots=True)
class Marked(Card):
    marks: list[int]
class Box:
    __slots__ = "content"
class Pair:
    __slots__ = ("first", "__second")
    def __init__(self, second):
        self.__second = second
    def second(self):
        return self.__second
def boxed(content):
    box = Box()
    box.content = content
    return box
"""
COPIED = {
    "copy.copy(Marked('h', [1]))": "Marked(suit='h', marks=[1])",
    "copy.deepcopy(Marked('h', [1]))": "Marked(suit='h', marks=[1])",
    "copy.copy(boxed(3)).content": "3",
    "copy.deepcopy(Pair([4])).second()": "[4]",
}


@pytest.mark.parametrize("expression", COPIED)
def test_a_copy_has_the_slots_that_are_set_in_all_classes(handler: Callable[..., Outcome], expression: str) -> None:
    assert json.loads(handler(f"return str({expression})", top=SLOTS, result="str").answer) == COPIED[expression]
