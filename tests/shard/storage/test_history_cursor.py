"""Tests for HistoryCursor: where it moves, and what it charges to the budget of its slice."""

import pytest

from cluster.ids import DocumentId
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.history import HistoryStore
from cluster.shard.storage.memory import MemoryEngine
from cluster.shard.storage.scan_budget import ScanBudget

A = DocumentId("chat", "a")
B = DocumentId("chat", "b")
PLENTY = 1 << 20


class MeteredEngine(MemoryEngine):
    """An engine that counts its seeks and the rows that are read."""

    seeks = 0
    reads = 0

    def scan(self, *arguments, **options):
        self.seeks += 1
        for pair in super().scan(*arguments, **options):
            self.reads += 1
            yield pair


def fill(rows):
    """Return an engine in which both documents have this many rows, and its history."""
    engine = MeteredEngine()
    history = HistoryStore(engine, 1)
    batch = Batch()
    for document in (A, B):
        for index in range(1, rows + 1):
            history.append(batch, document, 1, index, 1, b"row")
    engine.write(batch)
    return engine, history


@pytest.mark.parametrize(("rows", "budget", "reads", "seeks"), [(1, 9, 2, 1), (5, 9, 3, 2), (5, 1, 2, 2)])
def test_reaching_the_next_document_takes_few_reads_and_no_seek_after_a_single_row(rows, budget, reads, seeks):
    engine, history = fill(rows)
    cursor = history.cursor(b"", ScanBudget(Batch(), budget, PLENTY))
    cursor.skip(A)
    assert (cursor.document(), engine.reads, engine.seeks) == (B, reads, seeks)
    assert history.cursor(cursor.start, ScanBudget(Batch(), 9, PLENTY)).document() == B


def test_a_skip_at_the_end_of_the_shard_costs_one_read():
    budget = ScanBudget(Batch(), 2, PLENTY)
    _, history = fill(0)
    history.cursor(b"", budget).skip(A)
    assert not budget.is_spent


@pytest.mark.parametrize(("position", "document", "index"), [((1, 2), A, 2), ((0, 9), A, 1), ((1, 4), B, 1)])
def test_a_seek_moves_to_the_first_row_at_or_after_a_position(position, document, index):
    _, history = fill(3)
    cursor = history.cursor(b"", ScanBudget(Batch(), 9, PLENTY))
    cursor.seek(A, *position)
    assert cursor.document() == document
    key, _ = cursor.take(Batch())
    assert keys.history_position(key) == (1, index)


@pytest.mark.parametrize("spare", [0, 1])
def test_a_row_is_charged_once_with_its_key_and_value(spare):
    engine, history = fill(1)
    key, value = next(engine.scan(Family.HISTORY, b"", b"\xff"))
    budget = ScanBudget(Batch(), 9, len(key) + len(value) + spare)
    cursor = history.cursor(b"", budget)
    assert cursor.document() == cursor.document() == A
    assert budget.is_spent == (not spare)
