"""Tests that a leader tracks which followers are not accepting entries, and for how long."""

from __future__ import annotations

import pytest

from cluster.ids import ShardId
from cluster.node.core.config import CoreConfig
from cluster.node.core.replicas.lagging import LAGGING_AFTER_MS, LaggingFollower
from cluster.raft.core import Raft
from tests.node.core.replicas.idle_shards import SECONDS, started, write
from tests.node.core.snapshot.laggards import with_laggard
from tests.node.core.world import SimulatedNode

pytestmark = pytest.mark.slow

SHARD = ShardId(1)


def lagging(leader: SimulatedNode) -> list[LaggingFollower]:
    return [each for each in leader.core.replica_set.lagging.find_stalled(leader.world.now_ms) if each.shard == SHARD]


def test_a_follower_that_answers_but_does_not_accept_entries_is_detected() -> None:
    world, leader, (follower, _) = started()
    world.deaf = frozenset({follower.name})
    write(world, leader)
    world.run(LAGGING_AFTER_MS - SECONDS)
    assert lagging(leader) == []
    world.run(3 * SECONDS)
    (found,) = lagging(leader)
    assert (found.node, found.last) == (follower.name, leader.core.replicas[SHARD].raft.last_index - 1)
    assert world.now_ms - found.since_ms >= LAGGING_AFTER_MS
    world.deaf = frozenset()
    world.run(2 * SECONDS)
    assert lagging(leader) == []


def test_all_followers_are_found_when_nothing_can_be_committed() -> None:
    """The leader stays in office by its heartbeats, and no commit shows that replication has stopped."""
    world, leader, followers = started()
    world.deaf = frozenset(follower.name for follower in followers)
    write(world, leader)
    world.run(LAGGING_AFTER_MS + 2 * SECONDS)
    assert leader.core.replicas[SHARD].serves
    assert {each.node for each in lagging(leader)} == world.deaf


def test_frames_that_do_not_decode_are_counted_for_each_peer() -> None:
    world, leader, (follower, other) = started()
    world.deaf = frozenset({follower.name})
    world.garbled = True
    write(world, leader)
    world.run(2 * SECONDS)
    unreadable = follower.core.network.unreadable[leader.name]
    assert unreadable.total > 0
    assert "Raft frame" in unreadable.why
    assert set(follower.core.network.unreadable) == {leader.name}
    assert other.core.network.unreadable == {}


def test_a_burst_does_not_count_as_lag() -> None:
    world, leader, _ = started()
    world.delay_ms = lambda sender, receiver, lane: 40.0
    for _ in range(300):
        write(world, leader)
        world.run(50)
        assert lagging(leader) == []


def test_a_slow_snapshot_does_not_count_as_lag() -> None:
    slow = CoreConfig(snapshot_chunk_bytes=400, snapshot_bytes_per_second=100)
    world, late = with_laggard(core=slow)
    leader = world.leader("a")
    late.boot()
    began_ms = world.now_ms
    replica = late.core.replicas[SHARD]
    while replica.raft.last_index < leader.core.replicas[SHARD].raft.last_index:
        world.run(500)
        assert lagging(leader) == []
    assert world.now_ms - began_ms > 2 * LAGGING_AFTER_MS


@pytest.mark.parametrize("away_ms", [2 * SECONDS, 30 * SECONDS])
def test_a_restart_does_not_count_as_lag(away_ms: float) -> None:
    """While the node is away, gossip says so. Afterwards it catches up at once."""
    world, leader, (follower, _) = started()
    follower.crash()
    write(world, leader)
    world.run(away_ms)
    follower.boot()
    world.run(1.5 * SECONDS)
    assert lagging(leader) == []
    world.run(10 * SECONDS)
    assert lagging(leader) == []


def test_quiescent_shards_whose_follower_is_gone_cost_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    world, leader, (follower, _) = started()
    follower.crash()
    write(world, leader)
    world.run(LAGGING_AFTER_MS + 5 * SECONDS)
    (found,) = lagging(leader)
    assert found.node == follower.name
    assert leader.core.replicas[SHARD].raft.quiesced
    with monkeypatch.context() as patch:
        patch.setattr(Raft, "behind", property(lambda raft: pytest.fail("a sleeping shard was looked at")))
        world.run(5 * SECONDS)
    assert lagging(leader) == [found]
