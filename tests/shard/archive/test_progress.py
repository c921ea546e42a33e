"""Tests for a shard's archiving progress: the marks that date its log, and the next entry to ship."""

import pytest

from cluster.raft.messages import Configuration
from cluster.shard.archive_progress import add_mark, first_to_ship, last_before


@pytest.mark.parametrize(
    ("times", "kept"),
    [
        ([10, 30, 20], [10, 20]),
        ([10, 10], [10, 10]),
        ([10, 19, 30], [10, 30]),
        ([10, 20, 30], [10, 20, 30]),
        ([10, 20, 30, 180], [20, 30, 180]),
        ([10, 20, 30, 179], [10, 20, 30, 179]),
    ],
)
def test_marks_are_spaced_and_reach_back_just_beyond_the_period(times, kept):
    marks = ()
    for at_ms in times:
        marks = add_mark(marks, at_ms, 2 * at_ms, 160)

    assert marks == tuple((at_ms, 2 * at_ms) for at_ms in kept)
    assert [last_before(marks, at_ms) for at_ms in (kept[0] - 1, kept[0], 999)] == [0, 2 * kept[0], 2 * kept[-1]]


@pytest.mark.parametrize(("through", "cut", "first"), [(6, 6, 7), (7, 6, 8), (1, 5, 6), (1, 6, 11), (1, 12, 13)])
def test_a_gap_that_the_parent_timeline_cannot_fill_extends_to_the_fork(through, cut, first):
    assert first_to_ship(through, cut, Configuration((1,), recovered=(10,), inherited=5)) == first
