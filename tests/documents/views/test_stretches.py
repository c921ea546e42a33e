"""Tests that the work between two pause points of a patch or a view does not grow with the edit or the document."""

import gc
import json
import sys
from collections import deque
from itertools import pairwise

import pytest

from cluster.documents import meter, paced_values
from cluster.documents.discarded import DISCARDED
from cluster.documents.meter import METER, PAUSE_NOW
from cluster.documents.runtime import Code
from cluster.documents.state import apply_patch, journal
from cluster.documents.state.patches.trace import assignments_patch
from cluster.ids import Principal
from cluster.node.watchdogs.preemption import STEPS_PER_CHECK
from tests.counting import without_collections

ALICE = Principal("alice", "acme")
SOURCE = """
from cluster import Command, Document, Principal, Record, Table, anyone, field, on, read
class Row(Record):
    name: str
    cents: int
class Subject(Document):
    gate = anyone
    @read.policy
    def may_see(self, row: Row, who: Principal) -> bool:
        return row.cents >= 0
    rows: %s
    @on.message
    def add(self, ctx: Command, count: int) -> None:
        for n in range(len(self.rows), len(self.rows) + count):
            %s
    @on.message
    def assign(self, ctx: Command, count: int) -> None:
        for n in range(count):
            self.rows[%s].cents += 1
    @on.message
    def remove(self, ctx: Command, count: int) -> None:
        for n in range(count - 1, 0, -3):
            del self.rows[%s]
"""
KINDS = {
    "table": ("Table[Row] = field.public(key='name')", "self.rows.put(Row(str(n), n))", "str(n)"),
    "filtered": ("Table[Row] = field.visible(may_see, key='name')", "self.rows.put(Row(str(n), n))", "str(n)"),
    "dict": ("dict[str, Row] = field.public({})", "self.rows[str(n)] = Row('', n)", "str(n)"),
    "list": ("list[Row] = field.public([])", "self.rows.append(Row(str(n), n))", "n"),
}


@without_collections()
def longest_stretch(call, monkeypatch):
    """Return the result of a call, and the most lines of Python that it runs without a pause point."""
    stretches = [0]

    def trace(frame, event, argument):
        stretches[-1] += event == "line"
        return trace

    def on_point():
        stretches.append(0)
        METER.pause_below = PAUSE_NOW

    outer = sys.gettrace()
    with monkeypatch.context() as patch:
        patch.setattr(METER, "on_point", on_point)
        patch.setattr(METER, "pause_below", PAUSE_NOW)
        sys.settrace(trace)
        try:
            return call(), max(stretches)
        finally:
            sys.settrace(outer)


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_the_longest_stretch_is_the_same_at_ten_times_the_size(stage, monkeypatch, kind):
    for module in (meter, paced_values):
        monkeypatch.setattr(module, "ITEMS_PER_POINT", 8)
    declared, add, key = KINDS[kind]

    def measure(count):
        made = stage(SOURCE % (declared, add, key, key))
        made.answer("add", count=count)
        projection = made.instance.projection(ALICE)
        view, longest = longest_stretch(projection.full, monkeypatch)
        view = json.loads(view)
        found = {"view": longest}
        for edit in ("add", "assign", "remove"):
            outcome = made.run(edit, count=count)
            assert outcome.code is Code.OK, outcome.error
            patch, found[edit] = longest_stretch(lambda done=outcome: projection.advance([done.changes]), monkeypatch)
            view = apply_patch(view, json.loads(patch))
            assert json.dumps(view) == json.dumps(made.view())
        return found

    small = measure(60)
    assert {what: lines for what, lines in measure(600).items() if lines > 1.5 * small[what]} == {}


def test_a_pass_of_short_row_policies_checks_the_clock_throughout(stage, monkeypatch):
    made = stage(SOURCE % (*KINDS["filtered"], "str(n)"))
    made.answer("add", count=100)
    checks = []

    def on_point():
        checks.append(None)
        METER.pause_below = min(METER.steps_left - STEPS_PER_CHECK, PAUSE_NOW)

    monkeypatch.setattr(METER, "on_point", on_point)
    monkeypatch.setattr(METER, "pause_below", PAUSE_NOW)
    assert made.instance.prepare(ALICE)
    assert len(checks) >= 100


@pytest.mark.parametrize("kind", ["table", "dict", "list"])
def test_a_view_builds_no_second_copy_of_the_rows(stage, monkeypatch, kind):
    """The copy would be freed in one stretch."""
    made = stage(SOURCE % (*KINDS[kind], KINDS[kind][2]))
    made.answer("add", count=2_000)
    blocks = []

    def on_point():
        blocks.append(sys.getallocatedblocks())
        METER.pause_below = PAUSE_NOW

    monkeypatch.setattr(METER, "on_point", on_point)
    monkeypatch.setattr(METER, "pause_below", PAUSE_NOW)
    with without_collections():
        made.instance.view(ALICE, b"")
    assert max(before - after for before, after in pairwise(blocks)) < 1_000


def test_a_patch_of_assignments_gives_the_collector_no_tuple_per_write(stage, monkeypatch):
    made = stage(SOURCE % (*KINDS["table"], "str(n)"))
    made.answer("add", count=1_000)
    changes = made.run("assign", count=1_000).changes
    tuples = []

    def on_point():
        tuples.append(sum(type(each) is tuple for each in gc.get_objects(0)))
        METER.pause_below = PAUSE_NOW

    monkeypatch.setattr(METER, "on_point", on_point)
    monkeypatch.setattr(METER, "pause_below", PAUSE_NOW)
    with without_collections():
        gc.collect(0)
        assert len(assignments_patch([changes], "rows")) == 1_000
    assert max(tuples) - tuples[0] < 100


def test_the_writes_of_a_bulk_edit_are_freed_between_turns(stage, monkeypatch):
    monkeypatch.setattr(journal, "FREED_AT_ONCE_MAX", 300)
    monkeypatch.setattr(DISCARDED, "enabled", True)
    monkeypatch.setattr(DISCARDED, "waiting", deque())
    made = stage(SOURCE % (*KINDS["table"], "str(n)"))
    made.answer("add", count=300)
    made.answer("add", count=300)
    assert not DISCARDED.waiting

    outcome = made.run("assign", count=600)
    assert len(list(DISCARDED.waiting.pop())) >= 600, "the undo log"
    del outcome
    assert len(list(DISCARDED.waiting.pop())) == 600
