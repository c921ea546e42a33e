"""Tests for policy budgets: the record policies of one field share a budget, and row policies run in slices of steps."""

import itertools
import json

import pytest

from cluster.documents.meter import METER
from cluster.documents.state.patches.patch import apply_patch
from cluster.documents.views import budget, visible_rows
from cluster.ids import Principal
from cluster.node.watchdogs.runaway_guard import RunawayGuard
from tests.documents.conftest import Stage
from tests.documents.interrupts import hosting

host = pytest.fixture(hosting)

BOARD = """
from cluster import Command, Document, Principal, Record, Table, anyone, field, latest, on, read

def spin(rounds: int) -> bool:
    for _ in range(rounds):
        pass
    return True

class Task(Record):
    number: int

class Card(Record):
    rounds: int

    @read.policy
    def may_turn(self, who: Principal) -> bool:
        return spin(self.rounds)

    rank: int = field.visible(may_turn, 7)

class Board(Document):
    gate = anyone

    @read.policy
    def may_see(self, task: Task, who: Principal) -> bool:
        return spin(self.rounds)

    rounds: int = field.public(0)
    tasks: Table[Task] = field.visible(may_see, key="number")
    newest: Table[Task] = field.visible(may_see, key="number", window=latest(3))
    cards: list[Card] = field.public()

    @on.message
    def fill(self, ctx: Command, rows: int, rounds: int) -> None:
        self.rounds = rounds
        self.cards = [Card(rounds) for _ in range(rows)]
        for number in range(rows):
            self.tasks.put(Task(number))
            self.newest.put(Task(number))

    @on.message
    def add(self, ctx: Command, first: int, rows: int) -> None:
        for number in range(first, first + rows):
            self.tasks.put(Task(number))
            self.newest.put(Task(number))
"""
ANN, BOB = Principal("ann", "acme"), Principal("bob", "acme")
FIELDS = {"tasks", "newest", "cards"}


@pytest.fixture
def stage(monkeypatch):
    monkeypatch.setattr(budget, "FIELD_STEPS_MAX", 5_000)
    monkeypatch.setattr(visible_rows, "SLICE_STEPS", 2_000)
    stage = Stage(BOARD)
    stage.create()
    return stage


def slices_of(instance, who):
    """The steps of each slice that prepares a view."""
    slices, is_ready = [], False
    while not is_ready:
        is_ready = instance.prepare(who)
        slices.append(instance.steps_read())
    return slices


def test_a_cheap_policy_fits_a_table_of_any_size(stage):
    stage.answer("fill", rows=300, rounds=40)
    view = json.loads(stage.instance.view(ANN))
    assert stage.instance.steps_read() > 3 * 2 * budget.FIELD_STEPS_MAX
    assert ("-errors" in view, len(view["tasks"]), view["newest"]["total"], len(view["cards"])) == (False, 300, 300, 300)


def test_a_spent_budget_removes_a_field_of_records_until_the_policy_fits_again(stage):
    stage.answer("fill", rows=30, rounds=1)
    projection = stage.instance.projection(ANN)
    view = json.loads(projection.full())
    for rounds, failed in ((1_000, {"cards"}), (2_000, {"cards"}), (1, set())):
        changes = stage.run("fill", rows=30, rounds=rounds).changes
        view = apply_patch(view, json.loads(projection.advance([changes])))
        assert view == json.loads(stage.instance.view(ANN))
        assert (set(view.get("-errors", ())), FIELDS - view.keys()) == (failed, failed)
    failures = {failure.what: failure.error for failure in stage.instance.read_failures()}
    assert failures.keys() == {f"field {name}" for name in FIELDS}
    assert "in policy may_turn\nBudgetExceeded" in failures["field cards"]
    assert "in policy may_see\nSlowPolicy" in failures["field tasks"]


def test_no_slice_is_long_however_many_rows_were_written(stage):
    stage.answer("fill", rows=0, rounds=60)
    for first in (0, 100):
        stage.answer("add", first=first, rows=100)
        slices = slices_of(stage.instance, ANN)
        assert max(slices) <= 2 * visible_rows.SLICE_STEPS < sum(slices) / 2  # one call may finish a table and begin the next
        view = json.loads(stage.instance.view(ANN))
        assert stage.instance.steps_read() == 0
        assert list(view["tasks"]) == [str(number) for number in range(first + 100)]
        assert list(view["newest"]["rows"]) == [str(first + number) for number in (97, 98, 99)]


def test_a_viewer_does_not_spend_the_budget_of_records_again_immediately(stage, host):
    stage.answer("fill", rows=30, rounds=1_000)
    for who, is_spent in ((ANN, False), (ANN, True), (BOB, False)):
        slices_of(stage.instance, who)
        assert json.loads(stage.instance.view(who))["-errors"].keys() == {"cards"}
        assert (stage.instance.steps_read() == 0) is is_spent


def test_a_slow_pass_stays_in_slices_however_often_it_restarts(stage):
    for _ in range(2 * visible_rows.RESTARTS_MAX + 2):
        stage.answer("fill", rows=30, rounds=1_000 + stage.index)
        assert (stage.instance.prepare(ANN), stage.instance.is_slow(ANN)) == (False, True)
        assert stage.instance.steps_read() <= 2 * visible_rows.SLICE_STEPS
    assert max(slices_of(stage.instance, ANN)) <= 3 * visible_rows.SLICE_STEPS
    assert not stage.instance.is_slow(ANN)
    assert len(json.loads(stage.instance.view(ANN))["tasks"]) == 30


def test_the_guard_makes_a_long_pass_slow_but_does_not_abort_it(monkeypatch):
    """Each run takes 0.1 s that its steps do not account for, as unmetered operations of format 3 can."""
    guard = RunawayGuard(1_000, 1 << 40, 10_000, cpu_s=itertools.count(0, 0.1).__next__)
    monkeypatch.setattr(METER, "on_print", lambda line: guard.look(None))
    stage = Stage(BOARD.replace("    return True", "    print()\n    return True"), format=3)
    stage.create()
    stage.answer("add", first=0, rows=50)
    assert len(slices_of(stage.instance, ANN)) > 50
    assert len(json.loads(stage.instance.view(ANN))["tasks"]) == 50
    assert {"SlowPolicy" in failure.error for failure in stage.instance.read_failures()} == {True}


def test_readers_of_a_small_table_leave_nothing_in_memory(stage):
    stage.answer("fill", rows=3, rounds=1)
    stage.instance.prepare(ANN)
    stage.instance.view(ANN)
    assert [name for name, _ in stage.instance._evaluator.viewers._seen] == ["newest"]
