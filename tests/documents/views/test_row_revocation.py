"""Tests that a cached row disappears once its policy hides it, however the cache learns of the change."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from cluster.documents.views import visible_rows
from cluster.ids import DocumentId
from tests.documents.conftest import Stage

SOURCE = """
from cluster import Command, Document, Principal, Record, Table, anyone, field, latest, on, read

class Row(Record):
    name: str
    open: bool

class Board(Document):
    gate = anyone

    @read.policy
    def may_see(self, row: Row, who: Principal) -> bool:
        return row.open and not self.locked

    rows: Table[Row] = field.visible(may_see, key="name", window=latest(9))
    locked: bool = field.private(False)

    @on.message
    def put(self, ctx: Command, name: str, open: bool) -> None:
        self.rows.put(Row(name, open))

    @on.message
    def lock(self, ctx: Command) -> None:
        self.locked = True
"""


@pytest.fixture
def board(stage: Callable[..., Stage]) -> Stage:
    """A board with three rows that are cached as visible."""
    made = stage(SOURCE)
    for name in "abc":
        made.answer("put", name=name, open=True)
    assert list(made.view()["rows"]["rows"]) == ["a", "b", "c"]
    return made


def test_one_of_several_changes_suffices_to_hide_all_rows(board: Stage) -> None:
    board.answer("lock")
    board.answer("put", name="d", open=True)
    assert board.view()["rows"] == {"rows": {}, "total": 0}


@pytest.mark.parametrize("limit", ["SLICE_STEPS", "CHANGES_MAX", "CHANGES_BYTES_MAX"])
def test_rows_are_hidden_even_if_their_changes_exceed_a_limit(
    board: Stage, monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    monkeypatch.setattr(visible_rows, limit, 1)
    for name in "ab":
        board.answer("put", name=name, open=False)
    assert list(board.view()["rows"]["rows"]) == ["c"]


def test_a_loaded_document_evaluates_its_rows_before_any_change(board: Stage) -> None:
    board.instance = board.program.load(DocumentId("stage", "one"), board.instance.dump())
    assert list(board.view()["rows"]["rows"]) == ["a", "b", "c"]
