"""Tests that the progress of a background upgrade covers all shards, or says that it does not."""

import asyncio

import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.foundation.session.operations import Kind
from cluster.ids import ShardId
from cluster.node.admin.spaces.upgrades import background_upgrades
from cluster.shard.reads import outdated
from cluster.tools.rpc.progress import unfinished_upgrades
from cluster.v1.admin_pb2 import GetStatusResponse
from tests.node.core.alarm_cluster import AnyLoader
from tests.node.core.world import tallies
from tests.shard.reads.authored import COUNTER
from tests.shard.reads.leader import DOUBLED

pytestmark = pytest.mark.slow

SPACE = "counters"
LARGE, SMALL = ShardId(1), ShardId(2)


def upgrading(monkeypatch):
    """Three shards, of which one has 30 documents that it upgrades slowly, one has upgraded its only one, and one is empty."""
    monkeypatch.setattr(outdated, "UPGRADED_AT_ONCE", 1)
    world, client = tallies(shards=3, loader=lambda node: AnyLoader())
    client.deploy(SPACE, from_source(COUNTER).encode())
    for shard, count in (LARGE, 30), (SMALL, 1):
        for key in [key for key in map(str, range(200)) if world.shard_of(key, SPACE) == shard][:count]:
            client.result(Kind.CREATE, key, space=SPACE)
    client.deploy(SPACE, from_source(DOUBLED).encode())
    assert not is_complete(client)
    world.run(3_000)
    return world, client


def is_complete(client):
    return client.result(Kind.QUERY, "", "Lines", b"", space=SPACE)["complete"]


def statuses(world):
    return [
        GetStatusResponse(shards_total=len(node.core.routing.map.shards), upgrades=asyncio.run(background_upgrades(node.core)))
        for node in world.others()
    ]


def change_leader(world, shard):
    leader = world.leader_of(shard)
    successor = world.others(leader)[0]
    leader.core.replica_set.changes.transfer(shard, successor.name, world.now_ms)
    world.run_until(lambda: successor.core.replicas[shard].serves)


def test_a_total_is_reported_only_while_it_covers_all_shards(monkeypatch):
    world, client = upgrading(monkeypatch)
    (row,) = unfinished_upgrades(statuses(world))
    assert row["progress"]["total"] == 31
    assert unfinished_upgrades(2 * statuses(world)) == [row], "a shard counts once, even if two leaders report it"

    change_leader(world, SMALL)
    (row,) = unfinished_upgrades(statuses(world))
    assert row["progress"] is None
    assert 0 < row["outdated"] < 30

    assert not is_complete(client)
    (row,) = unfinished_upgrades(statuses(world))
    assert row["progress"]["total"] == 31
    assert row["progress"]["done"] == 31 - row["outdated"]


def test_a_query_is_incomplete_although_no_leader_tracks_the_outdated_documents(monkeypatch):
    world, client = upgrading(monkeypatch)
    change_leader(world, LARGE)
    assert LARGE not in [each.shard_id for status in statuses(world) for each in status.upgrades]
    assert not is_complete(client)
