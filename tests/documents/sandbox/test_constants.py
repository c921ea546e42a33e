"""Tests that the unbound methods of a constant's base class cannot change it."""

from __future__ import annotations

import pytest

from cluster.documents.runtime import Code
from tests.documents.conftest import Stage, handler_source

TOP = """
from collections import Counter, defaultdict
from operator import attrgetter
from typing import TypedDict
Items = list
class Shape(TypedDict):
    @classmethod
    def put(cls, x): super().__setitem__(x, 2, 2)
"""
CHANGES = {
    "[2, 1]": "list.append(x, 1); list.reverse(x); list[int].clear(x); Items.append(x, 1); attrgetter('append')(Items)(x, 1)",
    "{1: 1}": "dict.clear(x); dict.popitem(x); Counter.pop(x, 1); defaultdict.setdefault(x, 2); Shape.pop(x, 1); Shape.put(x)",
    "{1}": "set.add(x, 2); set.pop(x); set.clear(x); set.update(x, [2]); set.difference_update(x, [1])",
}


def run(body: str, value: str, format: int = 4) -> tuple[Code, str]:
    stage = Stage(handler_source(body, f"{TOP}HELD = [{value}]"), format=format)
    stage.create()
    outcome = stage.run("go")
    return outcome.code, outcome.error


@pytest.mark.parametrize(("value", "change"), [(value, each) for value in CHANGES for each in CHANGES[value].split("; ")])
def test_an_unbound_method_changes_only_a_copy(value: str, change: str) -> None:
    body = f"""
    for x, is_constant in (HELD[0].copy(), False), (HELD[0], True):
        try: {change}
        except TypeError: assert is_constant
        assert (x == {value}) == is_constant
    """
    assert run(body, value) == (Code.OK, "")


def test_a_pattern_captures_only_a_bound_method() -> None:
    body = """
    for owner in Items, (items := []):
        match owner:
            case object(append=append): append(1)
    assert items == [1]
    """
    assert run(body, "") == (Code.OK, "")


@pytest.mark.parametrize("statement", ["list[{}]", "int | {}", "isinstance(1, (int, {}.kind))", "def inner(a: {}): pass"])
def test_code_inside_a_type_expression_is_instrumented(statement: str) -> None:
    assert "cannot modify a constant" in run(statement.format("list.append(HELD, 1)"), "")[1]
    assert run(statement.format("list(range(10**12))"), "")[0] is Code.BUDGET


def test_older_code_replays_unchanged() -> None:
    assert run("list.append(HELD, 1); set.add(HELD[0], 2); assert HELD == [{1, 2}, 1]", "{1}", format=3) == (Code.OK, "")
