"""Tests for moving a shard whose split has not been reported yet."""

from __future__ import annotations

import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId
from cluster.shard.messages.ready import InviteItem
from cluster.shard.placement.move import Action
from tests.node.core.replicas.splitting import AT, CHILD, KEYS, LEAVES, PARENT
from tests.node.core.world import SHORT_LOGS, SimulatedNode, World, tallies

SPARE = NodeId("n4")


def split_at_the_leader_alone() -> tuple[World, SimulatedNode, SimulatedNode, SimulatedNode]:
    """Returns also the leader, a voter that has the entry and still copies, and one that is down."""
    world, _ = tallies(*KEYS, nodes=4, shards=1, compaction=SHORT_LOGS)
    leader = world.leader_of(PARENT)
    slow, away = world.others(leader, world.nodes[SPARE])
    away.crash()
    for _ in range(40):
        world.client(leader.name).result(Kind.SEND, LEAVES, "add", {"amount": 1})
    slow.core.replica_set.splits._copy = lambda shard, now_ms: None  # type: ignore[method-assign]
    world.tell_system_at(leader.name, "split", {"shard": PARENT, "at": AT})
    world.run_until(lambda: CHILD in leader.core.replicas and leader.core.replicas[PARENT].stored.leaving is None)
    return world, leader, slow, away


def moves(world: World, leader: SimulatedNode, leaving: SimulatedNode) -> bool:
    """Whether a move to the spare node is done within a second."""
    for _ in range(20):
        if leader.core.replica_set.changes.move_step(PARENT, leaving.name, SPARE, world.now_ms).action is Action.DONE:
            return True
        world.run(50)
    return False


@pytest.mark.slow
def test_a_voter_that_has_not_applied_a_split_stays_until_the_new_shard_is_safe() -> None:
    """Without its log and its copies, the documents that left would depend on one node."""
    world, leader, slow, away = split_at_the_leader_alone()
    slow.ignore(InviteItem, lambda item: leader.up)  # the state of the new shard is slow to come
    moves(world, leader, slow)
    leader.crash()
    del slow.core.replica_set.splits._copy
    away.boot()
    assert world.client(slow.name).result(Kind.READ, LEAVES) == {"numbers": [0] + [1] * 40}


def test_the_move_continues_when_the_split_is_reported() -> None:
    world, leader, slow, _ = split_at_the_leader_alone()
    assert not moves(world, leader, slow)
    del slow.core.replica_set.splits._copy
    world.run_until(lambda: not leader.core.metadata.current.shard_map.splits)  # type: ignore[union-attr]
    assert moves(world, leader, slow)
