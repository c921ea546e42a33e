"""Tests for which history rows a truncation or an offload deletes, and in which form a deleted row returns."""

import pytest

from cluster.shard.apply.cold_storage import offload_command
from cluster.shard.model.document import decode_record
from cluster.shard.model.entries import decode_first_row, is_cut, plain_row
from cluster.shard.persistence.history_truncation import HistoryTruncator, first_record
from cluster.shard.persistence.last_rows import as_first, drop_packed, last_row, put_back
from tests.shard.apply.operations import A
from tests.shard.persistence.disk import Disk


def extend(disk, *times_ms):
    """Add one row at each time, and return the checkpoint after the last."""
    for disk.now_ms in times_ms:
        disk.change("a")
    disk.save_all()
    return disk.live("a").record()


def cut(disk, before_ms, may_go=True):
    """Truncate the history, and return the index at which it then starts."""
    with disk.batch() as batch:
        HistoryTruncator(disk.cache, disk.history).cut(A, before_ms, batch, lambda _: may_go)
    return disk.history.first(A).first_index


def offload(disk):
    """Offload the document with its last row, and return that row and the checkpoint."""
    live = disk.live("a")
    row, record = last_row(disk.history, A, live.chain), live.record()
    disk.replay(offload_command(A, decode_record(record), "cold/1", b"", row.first))
    disk.save_all()
    return row, record


def drop(disk):
    with disk.batch() as batch:
        return drop_packed(disk.cache, disk.history, A, batch)


def test_an_active_history_is_truncated_at_a_checkpoint_once_that_row_has_expired():
    disk = Disk("a")
    chosen = extend(disk, *range(2_000, 2_008))
    assert (cut(disk, 1_000), decode_first_row(disk.history.first(A).body).later) == (1, b"")
    assert (cut(disk, 1_001), decode_first_row(disk.history.first(A).body).later) == (1, chosen)

    extend(disk, 3_000)
    assert [cut(disk, 2_007), cut(disk, 2_008, may_go=False), cut(disk, 3_000)] == [1, 1, 9]
    assert first_record(disk.cache, disk.history, A) == chosen


@pytest.mark.parametrize("obstacle", ["", "unsaved", "held", "frozen", "moved", "not archived"])
def test_an_idle_document_keeps_only_its_last_row_unless_the_others_are_needed(obstacle):
    disk = Disk("a")
    disk.live("a").frozen = "diverged" if obstacle == "frozen" else ""
    with disk.batch() as batch:
        disk.cache.save(disk.live("a"), batch)
    extend(disk, 2_000, 2_001)
    if obstacle == "unsaved":
        disk.change("a")
    elif obstacle == "held":
        disk.cache.unready.hold(A, doubted=True)
    elif obstacle == "moved":
        disk.cache.narrow((0, 1))

    assert cut(disk, 2_002, may_go=obstacle != "not archived") == (1 if obstacle else 3)


@pytest.mark.parametrize("awaits_history", [False, True])
def test_the_last_row_of_a_cold_document_returns_with_its_checkpoint(awaits_history):
    disk = Disk("a")
    extend(disk, 2_000)
    assert last_row(disk.history, A, bytes(32)) is None
    assert not drop(disk), "the document is in use"
    row, record = offload(disk)
    assert not drop(disk), "the pack lacks the earlier row"

    cut(disk, 3_000)
    disk.cache.unready.hold(A, doubted=True)
    assert not drop(disk)
    disk.cache.unready.release_all()
    assert [drop(disk), drop(disk), disk.history.first(A)] == [True, False, None]

    disk.cache.awaits_history = awaits_history
    with disk.batch() as batch:
        put_back(disk.cache, disk.history, A, row, Disk("a").live("a").record(), batch)
        assert not batch.operations, "that checkpoint is of another state"
        put_back(disk.cache, disk.history, A, row, record, batch)
    body = disk.history.first(A).body
    restored = decode_first_row(body)
    assert (plain_row(body), restored.record, restored.later) == (
        row.body,
        *((None, record) if awaits_history else (record, b"")),
    )
    assert is_cut(as_first(body))
    assert (as_first(body) == body) != awaits_history


@pytest.mark.parametrize("reloads", [False, True])
def test_a_history_that_ends_before_the_packed_row_is_deleted(reloads):
    disk = Disk("a")
    extend(disk, 2_000)
    row, record = offload(disk)
    with disk.batch() as batch:
        disk.history.remove(batch, A, row)

    with disk.batch() as batch:
        if reloads:
            put_back(disk.cache, disk.history, A, row, record, batch)
        else:
            assert drop_packed(disk.cache, disk.history, A, batch)
    assert disk.history.bounds(A) == ((row.first, row.last) if reloads else None)
