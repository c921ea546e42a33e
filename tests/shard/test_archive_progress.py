"""Tests for a shard's archiving progress, and for the hold that retains the log until it is archived."""

import math

import pytest
from msgspec.structs import replace

from cluster.raft.log import ENTRY_OVERHEAD_BYTES
from cluster.raft.messages import Configuration
from cluster.shard.archive_progress import MARKS, ArchiveProgress, Backlog, LogHold, add_mark, first_to_ship, last_before
from cluster.shard.log_size import LogSize

KEEP_MS = 100 * MARKS


@pytest.mark.parametrize(
    ("times", "added", "kept"),
    [
        ([10], 20, [10]),
        ([10, 500, 501], 500, [10, 500]),
        ([10, 109], 900, [10]),
        ([10, 110], 900, [10, 110]),
        ([10, 200, 299], 900, [10, 200]),
        ([10, 200, 400, 600], KEEP_MS + 400, [400, 600]),
        ([10, 200, 400, 600], KEEP_MS + 399, [200, 400, 600]),
    ],
)
def test_marks_are_spaced_and_cover_the_retention_period(times, added, kept):
    marks = add_mark(tuple((at_ms, at_ms + 1) for at_ms in times), added, 9_999, KEEP_MS)
    assert marks == (*((at_ms, at_ms + 1) for at_ms in kept), (added, 9_999))


def test_a_mark_counts_from_its_time_on():
    assert [last_before(((10, 3), (20, 7)), before_ms) for before_ms in (9, 10, 19, 20)] == [0, 3, 3, 7]


@pytest.mark.parametrize(("through", "cut", "first"), [(8, 7, 9), (7, 7, 8), (2, 5, 6), (2, 6, 11), (2, 12, 13)])
def test_a_gap_after_the_inherited_entries_extends_to_the_fork(through, cut, first):
    assert first_to_ship(through, cut, Configuration((1,), recovered=(10,), inherited=5)) == first


@pytest.mark.parametrize(
    ("change", "continues", "supersedes"),
    [
        ({}, True, False),
        ({"through": 6}, True, True),
        ({"through": 4}, True, False),
        ({"line": 0}, False, False),
        ({"through": 0, "refills": 1}, False, True),
        ({"through": 0, "archive": b"other"}, False, True),
    ],
)
def test_a_follower_adopts_later_progress_or_a_new_start(change, continues, supersedes):
    known = ArchiveProgress(line=1, through=5)
    assert (replace(known, **change).continues(known), replace(known, **change).supersedes(known)) == (continues, supersedes)


def test_a_hold_counts_and_retains_the_unarchived_entries_until_it_is_released():
    backlog, log, size = Backlog(), LogSize(0, 1), 10 + ENTRY_OVERHEAD_BYTES
    hold, other = LogHold(ArchiveProgress(through=2), backlog), LogHold(ArchiveProgress(), backlog)
    other.grew(1, 7)
    hold.fork = 5
    for index in range(1, 7):
        log.add(index, 10)
        hold.grew(index, size)
    assert (hold.bytes, backlog.bytes, hold.floor(1), hold.floor(6)) == (4 * size, 4 * size + 7, 1, 2)

    hold.release()
    hold.record_progress(ArchiveProgress(through=2, base=2), log, 50.0)
    assert (backlog.bytes, hold.floor(4), hold.floor(5), hold.since_ms, hold.archived.base) == (7, 2, 5, math.inf, 2)

    hold.record_progress(ArchiveProgress(through=4), log, 60.0)
    assert (backlog.bytes, hold.floor(6), hold.since_ms) == (2 * size + 7, 4, 60.0)
    hold.record_progress(ArchiveProgress(through=6), log, 70.0)
    assert (backlog.bytes, hold.since_ms) == (7, math.inf)
