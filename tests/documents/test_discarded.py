"""Tests that large states and inputs are freed completely, in portions, and that only a few wait."""

import gc
import itertools
import json
import sys
from collections import deque
from functools import partial

import pytest

from cluster.documents.discarded import DISCARDED, STATES_MAX, DiscardedStates
from cluster.documents.http.requests import Request, encode_request
from cluster.documents.meter import METER
from cluster.documents.runtime import HTTP_CHANNEL, Code
from cluster.documents.state import Journal, StateRoot, field_spec, root
from tests.documents.conftest import Stage
from tests.documents.pauses import interleave, pausing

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


LOADING = """
from moot import Command, Document, Record, Refused, Request, anyone, field, on
class Row(Record):
    cells: list[int]
class Sheet(Document):
    gate = anyone
    rows: list[Row] = field.public()
    @on.message
    def ignore(self, ctx: Command, rows: list[Row]) -> None:
        pass
    @on.message
    def refuse(self, ctx: Command, rows: list[Row]) -> None:
        self.rows.append(rows[0])
        raise Refused("no")
    @on.message
    def keep_one(self, ctx: Command, rows: list[Row]) -> None:
        self.rows.append(rows[0])
    @on.message
    def keep_all(self, ctx: Command, rows: list[Row]) -> None:
        self.rows = rows
    @on.http("/load")
    def post(self, ctx: Command, request: Request) -> None:
        request.json(list[Row])
    @on.message
    def mark(self, ctx: Command) -> None:
        for row in self.rows:
            row.cells.append(0)
"""
ROWS = [{"cells": [number]} for number in range(3)]


@pytest.mark.parametrize("in_portions", [False, True])
@pytest.mark.parametrize(
    ("channel", "kept"), [("ignore", 0), ("refuse", 0), ("keep_one", 1), ("keep_all", 3), (HTTP_CHANNEL, 0)]
)
def test_the_input_of_a_paused_command_is_freed_by_reference_counting(monkeypatch, channel, kept, in_portions):
    monkeypatch.setattr(DISCARDED, "enabled", in_portions)
    sheet = Stage(LOADING)
    sheet.create()
    row_class = sheet.instance.tree.type_of("rows").item.record
    arguments = {"rows": ROWS}
    if channel == HTTP_CHANNEL:
        arguments = json.loads(encode_request(Request("POST", "/load", body=json.dumps(ROWS).encode())))

    gc.freeze()  # so that only the command's objects are searched
    gc.disable()
    try:
        with pausing():
            (outcome,) = interleave([partial(sheet.run, channel, **arguments)])
        METER.release()
        while DISCARDED.waiting:
            DISCARDED.free_portion()
        assert sum(type(each) is row_class for each in gc.get_objects()) == kept
    finally:
        gc.enable()
        gc.unfreeze()

    assert outcome.code is (Code.REFUSED if channel == "refuse" else Code.OK)
    changes = sheet.run("mark").changes
    assert len(changes.operations if changes else ()) == kept, "the rows in the state still report their writes"
