"""Tests of idioms that behave as in CPython from bundle format 4 on, and that keep failing in older code."""

from __future__ import annotations

import pytest

from cluster.documents.runtime import Code
from tests.documents.conftest import Stage, handler_source

TOP = """
import copy
from dataclasses import dataclass
from cluster import Blob
from msgspec import Struct

class Pair(Struct, frozen=True):
    items: list[int]

@dataclass
class Point: pass

class Unit(Struct): pass

class Row(Record):
    items: list[int]
"""
IDIOMS = (
    "best = {}; best[max(*(1, 2))] = 5; assert best == {2: 5}",
    "best = {}\nfor best[max(*(1, 2))] in [5]: pass\nassert best == {2: 5}",
    "row = Row([1]); items = row.items; items *= 2; assert row.items == [1, 1]; items *= 0; assert row.items == []",
    "row = Row([1, 2]); rest = iter(row.items); row.items.reverse(); row.items.append(3); assert list(rest) == [2, 1, 3]",
    "old = OrderedSet([1]); new = copy.deepcopy([old])[0]; new.add(2); assert (list(old), list(new)) == ([1], [1, 2])",
    "old = Pair([1]); new = copy.deepcopy(old); new.items.append(2); assert (old, new) == (Pair([1]), Pair([1, 2]))",
    "assert copy.deepcopy([Blob(b'a')])[0].data == b'a'",
    "assert f'{Point()} {[Unit()]}' == 'Point() [Unit()]'",
    "assert ' at 0x' not in str(PermissionError(object())) + str(UnicodeError(object()))",
)


@pytest.mark.parametrize("idiom", IDIOMS)
@pytest.mark.parametrize(("format", "code"), [(3, Code.FAILED), (4, Code.OK)])
def test_an_idiom_works_in_the_newest_format(idiom: str, format: int, code: Code) -> None:
    stage = Stage(handler_source(idiom, TOP), format=format)
    stage.create()
    outcome = stage.run("go")
    assert outcome.code is code, outcome.error


def test_a_search_for_a_container_has_the_results_of_cpython() -> None:
    body = """
    for items in [[1], [2], [1]], deque([[1], [2], [1]]):
        assert (items.index([1]), items.index([1], 1), items.index([2], -2, 10**30)) == (0, 2, 1)
        try: items.index([1], 1, -1)
        except ValueError: items.remove([1])
        assert list(items) == [[2], [1]]
    """
    stage = Stage(handler_source(body, "from collections import deque"))
    stage.create()
    assert stage.run("go").code is Code.OK


def test_a_deeply_nested_maybe_has_the_truth_of_its_innermost_value() -> None:
    body = "no, yes = 0, 1\nfor _ in range(3000): no, yes = Maybe(no), Maybe(yes)\nassert yes and not no"
    stage = Stage(handler_source(body, "from moot import Maybe"))
    stage.create()
    assert stage.run("go").code is Code.OK
