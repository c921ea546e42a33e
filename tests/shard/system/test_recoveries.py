"""Tests for the effects of a recovery on the cluster metadata, and for the retention of its record."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from cluster.errors import InvalidPayload, UnknownNode
from cluster.raft.lineage import TIMELINES_PROTOCOL_VERSION
from cluster.shard.map.map import Placement
from cluster.shard.map.recoveries import RECOVERIES_KEPT_MAX, recorded_system_replica
from cluster.shard.model.cluster_metadata import ClusterMetadata, IsolatedCommand
from cluster.shard.system.recoveries import VERSIONS_SKIPPED, Recover, Row, check, decide
from tests.shard.system.node_commands import begun


@pytest.mark.parametrize(("log_version", "oldest", "system_replica"), [(3, 5, 0), (4, 2, 2)])
def test_the_last_record_of_the_system_shard_is_kept_from_log_version_4(log_version, oldest, system_replica) -> None:
    metadata, shards = ClusterMetadata(protocol=log_version), [0, 0, *[1] * (RECOVERIES_KEPT_MAX + 2)]
    for number, shard in enumerate(shards, 1):
        metadata = decide(Recover("operator", "test", (), (Row(shard, "n1", number, 7, 7),)), metadata, now_ms=number)
    assert [each.at_ms for each in metadata.recoveries] == [oldest, *range(6, len(shards) + 1)]
    assert recorded_system_replica(metadata.recoveries) == system_replica


@pytest.mark.parametrize(("shard", "skipped"), [(0, VERSIONS_SKIPPED), (1, 1)])
def test_a_survivor_becomes_the_only_replica_in_a_map_that_is_newer_than_any_lost_one(shard, skipped) -> None:
    isolated = tuple(IsolatedCommand(at, index, 0, "", "") for at, index in ((shard, 7), (shard, 8), (3, 8)))
    before = replace(begun()[1].metadata, isolated=isolated)
    rows = (Row(shard, "n1", 50, 7, 6), Row(2, "n1", 0, 0, 0))
    after = decide(Recover("alice", "fire", ("n3", "n2", "n3"), rows), before, now_ms=9)

    assert (after.version, after.members_epoch, after.shard_map.version) == (1 + skipped,) * 3
    assert ([each.node for each in after.nodes if each.belongs], after.recoveries[0].lost) == (["n1"], ("n2", "n3"))
    assert (after.isolated, after.shard_map.next_replica, after.protocol) == (isolated[::2], 51, 0)

    shards = list(before.shard_map.shards)
    shards[shard] = replace(shards[shard], epoch=2, replicas=(Placement(50, "n1"),), configured=8)
    assert list(after.shard_map.shards) == shards


@pytest.mark.parametrize(("version", "next_shard", "expected"), [(1, 2, (2, 4)), (3, 9, (3, 9)), (40, 9, (40, 9))])
def test_a_recovery_overtakes_the_metadata_of_every_survivor(version, next_shard, expected) -> None:
    before = replace(begun()[1].metadata, next_shard=4)
    after = decide(Recover("alice", "fire", ("n2", "n9"), next_shard=next_shard, version=version), before, now_ms=9)

    assert (after.version, after.next_shard) == expected
    assert after.members_epoch == after.shard_map.version == after.version
    assert (after.protocol, after.recoveries[0].lost) == (TIMELINES_PROTOCOL_VERSION, ("n2", "n9"))
    assert after.shard_map.next_replica == before.shard_map.next_replica


@pytest.mark.parametrize(("lost", "version"), [(("n2", "n9"), 0), (("n9",), 5)])
def test_a_misspelled_node_is_refused(lost, version) -> None:
    with pytest.raises(UnknownNode):
        decide(Recover("alice", "fire", lost, version=version), begun()[1].metadata, now_ms=9)


def test_a_shard_is_not_recovered_from_a_lost_node() -> None:
    check(Recover("alice", "fire", ("n2",), (Row(1, "n1", 5, 7, 7),)))
    with pytest.raises(InvalidPayload):
        check(Recover("alice", "fire", ("n1",), (Row(1, "n1", 5, 7, 7),)))
