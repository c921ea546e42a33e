"""Tests that flow variables round-trip through storage and are encoded identically on every replica."""

from __future__ import annotations

import textwrap
from collections.abc import Callable
from typing import Any

import pytest

from cluster.documents.runtime import UPGRADE_CHANNEL, Code, Invocation
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import Stage, loaded

ID = DocumentId("stage", "one")
TIME = Principal("time", "acme")
NOW_MS = 1_700_000_000_000
HEAD = """
import enum
from collections import Counter, OrderedDict, defaultdict
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from typing import NamedTuple
from moot import Command, Document, Record, anyone, field, on

class Side(enum.Enum):
    LEFT = 1
    RIGHT = 2

class Point(NamedTuple):
    x: int
    y: int

class Seat(Record):
    name: str

class Stage(Document):
    gate = anyone
    said: str = field.public("")
    home: Point = field.public(Point(0, 0))
    at: Point = field.public(Point(0, 0))
    seats: dict[Side, dict[Side, Seat]] = field.public()
    bids: dict[Decimal, Seat] = field.public()

    @on.construct
    def make(self, ctx: Command) -> None:
        self.at = self.home = Point(1, 2)
        self.seats[Side.LEFT] = {Side.RIGHT: Seat("ann")}
        self.bids[Decimal("1.0")] = Seat("ann")
        self.bids[Decimal("1.00")] = Seat("bob")

    @on.message
    def begin(self, ctx: Command) -> None:
        ctx.start(self.flow)

    @on.message
    def clear(self, ctx: Command) -> None:
        self.seats.clear()

    async def flow(self, ctx: Command) -> None:
"""


def source(before: str, after: str) -> str:
    """A class whose flow waits between these statements."""
    return HEAD + textwrap.indent(f"{before}\nawait ctx.sleep(timedelta(0))\n{after}\n", " " * 8)


def said(document: Any) -> str:
    """Let the flow go on."""
    (due,) = document.instance.pending.due(NOW_MS, 1)
    outcome = document.fire(due.channel, due.payload, TIME)
    assert outcome.code is Code.OK, outcome.error
    return str(document.view()["said"])


@pytest.mark.parametrize("values", ["self.at, self.home", "self.bids[Decimal(1)], Seat('bob')"])
def test_a_loaded_document_keeps_the_same_data_as_one_that_ran_all_along(stage: Callable[..., Stage], values: str) -> None:
    """Until the document is reloaded, two fields may share an immutable object, and a record knows its key as last written.

    Neither may affect the stored data.
    """
    ran, restarted = (stage(source(f"one, other = {values}", "self.said = str(one == other)")) for _ in range(2))
    restarted.instance = restarted.program.load(ID, restarted.instance.dump())
    assert ran.run("begin").writes == restarted.run("begin").writes
    assert said(ran) == "True"


def test_keys_in_the_path_to_a_state_value_are_not_mistaken_for_variables(stage: Callable[..., Stage]) -> None:
    before = "seat = self.seats[Side.LEFT][Side.RIGHT]\nside = Side.LEFT"
    document = stage(source(before, "self.said = f'{seat.name} {side.name}'"))
    document.answer("begin")
    assert said(document) == "ann LEFT"


def test_a_flow_resumes_when_an_ancestor_of_a_stored_value_was_removed(stage: Callable[..., Stage]) -> None:
    before = "seat = self.seats[Side.LEFT][Side.RIGHT]"
    document = stage(source(before, "self.said = seat.name if self.seats else 'nobody'"))
    document.answer("begin")
    document.answer("clear")
    assert said(document) == "nobody"


@pytest.mark.parametrize("value", ["['@']", "['@', '#', '.']", "('@', 'x', 1)", "{'@': 1}", "[{1: ['@', 'at', 3]}]"])
def test_new_code_leaves_values_that_resemble_state_paths_unchanged(stage: Callable[..., Stage], value: str) -> None:
    code = source(f"board = {value}", "self.said = repr(board)")
    document = stage(code)
    document.answer("begin")
    invocation = Invocation(UPGRADE_CHANNEL, b"{}", TIME, NOW_MS, bytes(32), 3)
    upgraded, outcome = loaded(code + "# new\n").upgrade(ID, document.instance.dump(), document.program, invocation)
    assert upgraded is not None, outcome.error
    document.instance = upgraded
    assert said(document) == value


@pytest.mark.parametrize(
    ("value", "use", "result"),
    [
        ("Counter('aab')", "(value['z'], value.most_common(1))", "(0, [('a', 2)])"),
        ("OrderedDict(a=1, b=2)", "value.popitem(last=False)", "('a', 1)"),
        ("datetime(2030, 1, 1, 0, 30, 0, 7, timezone(timedelta(hours=2)))", "value", "2030-01-01 00:30:00.000007+02:00"),
        ("datetime(2030, 1, 1)", "value", "2030-01-01 00:00:00"),
    ],
)
def test_values_behave_the_same_after_an_await(stage: Callable[..., Stage], value: str, use: str, result: str) -> None:
    """A Counter stays a Counter, and a local time keeps its zone."""
    document = stage(source(f"value = {value}", f"self.said = str({use})"))
    document.answer("begin")
    assert said(document) == result


def test_a_defaultdict_cannot_cross_an_await_because_it_holds_a_function(stage: Callable[..., Stage]) -> None:
    """As a plain dictionary, it would fail at the first new key after the await."""
    document = stage(source("groups = defaultdict(list)", "groups['a'].append(1)"))
    assert "groups cannot be kept across an await: it is a defaultdict" in document.run("begin").error


def test_a_branch_that_never_waits_returns_its_argument_itself(stage: Callable[..., Stage]) -> None:
    flows = """\
        seat = Seat("ann")
        same, _ = await ctx.all(self.check(ctx, seat), ctx.sleep(timedelta(0)))
        same.name = "bob"
        self.said = seat.name

    async def check(self, ctx: Command, seat: Seat) -> Seat:
        return seat
"""
    document = stage(HEAD + flows)
    document.answer("begin")
    assert said(document) == "bob"
