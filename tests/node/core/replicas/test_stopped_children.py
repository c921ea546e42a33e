"""Tests for a split on a node that already has a stopped copy of the child, which is newer than the parent's documents."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from cluster.foundation.session.operations import Kind
from cluster.node.core import node_metadata
from cluster.node.core.node_metadata import Phase, RelocatedCopyRecord
from cluster.shard.map.map import Split
from cluster.shard.split import prepare
from cluster.shard.storage import keys, shard_copy
from cluster.shard.storage.engine import Batch
from tests.node.core.recoveries import planned, recover
from tests.node.core.replicas.losses import lose
from tests.node.core.replicas.splitting import AT, CHILD, KEYS, LEAVES, PARENT
from tests.node.core.world import SimulatedNode, World, tallies

pytestmark = pytest.mark.slow


def behind_split() -> tuple[World, SimulatedNode]:
    """Return a node that has the split entry, and a reserve of the child set aside. It stages nothing until `resume`."""
    world, _ = tallies(*KEYS, nodes=3, shards=1, registry=True)
    leader = world.leader(LEAVES)
    node = world.others(leader)[0]
    node.core.replica_set.splits._copy = lambda shard, now_ms: None
    world.tell_system_at(leader.name, "split", {"shard": PARENT, "at": AT})
    world.run_until(lambda: node.core.routing.map.get(CHILD) is not None)
    assert world.client(leader.name).insist(Kind.SEND, LEAVES, "add", {"amount": 1}).failure is None
    for batch in shard_copy.copy_shard(leader.engine, CHILD, keys.aside(CHILD)):
        node.engine.write(batch)
    own, batch = node.core.replicas[PARENT].replica, Batch()
    record = replace(leader.core.replica_set.registry.records[CHILD], replica=0, highest=own)
    node_metadata.remember_held(batch, record)
    node_metadata.remember_aside(
        batch, RelocatedCopyRecord(replace(record, lost=own, reserve=True), Phase.ASIDE, keys.aside(CHILD))
    )
    node.engine.write(batch)
    node.engine.sync()
    node.crash(lose_unsynced=False)
    node.boot()
    node.core.replica_set.splits._copy = lambda shard, now_ms: None
    world.run_until(lambda: node.core.replicas[PARENT].health.stalled)
    return world, node


def resume(node: SimulatedNode) -> None:
    del node.core.replica_set.splits._copy


def stage_all(node: SimulatedNode) -> None:
    staging = prepare(node.core.replicas[PARENT], Split(PARENT, AT, CHILD))
    while not staging.copied:
        staging.step(node.core._turn.batch)
        node.turn()


def stored(node: SimulatedNode, shard: int) -> list[object]:
    return [each for batch in shard_copy.copy_shard(node.engine, shard, CHILD) for each in batch.operations]


@pytest.mark.parametrize("is_staged", [False, True])
def test_a_split_waits_for_a_retired_copy_that_is_moving_back(is_staged: bool) -> None:
    world, node = behind_split()
    core, reserve = node.core, stored(node, keys.aside(CHILD))
    aside, parent = core.replica_set.recovery._aside, core.replicas[PARENT]
    if is_staged:
        stage_all(node)
    aside._step = lambda shard: setattr(aside, "busy", False)
    aside.put_back(keys.aside(CHILD))
    parent.retry_apply()
    core.replica_changed(parent, world.now_ms)
    node.turn()
    resume(node)
    world.run(1_000)
    assert parent.cache.interval[1] > AT
    assert not stored(node, CHILD)
    del aside._step
    core._schedule.tasks_due = aside.busy = True
    world.run_until(lambda: CHILD in core.replicas)
    assert stored(node, keys.aside(CHILD)) == reserve


def test_the_cleanup_of_another_shard_keeps_the_documents_that_a_split_has_staged() -> None:
    world, _ = tallies(*KEYS, nodes=1, replication_factor=1, shards=1)
    node = world.leader(LEAVES)
    node.core.replica_set.splits._copy = lambda shard, now_ms: None
    node.core.replicas[PARENT].checkpoint(node.core._turn)
    node.turn()
    stage_all(node)
    node.core.replica_set.splits._forget_copies(CHILD)
    node.turn()
    assert stored(node, CHILD)


def split_by_survivor() -> tuple[World, SimulatedNode, list[str]]:
    """Recover only the parent, which then creates the child again. Also return the lost nodes."""
    world, node = behind_split()
    lost = [each.name for each in world.others(node)]
    lose(world, *lost)
    order = next(each for each in planned(world, *lost).shards if each.shard == PARENT)
    node.core.replica_set.recovery.bar(frozenset(lost))
    node.core.replica_set.recovery.recover(order, world.now_ms)
    resume(node)
    world.run_until(lambda: CHILD in node.core.replicas)
    return world, node, lost


def test_a_child_that_is_created_again_does_not_vote_under_a_used_id() -> None:
    _, node, _ = split_by_survivor()
    child = node.core.replicas[CHILD]
    assert child.replica not in child.raft.configuration.voters


def test_a_child_that_is_created_again_does_not_release_its_newer_retired_copy() -> None:
    world, node, lost = split_by_survivor()
    world.run(2_500)
    assert CHILD in node.core.replica_set.recovery.reserved
    recover(world, *lost)
    assert b"[0,1]" in world.client(node.name).insist(Kind.READ, LEAVES).payload
