"""Tests for the rules that hold only because a node core's components are connected when it is opened."""

import math

import msgspec
from msgspec.structs import replace

from cluster.foundation.session.operations import Kind
from cluster.node.core import assembly
from cluster.node.core.peers.lanes import Lane
from cluster.shard.indexes.indexer import Indexer
from cluster.shard.map.recoveries import IDS_SKIPPED
from cluster.shard.messages.files import FilesReply
from cluster.shard.system.program import SYSTEM_CODE
from tests.node.core.lone_node import LoneNode
from tests.node.core.world import tallies

ALONE = {"nodes": 1, "shards": 1, "replication_factor": 1}


def test_no_shard_is_split_while_a_recovery_of_the_system_shard_is_unrecorded(monkeypatch):
    _, client = tallies(**ALONE)
    with monkeypatch.context() as patch:
        patch.setattr(assembly, "highest_of", lambda configuration: IDS_SKIPPED)
        assert "during a recovery" in client.decide("split", shard=1, at=100).failure.message
    assert client.decide("split", shard=1, at=100).failure is None


def test_a_deployment_forgets_what_the_earlier_code_cost():
    _, client = tallies("a", **ALONE)
    client.result(Kind.SEND, "a", "add")
    handlers = client.node.core.context.scheduler.handlers
    assert "tally" in {space for space, _, _ in handlers}
    client.deploy("tally", b"tally 2")
    assert "tally" not in {space for space, _, _ in handlers}


def test_a_replica_is_opened_as_it_was_recorded_whatever_the_map_says():
    node = LoneNode("n1")
    registry = node.core.replica_set.registry
    first = replace(registry.records[0].first, highest=9)
    registry.save(replace(registry.records[0], first=first))
    node.engine.write(node.core.flush(node.now_ms).batch)

    reopened = LoneNode("n1", shards=3, engine=node.engine)
    assert reopened.core.replicas[1].shard == node.core.replicas[1].shard != reopened.core.routing.map.shard(1)
    assert reopened.core.replicas[0].raft.configuration == first


def test_leadership_leaves_a_replica_that_builds_an_index_and_does_not_return(monkeypatch):
    world, _ = tallies("a", shards=1)
    builder = world.leader("a")
    successor, third = world.others(builder)
    replica = builder.core.replicas[1]
    own = replica.cache.indexer
    monkeypatch.setattr(Indexer, "building", property(lambda indexer: ("tally",) * (indexer is own)))
    monkeypatch.setattr(Indexer, "is_build_long", property(lambda indexer: indexer is own))

    builder.core.replica_set.placement.look_at(replica, world.now_ms)
    builder.turn()
    world.run(5)
    assert successor.core.replica_set.changes.builds.builders(1, world.now_ms) == {builder.name}

    for node in (successor, third):
        builder.receive(node.name, Lane.RAFT, FilesReply(1, replica.applied))
    world.run(20)
    leader = world.leader("a")
    assert leader is not builder

    leader.core.replica_set.changes.transfer(1, builder.name, world.now_ms, is_urgent=True)
    world.run(20)
    assert world.leader("a") is leader


def test_a_node_without_a_replica_of_the_system_shard_can_validate_a_split():
    system = LoneNode().core.programs.get(SYSTEM_CODE)
    assert msgspec.json.decode(system.check("split", b'{"shard":1,"at":100}'))["at"] == 100


def test_a_planned_split_is_adopted_from_new_metadata_and_again_after_a_restart():
    _, client = tallies(**ALONE)
    assert client.decide("split", shard=1, at=100).failure is None
    planned = client.node.core.metadata.current.shard_map
    assert planned.splits

    node = LoneNode("n1", nodes=1, shards=1)
    assert node.core.replica_set.splits.deadline_ms == math.inf
    node.revise(shard_map=planned)
    node.engine.write(node.core.flush(node.now_ms).batch)
    restarted = LoneNode("n1", nodes=1, shards=1, engine=node.engine)
    assert [each.core.replica_set.splits.deadline_ms for each in (node, restarted)] == [0, 0]
