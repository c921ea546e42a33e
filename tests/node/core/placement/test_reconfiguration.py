"""Tests for edge cases in configuration changes."""

from __future__ import annotations

import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId, ReplicaId
from cluster.node.core.peers.frames import pack_liveness
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.peers.liveness import Heartbeat, digest_of
from cluster.raft.progress import ProgressState
from cluster.shard.messages.ready import ReadyBuilder, RemovedItem
from cluster.shard.placement.move import Action
from cluster.shard.removal import tell_removed
from tests.node.core.moving import KEY, SHARD, leader_of, move, started, step_of


def test_commands_queued_at_a_removed_replica_are_rejected_not_dropped() -> None:
    """They wait behind entries in flight. The leader's clock is slow, and the shard continues without it."""
    world = started()
    leader = next(node for node in world.holders(SHARD) if node.core.replicas[SHARD].leads)
    client = world.client(leader.name)
    others = [NodeId(name) for name in world.names if name != leader.name]
    world.cut |= {pair for other in others for pair in ((leader.name, other), (other, leader.name))}
    on_its_way = client.submit(Kind.SEND, "a", "add", {"amount": 1})
    world.run(5)
    gathering = client.submit(Kind.SEND, "a", "add", {"amount": 2})
    world.run(5)
    assert not client.replies
    replica = leader.core.replicas[SHARD]
    removed = RemovedItem(SHARD, replica.replica, replica.raft.commit_index, replica.raft.term, others[0])
    leader.receive(others[0], Lane.RAFT, removed)
    world.run(20)
    assert SHARD not in leader.core.replicas
    answers = [client.replies[number][0].failure for number in (on_its_way, gathering)]
    assert [failure.applied for failure in answers if failure is not None] == ["unknown", "no"]


@pytest.mark.slow
def test_a_refused_change_does_not_keep_a_quiescent_leader_from_its_learner() -> None:
    """The refused change wakes the leader, which the schedule must notice."""
    world = started()
    there = [node for node in world.nodes.values() if node.name != "n4"]
    absent = world.nodes[NodeId("n4")]
    absent.crash()
    world.run_until(lambda: (step := step_of(world, None, "n4")) is not None and step.action is Action.CHANGE)
    for _ in range(100):
        world.run(50)
        assert (step := step_of(world, None, "n4")) is None or step.action is Action.WAIT
    assert all(node.up for node in there)
    absent.boot()
    assert move(world, None, "n4", within_ms=20_000)[-1].action is Action.DONE


def test_a_leader_sends_its_own_node_no_removal_notice_for_an_earlier_replica() -> None:
    """It learns from the log that an earlier replica on this node was removed. A node has no connection to itself."""
    world = started()
    leader = leader_of(world)
    move(world, None, "n4")
    replica = leader.core.replicas[SHARD]
    turn = ReadyBuilder()
    departed = {ReplicaId(1): leader.name, ReplicaId(2): NodeId("n9")}
    tell_removed(replica, departed, turn)
    assert list(turn.raft_now) == ["n9"]
    assert not departed


def test_an_active_leader_probes_a_restarted_follower() -> None:
    """The leader may have been quiescent when the connection to the earlier process broke."""
    world = started()
    leader = leader_of(world)
    replica = leader.core.replicas[SHARD]
    world.run_until(lambda: replica.raft.quiesced)
    follower = next(node for node in world.holders(SHARD) if node is not leader)
    world.delay_ms = lambda sender, receiver, lane: 20.0
    world.client(leader.name).submit(Kind.READ, KEY)
    world.run(5)
    assert not replica.raft.quiesced
    store = leader.core.network.heartbeats._stores[follower.name]
    beat = Heartbeat(follower.generation + 1, store, 1 << 40, digest_of(()), ())
    leader.core.network.on_frame(follower.name, Lane.LIVENESS, pack_liveness([beat]), world.now_ms)
    leader.turn()
    number = replica.members.replica_on(follower.name)
    assert number is not None
    assert replica.raft._state.progress[number].state is ProgressState.PROBE
