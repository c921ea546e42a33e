"""The other survivors of a recovery stay on disk while the recovered shard has only one copy."""

from __future__ import annotations

import json

import pytest

from cluster.ids import NodeId
from cluster.session.operations import Kind
from tests.pump.moving import KEY, SHARD, move, replica_at
from tests.pump.recoveries import recover
from tests.pump.replicas.test_quorum_recovery import lose
from tests.pump.world import World, tallies

pytestmark = pytest.mark.slow

LOST = ("n3", "n4", "n5")


def add(world: World, node: str, amount: int) -> None:
    assert world.client(node).insist(Kind.SEND, KEY, "add", {"amount": amount}).failure is None


def numbers(world: World, node: str) -> list[int]:
    return json.loads(world.client(node).insist(Kind.READ, KEY).payload)["numbers"]


def has_reserve(world: World) -> bool:
    return SHARD in world.nodes[NodeId("n1")].pump._held.reserves


def recovered(nodes: int = 5) -> World:
    """The shard continues on n2, and has acknowledged a second number there. n1 has a reserve with the first one."""
    world, _ = tallies(KEY, nodes=nodes, shards=1, replication_factor=5, registry=True)
    add(world, "n1", 1)
    world.run(2_000)
    lose(world, *LOST)
    assert {each.source for each in recover(world, *LOST).shards if each.shard == SHARD} == {"n2"}
    add(world, "n2", 2)
    world.run_until(lambda: has_reserve(world))
    return world


def test_a_second_recovery_continues_from_a_reserve_in_a_new_line_and_says_what_is_lost() -> None:
    world = recovered()
    lost_line = replica_at(world, "n2").raft.configuration.lineage.line
    node = world.nodes[NodeId("n1")]
    node.crash(lose_unsynced=False)
    node.boot()
    world.run(3_000)
    assert node.pump._held.has_unsettled(), "its large files stay"
    lose(world, "n2")
    plan = recover(world, "n2", *LOST, dated=True)
    assert all("from before an earlier recovery" in each.caution for each in plan.shards)
    add(world, "n1", 3)
    assert numbers(world, "n1") == [0, 1, 3]
    assert replica_at(world, "n1").raft.configuration.lineage.line > lost_line


def test_a_reserve_is_erased_when_the_shard_has_a_second_voter_elsewhere() -> None:
    world = recovered(nodes=7)
    world.run(3_000)
    assert has_reserve(world)
    move(world, None, "n6")
    world.run_until(lambda: not has_reserve(world))
    assert SHARD in world.nodes[NodeId("n1")].pump._held.erased_at


def test_a_new_replica_takes_the_place_of_a_reserve() -> None:
    world = recovered()
    move(world, None, "n1")
    assert not has_reserve(world)
    assert numbers(world, "n1") == [0, 1, 2]
