"""Tests for the estimate of how long the remaining moves will take."""

from __future__ import annotations

from cluster.ids import NodeId, ShardId, Term
from cluster.shard.placement.move_times import MoveTimes
from cluster.shard.placement.plan import Cause, Move, Plan


def plan(*shards: int) -> Plan:
    moves = [Move(ShardId(shard), NodeId("a"), NodeId("b"), Cause.LEAVING, "") for shard in shards]
    return Plan(Term(1), tuple(moves), "")


def test_there_is_no_estimate_before_a_move_has_finished_or_when_none_runs() -> None:
    times = MoveTimes()
    times.note(plan(1, 2), 0.0)
    assert times.remaining_ms(5, 1_000.0) is None
    times.note(plan(), 2_000.0)
    assert times.finished == 2
    assert times.remaining_ms(5, 2_000.0) is None


def test_queued_moves_are_taken_to_last_as_long_as_finished_ones() -> None:
    times = MoveTimes()
    times.note(plan(1, 2), 0.0)
    times.note(plan(3, 4), 2_000.0)
    assert times.remaining_ms(0, 2_500.0) == 2_000.0
    assert times.remaining_ms(4, 2_500.0) == 6_000.0, "two at a time"


def test_a_move_that_takes_much_longer_than_the_others_ends_the_estimate() -> None:
    times = MoveTimes()
    times.note(plan(1), 0.0)
    times.note(plan(2), 1_000.0)
    assert times.remaining_ms(0, 2_000.0) == 1_000.0
    assert times.remaining_ms(0, 60_000.0) is None


def test_the_oldest_running_move_is_an_outlier_beyond_three_times_the_average() -> None:
    times = MoveTimes()
    for now_ms, shards in ((100.0, (1, 2)), (1_100.0, (3,)), (2_000.0, (3, 4))):
        times.note(plan(*shards), now_ms)
    assert [times.remaining_ms(0, now_ms) for now_ms in (4_100.0, 4_101.0)] == [1_000.0, None]
