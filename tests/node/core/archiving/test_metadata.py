"""Tests that `moot status` reports an archive as complete only when it has the cluster metadata that a restore needs."""

import pytest

from cluster.ids import SYSTEM_SHARD
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.restore import plan_restore
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MAX
from cluster.shard.archive.names import BASES, LOGS
from tests.node.core.archiving.identity.archive_checks import findings, until_complete, used
from tests.node.core.archiving.store import SMALL, Store, shard_of
from tests.node.core.tally import BUNDLE
from tests.node.core.world import World


def planned(store):
    return plan_restore(Archive(store, store.world.cluster_id.hex()))


def hold_back_system_log(world, monkeypatch):
    """The leader of the system shard ships the other shards, but no further entry of that one."""
    logs = world.leader_of(SYSTEM_SHARD).core.archiver._logs
    entries = logs._entries
    monkeypatch.setattr(logs, "_entries", lambda replica, begun: [] if replica.id == SYSTEM_SHARD else entries(replica, begun))


def test_an_archive_without_the_first_shard_map_is_incomplete():
    world = World(core=CoreConfig(archive=ArchiveConfig(every_ms=100)), compaction=SMALL)
    store = Store(world)
    world.run_until(world.settled)
    store.run(500)
    assert store.names(BASES)
    assert store.names(LOGS)
    assert findings(world)
    world.start()
    until_complete(store)


@pytest.mark.slow
def test_an_archive_without_a_deployment_is_incomplete(monkeypatch):
    world, store = used()
    with monkeypatch.context() as patch:
        hold_back_system_log(world, patch)
        world.client().deploy("other", BUNDLE + b" ")
        store.run(500)
        assert findings(world)
    world.tell_system("require", {"protocol": PROTOCOL_VERSION_MAX})
    until_complete(store)
    assert len(planned(store).metadata.spaces) == 2


@pytest.mark.slow
def test_an_archive_without_a_split_is_incomplete(monkeypatch):
    world, store = used()
    start, end = world.leader("a").core.replicas[shard_of(world)].cache.interval
    with monkeypatch.context() as patch:
        hold_back_system_log(world, patch)
        world.tell_system("split", {"shard": shard_of(world), "at": (start + end) // 2})
        world.run_until(lambda: all(len(node.core.routing.map.shards) == 4 for node in world.others()))
        store.run(1_000)
        assert findings(world)
    world.tell_system("require", {"protocol": PROTOCOL_VERSION_MAX})
    until_complete(store)
    assert len(planned(store).metadata.shard_map.shards) == 4


@pytest.mark.usefixtures("unfinished_upgrade")
def test_other_metadata_changes_do_not_make_the_archive_incomplete():
    world, _ = used()
    world.tell_system("require", {"protocol": PROTOCOL_VERSION_MAX})
    assert world.leader_of(SYSTEM_SHARD).core.archiver.lag_ms(world.now_ms + 1)
    assert not findings(world)
