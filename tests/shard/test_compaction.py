"""Tests for how far a log may be truncated."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from cluster.ids import LogIndex
from cluster.shard.compaction import NOTHING_RETAINED, CompactionConfig, safe_floor

INDEX = st.integers(1, 1_000).map(LogIndex)


@given(INDEX, st.none() | INDEX, st.lists(INDEX, max_size=6), st.lists(INDEX, max_size=4), st.integers(0, 300))
def test_a_log_is_truncated_exactly_up_to_what_is_still_needed(
    wanted: LogIndex, unsaved: LogIndex | None, followers: list[LogIndex], snapshots: list[LogIndex], lagging: int
) -> None:
    """Trap 49: everything that still needs the log is asked before it is cut."""
    floor = safe_floor(wanted, unsaved, followers, snapshots, CompactionConfig(lagging_entries=lagging))
    near = [match for match in followers if match >= wanted - lagging]
    bounds = [wanted, *near, *snapshots, *([] if unsaved is None else [unsaved - 1])]
    assert all(floor <= bound for bound in bounds)
    assert floor in bounds, "one of them is the reason"


@given(INDEX, st.lists(INDEX, min_size=1, max_size=6))
def test_no_log_is_kept_for_a_follower_that_is_too_far_behind(wanted: LogIndex, followers: list[LogIndex]) -> None:
    far = [LogIndex(wanted - 51 - match) for match in followers]
    assert safe_floor(wanted, None, far, [], CompactionConfig(lagging_entries=50)) == wanted


def test_the_log_is_retained_for_running_transfers_and_for_recently_interrupted_ones() -> None:
    retention = NOTHING_RETAINED.keep(1, 10).keep(2, 20).keep(3, 30).keep(4, 40)
    for follower, interrupted in (1, True), (2, True), (3, False), (5, True):
        retention = retention.end(follower, interrupted=interrupted)

    assert retention == retention.forget_before(9) == ({4: 40}, {1: 10, 2: 20})
    assert retention.forget_before(10) == ({4: 40}, {2: 20})
    assert retention.forget_interrupted() == ({4: 40}, {})
    assert retention.keep(1, 15) == ({4: 40, 1: 15}, {2: 20})


def test_the_derived_thresholds_follow_the_configured_ones() -> None:
    config = CompactionConfig(every_entries=10, bytes_max=1 << 20, cached_bytes_max=800)
    assert (config.recent_entries, config.review_bytes, config.segment_bytes) == (5, 100, 128)
    assert CompactionConfig(kept_entries=0).recent_entries == 0
