"""Tests that set operations on dictionary keys preserve insertion order, like all sets in documents."""

from __future__ import annotations

import json
from collections.abc import Callable

import pytest

from cluster.documents.runtime import Code, Outcome

TOP = """
from collections import OrderedDict
NEEDED = ("wood", "iron", "coal", "clay", "rope", "salt")
class Store(Record):
    stock: dict[str, int] = {}
class Bag:
    def __init__(self, *items):
        self.items = items
    def __sub__(self, other):
        return [item for item in self.items if item not in other]
"""
MORE = ["iron", "coal", "clay", "rope", "salt"]
COMBINED = {
    "NEEDED - stock.keys()": MORE,
    "NEEDED | stock.keys()": ["wood", *MORE, "gold"],
    "NEEDED ^ stock.keys()": [*MORE, "gold"],
    "NEEDED & dict.fromkeys(reversed(NEEDED)).keys()": ["wood", *MORE],
    "[*NEEDED] - OrderedDict(stock).keys()": MORE,
    "(word for word in NEEDED) - Store(stock).stock.keys()": MORE,
    "dict.fromkeys(NEEDED) - stock.keys()": MORE,
    "Bag(*NEEDED) - stock.keys()": MORE,
}


@pytest.mark.parametrize("expression", COMBINED)
def test_set_operations_on_keys_keep_insertion_order(handler: Callable[..., Outcome], expression: str) -> None:
    outcome = handler(f"stock = {{'wood': 1, 'gold': 2}}\nreturn list({expression})", top=TOP, result="list[str]")
    assert outcome.code is Code.OK, outcome
    assert json.loads(outcome.answer) == COMBINED[expression]


@pytest.mark.parametrize("kind", ["dict", "OrderedDict", "Store"])
def test_keys_that_are_changed_in_place_become_a_set_in_insertion_order(handler: Callable[..., Outcome], kind: str) -> None:
    stock = "Store(dict.fromkeys(NEEDED, 1)).stock" if kind == "Store" else f"{kind}.fromkeys(NEEDED)"
    body = f"names = {stock}.keys()\nnames -= {{'wood'}}\nnames |= {{'gold'}}\nnames ^= {{'silk'}}\nreturn list(names)"
    outcome = handler(body, top=TOP, result="list[str]")
    assert outcome.code is Code.OK, outcome
    assert json.loads(outcome.answer) == [*MORE, "gold", "silk"]
