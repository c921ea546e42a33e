"""Tests for upgrading a cluster that runs the previous release, but has never finished its upgrade to that release."""

from __future__ import annotations

import asyncio
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from chaos.live.load import LEDGER, Load
from chaos.live.processes import until
from cluster.ids import SYSTEM_KEY, SYSTEM_SPACE
from cluster.node.membership.bootstrap import _stored_metadata
from cluster.node.membership.data_directory import STORE
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MIN
from cluster.shard.storage.rocks import RocksEngine
from tests.upgrade.mixed_cluster import MixedCluster, none_halted, same_record
from tests.upgrade.release import earlier_releases, peer_releases, unpacked

pytestmark = [pytest.mark.slow, pytest.mark.extended]

KEY = "first"
FIRST, *_, TOO_OLD, _ = earlier_releases()


@pytest.fixture
def previous(request):
    """The folder with the code of the previous release."""
    (release,) = peer_releases()
    return unpacked(release, Path(request.config.cache.mkdir("releases")))


@pytest.fixture
async def live(tmp_path, release, code, monkeypatch):
    """Three nodes of the release, with a space that it has deployed."""
    found = MixedCluster(tmp_path / "cluster", shards=2)
    found.code, found.patch = code, monkeypatch
    async with found:
        await found.deploy_as(release.version, "ledger", LEDGER, pinned=False)
        yield found


async def replace_process(live, node, code):
    await asyncio.to_thread(live.local.stop, node)
    live.code = code
    live.link(node)
    live.local.start(node)


async def check_replicas(live):
    await until(partial(same_record, live, "ledger", KEY), "equal replicas")
    await until(partial(none_halted, live), "every replica takes part")
    for node in live.nodes:
        assert not (await live.ask(node, "ListDivergences")).divergences


async def stop_and_read_metadata(live):
    await asyncio.to_thread(live.local.stop_all)
    found = []
    for node in live.nodes:
        with closing(RocksEngine.open(live.local.data_path(node) / STORE)) as engine:
            found.append(_stored_metadata(engine))
    return found


@pytest.mark.parametrize("release", [FIRST, TOO_OLD], indirect=True, ids=lambda release: release.version)
async def test_one_upgraded_node_makes_the_cluster_require_the_previous_release_which_can_still_return(live, previous):
    await live.kill_all()
    live.code = previous
    live.start_all()
    await live.healthy()
    assert all(each.protocol < PROTOCOL_VERSION_MIN for each in await stop_and_read_metadata(live))

    live.start_all()
    await live.healthy()
    async with Load(live, [KEY], clients=2, in_flight=1) as load:
        await live.restart_each(live.nodes[-1:], None, load)
        await live.restart_each(live.nodes[-1:], previous, load)
        await load.settle()
        assert await load.verify() > 0
    await check_replicas(live)
    assert [each.protocol for each in await stop_and_read_metadata(live)] == [PROTOCOL_VERSION_MIN] * 3
    assert [error for node in live.nodes for error in live.errors(node)] == []


@pytest.mark.parametrize("release", [TOO_OLD], indirect=True, ids=lambda release: release.version)
async def test_a_node_that_only_the_previous_release_admits_does_not_diverge(live, previous):
    """It would reject the requirement as invalid, while the other replicas of the system document apply it."""
    new, between, old = live.nodes
    async with live.client() as client:
        await client.create("ledger", KEY)
    await replace_process(live, between, previous)
    await live.healthy()
    await live.transfer(0, between.node_id)

    async def has_logged_the_remedy():
        return "stop all nodes" in live.local.log_path(new).read_text()

    await replace_process(live, new, None)
    await until(has_logged_the_remedy, "the upgraded node names the remedy")
    async with live.client(between) as client:
        await client.send("ledger", KEY, "append", {"number": 1})

    for node in (between, old):
        await replace_process(live, node, None)
    await live.healthy()
    await check_replicas(live)
    await until(partial(same_record, live, SYSTEM_SPACE, SYSTEM_KEY), "equal replicas of the system document")
