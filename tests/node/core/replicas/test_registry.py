"""Tests for the registry of a node's replicas."""

from __future__ import annotations

from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId, ShardId, Term
from tests.node.core.world import tallies

SHARD = ShardId(1)


def test_a_stopped_replica_is_unsettled_until_it_runs_again() -> None:
    world, _ = tallies("a", shards=1)
    core = world.nodes[NodeId("n3")].core
    assert not core.replica_set.registry.has_unsettled()
    core.replica_set.registry.stop(SHARD)
    assert core.replica_set.registry.has_unsettled()
    core.replica_set.registry.open_again(SHARD)
    world.client("n1").insist(Kind.SEND, "a", "add", {"amount": 1})
    world.run_until(lambda: SHARD in core.replicas)
    assert not core.replica_set.registry.has_unsettled()


def test_a_retired_copy_is_unsettled_until_it_is_destroyed() -> None:
    world, _ = tallies("a", shards=1)
    core = world.nodes[NodeId("n3")].core
    core.replica_set.custody.retire(SHARD, Term(0), "a test")
    assert core.replica_set.registry.has_unsettled()
    core.replica_set.custody.give_up(SHARD)
    assert not core.replica_set.registry.has_unsettled()
