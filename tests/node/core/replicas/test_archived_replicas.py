"""Tests that a base backup that replaces a survivor is installed atomically with the entries that follow it."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import patch

import pytest

from cluster.errors import StaleConfiguration
from cluster.ids import LogIndex, NodeId, ShardId, Term
from cluster.node.core.replicas.archived_replicas import BasePoint
from cluster.node.core.replicas.splits import SplitExecutor
from cluster.raft.messages import Run
from cluster.shard.health import HealthEvent
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.persistence import snapshot
from cluster.shard.recovery.plan import ShardRecovery
from cluster.shard.recovery.surveys import Continuation, Extent
from cluster.shard.storage.history import HistoryStore
from cluster.shard.storage.keys import history_document_of
from tests.node.core.recoveries import names, planned, recover
from tests.node.core.replicas.losses import lose
from tests.node.core.world import SimulatedNode, World, tallies
from tests.shard.storage.rows import all_rows

SHARD = ShardId(1)
BASE = BasePoint(LogIndex(20), Term(3), LogIndex(20), staged=4)
BEFORE_FORK, FROM_FORK = Run(LogIndex(21), Term(3), [b"", b""]), Run(LogIndex(23), Term(1_000_003), [b"", b""])
AHEAD = Continuation(SHARD, 0, HASH_SPACE, 0, Extent(77, FROM_FORK.term, FROM_FORK.last_index), ())


def receiving() -> tuple[World, SimulatedNode, ShardRecovery]:
    """The only survivor of a shard has begun to receive a base."""
    world, _ = tallies("a", shards=1, registry=True)
    lose(world, "n2", "n3")
    node, order = world.nodes[NodeId("n1")], planned(world, "n2", "n3").shards[-1]
    node.core.replica_set.recovery.bar(names("n2", "n3"))
    node.core.replica_set.archived_replicas.begin(order, AHEAD, world.now_ms)
    return world, node, order


def test_staged_entries_and_their_fork_are_installed_with_the_base() -> None:
    world, node, order = receiving()
    node.core.replica_set.archived_replicas.stage(SHARD, BEFORE_FORK, 0)
    node.core.replica_set.archived_replicas.stage(SHARD, FROM_FORK, 77)
    node.core.replica_set.archived_replicas.install(order, AHEAD, BASE, world.now_ms)
    world.run_until(lambda: SHARD in node.core.replicas)
    raft = node.core.replicas[SHARD].raft
    assert (raft.snapshot.index, raft.last_index, raft.term_of(raft.last_index)) == (20, 24, FROM_FORK.term)
    assert (raft.configuration.lineage.fork, raft.configuration.lineage.timeline) == (23, 77)


@pytest.mark.parametrize("runs", [[], [BEFORE_FORK], [FROM_FORK]])
def test_the_survivor_stays_if_staged_entries_are_missing(runs: list[Run]) -> None:
    world, node, order = receiving()
    survivor = node.core.replicas[SHARD]
    for run in runs:
        node.core.replica_set.archived_replicas.stage(SHARD, run, 0)
    with pytest.raises(StaleConfiguration, match="staged entries"):
        node.core.replica_set.archived_replicas.install(order, AHEAD, BASE, world.now_ms)
    assert node.core.replicas[SHARD] is survivor


def test_a_replica_that_fails_while_it_receives_a_base_does_not_install_it() -> None:
    world, node, order = receiving()
    survivor = node.core.replicas[SHARD]
    survivor.health = survivor.health.after(HealthEvent.EXCEPTION_RAISED, "an error")
    with pytest.raises(StaleConfiguration, match="has stopped"):
        node.core.replica_set.archived_replicas.install(order, AHEAD, replace(BASE, staged=0), world.now_ms)


def histories(node: SimulatedNode, shard: ShardId) -> set[str]:
    return {history_document_of(name).key for name, _ in all_rows(HistoryStore(node.engine, shard))}


@pytest.mark.slow
@pytest.mark.parametrize("restarts", [False, True])
def test_a_base_deletes_history_in_slices_during_a_handover(restarts: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshot, "ERASED_MAX", 2)
    documents, child = set("abcdefghijkl"), ShardId(2)
    world, _ = tallies(*sorted(documents), shards=1, registry=True)
    node = world.nodes[NodeId("n1")]
    with patch.object(SplitExecutor, "_erase"):
        world.tell_system_at(node.name, "split", {"shard": SHARD, "at": HASH_SPACE // 2})
        world.run_until(lambda: child in node.core.replicas)
        lose(world, "n2", "n3")
        order = next(each for each in planned(world, "n2", "n3").shards if each.shard == SHARD)
        node.core.replica_set.recovery.bar(names("n2", "n3"))
        ahead, base = replace(AHEAD, end=order.end), replace(BASE, staged=0)
        node.core.replica_set.archived_replicas.begin(order, ahead, world.now_ms)
        node.core.replica_set.archived_replicas.install(order, ahead, base, world.now_ms)
        world.run_until(lambda: SHARD in node.core.replicas)
        assert len(histories(node, SHARD)) >= len(documents) - 2
        if restarts:
            node.crash(lose_unsynced=False)
            node.boot()
        with pytest.raises(StaleConfiguration, match="still deleting"):
            node.core.replica_set.recovery.recover(replace(order, last_term=base.term, last_index=base.index), world.now_ms)
    moved = {key for key in documents if node.core.replicas[child].cache.owns("tally", key)}
    with patch.object(snapshot.StoredShard, "clear_away"):
        recover(world, "n2", "n3")
        assert histories(node, SHARD) == moved
    world.run_until(lambda: node.core.replicas[SHARD].stored.leaving is None)
    assert (histories(node, SHARD), histories(node, child)) == (set(), moved)
