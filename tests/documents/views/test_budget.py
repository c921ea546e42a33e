"""Tests for policy budgets: the policies of one field share a budget, and row policies run in slices of steps."""

import json

import pytest

from cluster.documents.state.patch import apply_patch
from cluster.documents.views import budget, seen_rows
from cluster.ids import Principal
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
    monkeypatch.setattr(seen_rows, "SLICE_STEPS", 2_000)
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


def test_a_spent_budget_removes_the_field_until_the_policy_fits_again(stage):
    stage.answer("fill", rows=30, rounds=1)
    projection = stage.instance.projection(ANN)
    view = json.loads(projection.full())
    for rounds, failed in ((1_000, FIELDS), (2_000, FIELDS), (1, set())):
        changes = stage.run("fill", rows=30, rounds=rounds).changes
        view = apply_patch(view, json.loads(projection.advance([changes])))
        assert view == json.loads(stage.instance.view(ANN))
        assert (set(view.get("-errors", ())), FIELDS - view.keys()) == (failed, failed)
    failures = {failure.what: failure.error for failure in stage.instance.read_failures()}
    assert failures.keys() == {f"field {name}" for name in FIELDS}
    assert "in policy may_see\nBudgetExceeded" in failures["field tasks"]


def test_no_slice_is_long_however_many_rows_were_written(stage):
    stage.answer("fill", rows=0, rounds=60)
    for first in (0, 100):
        stage.answer("add", first=first, rows=100)
        slices = slices_of(stage.instance, ANN)
        assert max(slices) <= 2 * seen_rows.SLICE_STEPS < sum(slices) / 2  # one call may finish a table and begin the next
        view = json.loads(stage.instance.view(ANN))
        assert stage.instance.steps_read() == 0
        assert list(view["tasks"]) == [str(number) for number in range(first + 100)]
        assert list(view["newest"]["rows"]) == [str(first + number) for number in (97, 98, 99)]


def test_slices_share_the_budget_and_a_viewer_does_not_spend_it_again_at_once(stage, host):
    stage.answer("fill", rows=30, rounds=1_000)
    assert len(slices_of(stage.instance, ANN)) > 2
    assert json.loads(stage.instance.view(ANN))["-errors"].keys() == FIELDS
    stage.instance.steps_read()
    stage.answer("add", first=30, rows=1)
    assert json.loads(stage.instance.view(ANN))["-errors"].keys() == FIELDS
    assert stage.instance.steps_read() == 0
    assert sum(slices_of(stage.instance, BOB)) > 0


def test_readers_of_a_small_table_leave_nothing_in_memory(stage):
    stage.answer("fill", rows=3, rounds=1)
    stage.instance.prepare(ANN)
    stage.instance.view(ANN)
    assert [name for name, _ in stage.instance._evaluator.viewers._seen] == ["newest"]
