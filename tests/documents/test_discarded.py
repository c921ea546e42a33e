"""Tests that large states are freed completely, in portions, and that only a few wait."""

import itertools
import sys
from collections import deque

import pytest

from cluster.documents.discarded import DISCARDED, STATES_MAX, DiscardedStates
from cluster.documents.state import Journal, StateRoot, field_spec, root
from tests.documents.conftest import Stage

SOURCE = """
from moot import Command, Document, Record, Table, anyone, field, on
class Row(Record):
    cells: list[int]
class Sheet(Document):
    gate = anyone
    rows: Table[Row] = field.public()
    @on.message
    def fill(self, ctx: Command) -> None:
        for n in range(2_000):
            self.rows.put(Row([n]))
"""


@pytest.fixture
def sheet(monkeypatch):
    monkeypatch.setattr(root, "LARGE_BYTES", 1_000)
    sheet = Stage(SOURCE)
    sheet.create()
    sheet.answer("fill")
    monkeypatch.setattr(DISCARDED, "enabled", True)
    yield sheet
    DISCARDED.enabled = False
    while DISCARDED.waiting:
        DISCARDED.free_portion()


def test_a_state_is_freed_in_portions_by_reference_counting(sheet):
    row_class = sheet.instance.tree.type_of("rows").row.record
    counts = [sys.getrefcount(row_class)]
    sheet.instance = None
    while DISCARDED.waiting:
        DISCARDED.free_portion()
        counts.append(sys.getrefcount(row_class))
    freed = [before - after for before, after in itertools.pairwise(counts)]
    assert sum(freed) == 2_000
    assert max(freed) < 300


def test_only_a_few_states_wait(sheet):
    state = sheet.instance.dump()
    for _ in range(STATES_MAX + 1):
        sheet.program.load(sheet.instance._id, state)
    assert len(DISCARDED.waiting) == STATES_MAX


def test_no_state_waits_unless_a_node_frees_it():
    assert not DiscardedStates().has_room


@pytest.mark.parametrize(("enabled", "excess", "waiting"), [(True, 1, 1), (True, 0, 0), (False, 1, 0)])
def test_a_state_waits_only_if_it_is_large_and_there_is_room(monkeypatch, enabled, excess, waiting):
    journal = Journal()
    state = StateRoot({"cells": field_spec("cells", list[int], [1], owner=Journal)}, journal)
    monkeypatch.setattr(root, "LARGE_BYTES", journal.size - excess)
    monkeypatch.setattr(DISCARDED, "enabled", enabled)
    monkeypatch.setattr(DISCARDED, "waiting", deque())
    state.unlink()
    assert len(DISCARDED.waiting) == waiting
