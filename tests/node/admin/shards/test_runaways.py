"""Tests for how parked and frozen documents are reported to operators, and how a parked command is isolated."""

import asyncio

import pytest

from cluster.errors import IsolationUnsafe, NotHalted, Unavailable
from cluster.foundation.session.failures import error_of
from cluster.foundation.session.operations import Kind
from cluster.ids import ShardId
from cluster.node.admin import faults
from cluster.shard.apply.aborts import ABORTS_TO_FREEZE
from cluster.shard.map.hashing import key_hash
from cluster.tools.status.halts import remedy_of, text_of
from tests.node.core.replicas.aborting_cluster import SHARD, A, Cluster, replica_of
from tests.node.core.replicas.halted_shards import context_of, order, rows_of
from tests.node.core.world import failure_of

NAMED = {"space": "tally", "key": "a"}


def frozen(world):
    return [each for node in world.holders(SHARD) for each in asyncio.run(faults.list_halted(context_of(node), {}))["frozen"]]


def parked_without_its_leader(*, splits=False):
    """Only the leader finishes a command, and crashes. Returns the cluster, the command's session and the new leader."""
    cluster = Cluster(registry=splits)
    world, old = cluster.world, cluster.leader
    cluster.needs = {old.name: 1}
    for node in cluster.followers:
        node.core.replica_set.aborts._ask = lambda *_: None
    session = cluster.park()
    if splits:
        world.tell_system("split", {"shard": SHARD, "at": key_hash(*A)})
        world.run_until(lambda: all([row["kind"] for row in rows_of(node)] == ["split"] for node in cluster.followers))
    old.crash(lose_unsynced=False)
    for node in cluster.followers:
        del node.core.replica_set.aborts._ask
    world.run_until(lambda: any(replica_of(node).leads for node in cluster.followers))
    (leader,) = [node for node in cluster.followers if replica_of(node).leads]
    assert "parked" not in [row["kind"] for row in rows_of(leader)], "a decision that is under way needs no operator"
    world.run(5_000)
    return cluster, session, leader


@pytest.mark.slow
def test_a_frozen_document_is_listed_once_through_restarts_and_splits_until_it_is_erased():
    cluster = Cluster(registry=True)
    world = cluster.world
    for _ in range(ABORTS_TO_FREEZE):
        assert not frozen(world)
        cluster.run_away()
    assert frozen(world) == [NAMED], "before its record is written"
    assert cluster.leader.core.replica_set.aborts.proposed == ABORTS_TO_FREEZE
    world.run(10_000)
    world.restart_all(lose_unsynced=False)
    cluster.add("b", 1)
    assert replica_of(world.leader("a")).cache.peek(*A) is None
    assert frozen(world) == [NAMED]
    world.tell_system("split", {"shard": SHARD, "at": key_hash(*A)})
    world.run_until(lambda: len(world.holders(ShardId(2))) == 3)
    world.run(5_000)
    assert frozen(world) == [NAMED]
    assert cluster.client().insist(Kind.ERASE, "a", "", {"reason": "test"}, **cluster.new_session()).failure is None
    assert not frozen(world), "although the index still has it"


def test_a_document_that_stays_parked_is_named_with_the_node_that_it_waits_for():
    cluster, _, leader = parked_without_its_leader()
    (row,) = [row for node in cluster.world.others(cluster.leader) for row in rows_of(node) if row["kind"] != "lagging"]
    assert (row["kind"], row["node_id"], row["document"]) == ("parked", leader.name, NAMED)
    shown = row | {"shard": SHARD, "document": str(A)}
    assert text_of(shown).startswith("tally/a is parked")
    assert cluster.leader.name in text_of(shown)
    assert f"moot shards isolate 1 {row['raft_index']} 0 --reason TEXT --unsafe" in remedy_of(shown)
    assert type(error_of(failure_of(cluster.world.client(leader.name).call(Kind.READ, "a")))) is Unavailable
    cluster.leader.boot()
    cluster.settle()
    assert not rows_of(leader)


@pytest.mark.parametrize("splits", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_a_parked_command_is_isolated_only_if_the_operator_accepts_the_loss(splits):
    cluster, session, leader = parked_without_its_leader(splits=splits)
    world = cluster.world
    (follower,) = world.others(cluster.leader, leader)
    (index,) = [row["raft_index"] for row in rows_of(leader) if row["kind"] == "parked"]
    with pytest.raises(Unavailable, match="does not lead"):
        order(follower, index, 0, unsafe=True)
    with pytest.raises(IsolationUnsafe, match="isolation would lose") as refused:
        order(leader, index, 0)
    assert refused.value.details["nodes"] == cluster.leader.name
    assert order(leader, index, 0, unsafe=True)["pending"]
    world.run(5_000)
    assert order(leader, index, 0, unsafe=True)["epoch"] > 1
    assert failure_of(world.client(leader.name).insist(Kind.SEND, "a", "halt", **session)).reason == "POISONED"
    assert (frozen(world), rows_of(follower)) == ([NAMED], [])
    cluster.leader.boot()
    world.run(10_000)
    assert len(set(world.records("a"))) == 1


def test_an_aborted_command_is_not_reported_as_isolated():
    cluster = Cluster()
    index = replica_of(cluster.leader).raft.last_index + 1
    cluster.run_away()
    with pytest.raises(NotHalted, match="already aborted"):
        order(cluster.leader, index, 0)
