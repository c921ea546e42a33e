"""Tests for the exact time after which a leader reports a follower that makes no progress."""

from types import SimpleNamespace as Stub

import pytest

from cluster.node.core.replicas.lagging import LAGGING_AFTER_MS, LaggingFollower, LaggingReplicas


def lead(behind, *, needs_snapshot=False, taken_ms=0):
    """Return the monitor and context of a node whose shard 1 has followers with these last entries."""
    raft = Stub(behind=behind, only_snapshot_helps=lambda follower: needs_snapshot)
    replica = Stub(id=1, raft=raft, members=Stub(node_of={2: "n2", 3: "n3"}.get))
    context = Stub(replicas={1: replica}, schedule=Stub(awake={1, 9}))
    monitor = LaggingReplicas(context, Stub(taken_ms=lambda now_ms: taken_ms))
    monitor.look(0)
    return monitor, context


def test_a_follower_is_reported_from_its_last_progress_until_it_advances():
    behind = {4: 1, 2: 5, 3: 7}
    monitor, context = lead(behind)
    behind[2] = 6
    monitor.look(1_000)
    monitor.look(2_000)
    first, second = LaggingFollower(1, 3, "n3", 7, 0), LaggingFollower(1, 2, "n2", 6, 1_000)

    assert [monitor.find_stalled(LAGGING_AFTER_MS + ms) for ms in (-1, 0, 1_000)] == [[], [first], [first, second]]
    behind[3] = 8
    assert monitor.find_stalled(2 * LAGGING_AFTER_MS) == [second]
    context.replicas.clear()
    assert monitor.find_stalled(2 * LAGGING_AFTER_MS) == []


def test_a_shard_is_checked_once_more_after_it_becomes_quiescent():
    behind = {2: 5}
    monitor, context = lead(behind)
    context.schedule.awake = set()
    behind[2] = 6
    monitor.look(1_000)
    behind[3] = 7
    monitor.look(2_000)

    assert monitor.find_stalled(2 * LAGGING_AFTER_MS) == [LaggingFollower(1, 2, "n2", 6, 1_000)]


def test_a_follower_that_has_caught_up_is_forgotten():
    behind = {2: 5}
    monitor, _ = lead(behind)
    behind.clear()
    monitor.look(1_000)
    behind[2] = 5

    assert monitor.find_stalled(LAGGING_AFTER_MS) == []


@pytest.mark.parametrize(("needs_snapshot", "taken_ms", "is_reported"), [(True, 1, False), (True, 0, True), (False, 1, True)])
def test_a_follower_may_wait_for_a_snapshot_while_the_node_is_sending_one(needs_snapshot, taken_ms, is_reported):
    monitor, _ = lead({2: 5}, needs_snapshot=needs_snapshot, taken_ms=taken_ms)
    monitor.look(LAGGING_AFTER_MS)

    assert bool(monitor.find_stalled(LAGGING_AFTER_MS)) == is_reported
