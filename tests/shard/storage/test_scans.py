"""Tests for scans that read in pages, and for the deletions of history that are built on them."""

import itertools

import pytest

from cluster.errors import StorageDamaged
from cluster.ids import DocumentId
from cluster.shard.storage import history as module
from cluster.shard.storage.engine import SCAN_PAIRS, Batch, Family, scan_bytes, scan_lazily
from cluster.shard.storage.history import SHORT_ROWS, HistoryStore, stored_commands
from cluster.shard.storage.memory import MemoryEngine
from cluster.shard.storage.scan_budget import ScanBudget
from tests.shard.storage.rows import all_rows

DOCUMENTS = [DocumentId("chat", key) for key in "abc"]
A, B, C = DOCUMENTS


def fill_history(rows):
    """Return an engine in which shards 1 and 2 have this many rows for each document, and the store of shard 1."""
    engine, batch = MemoryEngine(), Batch()
    for shard, document, index in itertools.product((1, 2), DOCUMENTS, range(1, rows + 1)):
        HistoryStore(engine, shard).append(batch, document, 1, index, 1, b"row")
    engine.write(batch)
    return engine, HistoryStore(engine, 1)


def count_rows(store):
    return [len(store.between(document, (0, 0), (9, 0), 1 << 20)) for document in DOCUMENTS]


@pytest.mark.parametrize("count", [0, SCAN_PAIRS - 1, SCAN_PAIRS, SCAN_PAIRS + 1, 2 * SCAN_PAIRS + 1])
def test_paged_scans_return_every_pair_that_fits_once(count):
    engine, batch, pairs = MemoryEngine(), Batch(), [(b"%03d" % number, b"v") for number in range(count)]
    for pair in pairs:
        batch.put(Family.LOG, *pair)
    engine.write(batch)

    assert list(scan_lazily(engine, Family.LOG, b"", b"z")) == pairs
    for limit in (0, 7, 8, 9, 4 * SCAN_PAIRS, 1_000):
        assert scan_bytes(engine, Family.LOG, b"", b"z", limit) == pairs[: max(1, limit // 4)]


@pytest.mark.parametrize("limit", [1, 2, 4])
def test_a_deletion_in_slices_keeps_exactly_the_selected_documents(limit):
    for kept in itertools.product((0, 2), repeat=3):
        (engine, store), keeps = fill_history(2), dict(zip(DOCUMENTS, kept, strict=True)).get
        after = None
        for expected in [*DOCUMENTS[limit - 1 :: limit], None]:
            after = store.delete_except(batch := Batch(), keeps, after, limit)
            engine.write(batch)
            assert after == expected
        assert (count_rows(store), count_rows(store.beside(2))) == ([*kept], [2, 2, 2])


@pytest.mark.parametrize(
    ("rows", "bytes_max", "uses_range"), [(SHORT_ROWS, 9_999, False), (SHORT_ROWS + 1, 9_999, True), (4, 20, True)]
)
def test_only_a_long_history_is_deleted_as_a_range(rows, bytes_max, uses_range, monkeypatch):
    monkeypatch.setattr(module, "ONE_BY_ONE_BYTES", bytes_max)
    (engine, store), deletion, cut = fill_history(rows), Batch(), Batch()
    store.delete_written(deletion, A)
    store.cut_before(cut, B, store.last(B))
    for batch, has_range in [(deletion, uses_range), (cut, bytes_max == 20)]:
        engine.write(batch)
        assert any(end for *_, end in batch.operations) == has_range
    assert count_rows(store) == [0, 1, rows]


def test_names_are_listed_in_order_within_the_shard():
    _, store = fill_history(2)
    names = [name for name, _ in all_rows(store)]
    assert [store.next_name(name) for name in [b"", *names]] == [*names, b""]

    assert stored_commands(names[0], bytes(4)).body == b""
    with pytest.raises(StorageDamaged):
        stored_commands(names[0], bytes(3))


@pytest.mark.parametrize(("rows", "size", "reads"), [(3, 100, 2), (9, 10, 2), (9, 11, 3)])
def test_a_budget_counts_reads_bytes_and_new_writes(rows, size, reads):
    batch = Batch()
    batch.delete(Family.LOG, b"earlier")
    budget = ScanBudget(batch, rows, size)
    batch.delete(Family.LOG, b"later")
    for _ in range(reads):
        assert not budget.is_spent
        budget.charge(5)
    assert budget.is_spent
