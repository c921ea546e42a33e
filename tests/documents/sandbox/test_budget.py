"""Tests that handlers that loop, allocate or recurse without bound exhaust their budget in bounded memory and roll back.

`python -m tests.documents.sandbox.benchmark` measures how much CPU time each of them gets for its budget. The generated test of
prices is in tests/documents/prices.
"""

from __future__ import annotations

import json
import resource
import textwrap
from collections.abc import Callable
from typing import Any

import pytest

from cluster.documents import meter
from cluster.documents.runtime import Code, Outcome
from tests.documents.sandbox.endless_code import WITHOUT_END, imports_and_body
from tests.seeds import thinned

MEMORY_MAX = 512 * 1024 * 1024

Handler = Callable[..., Outcome]


@pytest.mark.slow
@pytest.mark.parametrize("name", thinned(WITHOUT_END, 10))
def test_unbounded_work_exhausts_the_steps_and_is_rolled_back(
    handler: Handler, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(meter, "ALLOWANCE_PER_STEP", 0)  # it only postpones the end, and has tests of its own
    top, body = imports_and_body(name)
    memory = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024
    outcome = handler(body, top=top)
    assert outcome.code is Code.BUDGET, (outcome.code, outcome.answer, outcome.error)
    assert json.loads(outcome.answer) == {"limit": "steps"}
    assert outcome.steps == 1_000_000
    assert resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024 - memory < MEMORY_MAX


@pytest.mark.parametrize("number", ["math.nan", "math.inf", "2.5", "decimal.Decimal(2)"])
@pytest.mark.parametrize("call", ["'a'.ljust({})", "math.factorial({})", "deque([1]) * {}", "textwrap.wrap('a b', {})"])
def test_a_size_that_is_no_integer_is_charged_in_whole_steps(handler: Handler, call: str, number: str) -> None:
    """NaN steps would never exhaust the budget."""
    top = "import decimal, math, textwrap\nfrom collections import deque"
    outcome = handler(f"try:\n    {call.format(number)}\nexcept TypeError:\n    pass", top=top)
    assert type(outcome.steps) is int


def test_a_key_is_charged_if_its_method_is_called_through_the_class(handler: Handler) -> None:
    body = "key = tuple(range(4000))\nitems = OrderedDict({key: 1})\n"
    calls = ("items.move_to_end(key)", "OrderedDict.move_to_end(items, key)")
    bound, unbound = (handler(body + call, top="from collections import OrderedDict").steps for call in calls)
    assert unbound >= bound


def test_formats_of_dates_are_short(handler: Handler) -> None:
    """A node keeps what it has understood of them."""
    outcome = handler("datetime.strptime('x', 'x' * 257)", top="from datetime import datetime")
    assert outcome.code is Code.FAILED
    assert outcome.error.endswith("TypeError: a date format can have at most 256 characters")


TREE = """
from cluster import Command, Document, Record, anyone, field, on

class Node(Record):
    n: int = 0
    kids: list["Node"] = []

class Tree(Document):
    gate = anyone
    top: Node | None = field.public(None)

    @on.message
    def go(self, ctx: Command) -> None:
        leaf = node = Node()
"""
WRITES = {
    "a long text": ("a, b = 'x' * 8_000, 'y' * 8_000", "self.text = a; self.text = b"),
    "a long list": ("a, b = [1] * 8_000, [2] * 8_000", "self.top.numbers = a; self.top.numbers = b"),
    "a long list that is copied": ("self.top.numbers = [1] * 8_000", "copy.copy(self.top)"),
    "a long list for a record": ("a = [1] * 8_000", "Numbered(a)"),
    "a long end of a line": ("table = csv.writer(Sink(), lineterminator='x' * 8_000)", "table.writerow([])"),
}
WRITING = """
import copy
import csv
from cluster import Command, Document, Record, anyone, field, on

class Numbered(Record):
    numbers: list[int] = []

class Sink:
    def write(self, text: str) -> None:
        pass

class Stage(Document):
    gate = anyone
    text: str = ""
    top: Numbered = Numbered([])

    @on.message
    def go(self, ctx: Command, times: int) -> None:
"""


@pytest.mark.parametrize("name", WRITES)
def test_every_copy_is_charged(stage: Callable[..., Any], name: str) -> None:
    before, written = WRITES[name]
    made = stage(WRITING + textwrap.indent(f"{before}\nfor _ in range(times):\n    {written}\n", " " * 8))
    steps = [made.run("go", times=times).steps for times in (1, 11)]
    assert steps[1] - steps[0] > 10 * 200


MANY = {
    "one list": ("self.top = Node(0, [leaf] * 5000)", 5_000),
    "lists in lists": ("for _ in range(12):\n    node = Node(0, [node, node])\nself.top = node", 4_096),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", MANY)
def test_a_write_to_a_shared_object_is_charged_per_location(stage: Callable[..., Any], name: str) -> None:
    shared, places = MANY[name]
    steps = [
        stage(TREE + textwrap.indent(f"{shared}\nfor _ in range({times}):\n    leaf.n += 1\n", " " * 8)).run("go").steps
        for times in (1, 11)
    ]
    assert steps[1] - steps[0] > 10 * places
