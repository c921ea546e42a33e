"""Tests for a node's memory usage: an idle group needs little, and a restart loads no idle documents."""

from __future__ import annotations

import gc
import tracemalloc

import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId, ShardId
from cluster.raft.config import RaftConfig
from cluster.shard.persistence.housekeeping import IDLE_MS
from cluster.shard.storage import keys, memory
from tests.node.core.world import tallies

pytestmark = pytest.mark.slow

FEW, MANY = 10, 90
REPLICA_BYTES_MAX = 5_450
"""Traced bytes of a replica, of the map and of a node's lists for it; not of the engine, which on a real node is not Python.

They are about 5,350. The rest is room for dictionaries that are about to grow, and for what other releases of Python add.
"""


def settled_bytes(shards: int) -> int:
    """The memory of three nodes when all groups are quiescent."""
    gc.collect()
    tracemalloc.start()
    try:
        world, _ = tallies(shards=shards, raft=RaftConfig())
        asleep = [replica.raft for node in world.nodes.values() for replica in node.core.replicas.values()]
        world.run_until(lambda: all(raft.quiesced for raft in asleep))
        assert all(raft.tail_bytes == 0 for raft in asleep), "entries of a sleeper are on disk alone"
        gc.collect()
        engine = [tracemalloc.Filter(False, str(module.__file__)) for module in (keys, memory)]
        traced = tracemalloc.take_snapshot().filter_traces(engine)
        return sum(trace.size for trace in traced.traces)
    finally:
        tracemalloc.stop()


@pytest.mark.extended
def test_an_idle_group_needs_little_memory() -> None:
    settled_bytes(FEW)  # fills what the whole process shares
    more = settled_bytes(MANY) - settled_bytes(FEW)
    assert more / (3 * (MANY - FEW)) < REPLICA_BYTES_MAX


def test_a_restart_loads_documents_in_use_and_not_all_that_the_log_names() -> None:
    world, client = tallies(shards=1)
    keys = [f"stored-{number}" for number in range(40)]
    for key in keys:
        assert client.insist(Kind.CREATE, key).failure is None
        assert client.insist(Kind.SEND, key, "add", {"amount": 3}).failure is None
    world.run(2 * IDLE_MS)
    assert client.insist(Kind.SEND, keys[0], "add", {"amount": 4}).failure is None
    world.run(100)
    node = world.nodes[NodeId("n3")]
    applied = node.core.replicas[ShardId(1)].applied
    node.crash()
    node.boot()
    world.run_until(lambda: node.core.replicas[ShardId(1)].applied >= applied)
    replica = node.core.replicas[ShardId(1)]
    assert replica.log.snapshot.index == 0, "the log still has everything"
    assert [live.id.key for live in replica.cache.living()] == keys[:1]
    for key in keys:
        assert len(set(world.records(key))) == 1
