"""Tests that a base backup that replaces a survivor is installed atomically with the entries that follow it."""

from __future__ import annotations

import pytest

from cluster.core.replicas.archived_replicas import BasePoint
from cluster.errors import StaleConfiguration
from cluster.ids import LogIndex, NodeId, ShardId, Term
from cluster.placement.recovery_plan import ShardRecovery
from cluster.placement.surveys import Continuation, Extent
from cluster.raft.messages import Run
from cluster.shardmap.hashing import HASH_SPACE
from tests.core.recoveries import names, planned
from tests.core.replicas.test_quorum_recovery import lose
from tests.core.world import SimulatedNode, World, tallies

SHARD = ShardId(1)
BASE = BasePoint(LogIndex(20), Term(3), LogIndex(20), staged=4)
BEFORE_FORK, FROM_FORK = Run(LogIndex(21), Term(3), [b"", b""]), Run(LogIndex(23), Term(1_000_003), [b"", b""])
AHEAD = Continuation(SHARD, 0, HASH_SPACE, 0, Extent(77, FROM_FORK.term, FROM_FORK.last_index), ())


def receiving() -> tuple[World, SimulatedNode, ShardRecovery]:
    """The only survivor of a shard has begun to receive a base."""
    world, _ = tallies("a", shards=1, registry=True)
    lose(world, "n2", "n3")
    node, order = world.nodes[NodeId("n1")], planned(world, "n2", "n3").shards[-1]
    node.core.recovery.bar(names("n2", "n3"))
    node.core.archived_replicas.begin(order, AHEAD, world.now_ms)
    return world, node, order


def test_staged_entries_and_their_fork_are_installed_with_the_base() -> None:
    world, node, order = receiving()
    node.core.archived_replicas.stage(SHARD, BEFORE_FORK, 0)
    node.core.archived_replicas.stage(SHARD, FROM_FORK, 77)
    node.core.archived_replicas.install(order, AHEAD, BASE, world.now_ms)
    world.run_until(lambda: SHARD in node.core.replicas)
    raft = node.core.replicas[SHARD].raft
    assert (raft.snapshot.index, raft.last_index, raft.term_of(raft.last_index)) == (20, 24, FROM_FORK.term)
    assert (raft.configuration.lineage.fork, raft.configuration.lineage.line) == (23, 77)


@pytest.mark.parametrize("runs", [[], [BEFORE_FORK], [FROM_FORK]])
def test_the_survivor_stays_if_staged_entries_are_missing(runs: list[Run]) -> None:
    world, node, order = receiving()
    survivor = node.core.replicas[SHARD]
    for run in runs:
        node.core.archived_replicas.stage(SHARD, run, 0)
    with pytest.raises(StaleConfiguration, match="staged entries"):
        node.core.archived_replicas.install(order, AHEAD, BASE, world.now_ms)
    assert node.core.replicas[SHARD] is survivor
