"""Tests that compare `LogSize` with the exact size of every entry."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from cluster.raft.log import ENTRY_OVERHEAD_BYTES
from cluster.shard.archive_progress import ArchiveProgress, Backlog, LogHold
from cluster.shard.log_size import LogSize

SEGMENT = 100


@given(
    st.lists(st.tuples(st.sampled_from([0, 10, 50, 5_000]), st.none() | st.integers(0, 8)), max_size=30), st.integers(0, 9_000)
)
def test_sizes_are_exact_to_a_segment(steps, bytes_max):
    log, sizes, start = LogSize(0, SEGMENT), [], 0
    for payload_bytes, kept in steps:
        sizes.append(payload_bytes + ENTRY_OVERHEAD_BYTES)
        assert log.add(len(sizes), payload_bytes) == sizes[-1]
        assert log.add(len(sizes), payload_bytes) == 0, "a replayed entry counts once"
        if kept is not None:
            start = max(start, len(sizes) - kept)
            log.truncate(start)
        assert log.bytes == log.after(start)
        for index in range(start, len(sizes) + 1):
            assert log.at_least_after(index) <= sum(sizes[index:]) <= log.after(index) < sum(sizes[index:]) + SEGMENT
        floor = max(start, log.floor_for(bytes_max))
        assert sum(sizes[floor:]) <= bytes_max
        assert floor == start or log.after(floor - 1) > bytes_max, "no more is truncated than necessary"


def test_large_entries_stay_in_the_archives_backlog_when_many_small_ones_are_archived():
    log, backlog = LogSize(0, SEGMENT), Backlog()
    hold = LogHold(ArchiveProgress(), backlog)
    for index, size in enumerate([SEGMENT] * 98 + [1_000_000] * 2, 1):
        log.add(index, size)
        hold.grew(index, size)
    hold.record_progress(ArchiveProgress(through=98), log, 0.0)
    assert backlog.bytes == 2 * (1_000_000 + ENTRY_OVERHEAD_BYTES)


def test_a_restart_knows_the_sizes_of_the_retained_log_from_its_outline():
    log = LogSize(0, SEGMENT)
    for index in range(1, 75):
        log.add(index, SEGMENT - ENTRY_OVERHEAD_BYTES)
    log.truncate(10)
    assert log.outline() == tuple((index, (index - 10) * SEGMENT) for index in range(12, 75, 2))

    restarted = LogSize(20, SEGMENT, log.outline())
    assert restarted.bytes == 54 * SEGMENT
    assert [restarted.after(index) // SEGMENT for index in (21, 22, 23, 72)] == [54, 52, 52, 2]


def test_entries_that_a_snapshot_skips_are_noted():
    log = LogSize(0, SEGMENT)
    for index, skipped in (1, 0), (2, 0), (4, 3), (5, 3):
        log.add(index, 0)
        assert log.skipped == skipped


def test_small_entries_share_a_mark():
    log = LogSize(0, SEGMENT)
    for index in range(1, 7):
        log.add(index, SEGMENT // 2 - ENTRY_OVERHEAD_BYTES)
    assert [index for index, _ in log.outline()] == [2, 4, 6]
