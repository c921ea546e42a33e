"""Tests an upgrade and routine operations on a secure cluster in three regions that has grown, and is in constant use.

To print the longest waits at full size: GROWN_NOTES=5000 .venv/bin/pytest -s tests/upgrade/test_grown_cluster.py
"""

from __future__ import annotations

import asyncio
import os
import time

import pytest

import cluster
from chaos.bench.pauses.operations import WORKER
from chaos.bench.pauses.workloads import PATIENT
from chaos.live.load import Load
from tests.upgrade.grown_cluster import ANALYST, NOTES, GrownData
from tests.upgrade.operated_cluster import KEY, OPERATOR, operated_cluster
from tests.upgrade.regional_cluster import RegionalCluster
from tests.upgrade.release import peer_releases
from tests.upgrade.searched_notes import is_indexed, word_of

pytestmark = [pytest.mark.slow, pytest.mark.extended, pytest.mark.timeout(7_200)]

EARLIER = peer_releases()[-1].version
NOTE_COUNT = int(os.environ.get("GROWN_NOTES", "200"))


async def test_a_grown_cluster_loses_nothing_and_forgets_erased_words(tmp_path, monkeypatch):
    archive = tmp_path / "archive"
    archive.mkdir()
    users = OPERATOR, WORKER, ANALYST
    async with operated_cluster(EARLIER, tmp_path, monkeypatch, *users, kind=RegionalCluster, archive=str(archive)) as live:
        live.timeout_s += NOTE_COUNT / 20
        async with live.client(*live.local.routers, settings=PATIENT) as client:
            data = GrownData(live, client, tmp_path, NOTE_COUNT)
            await data.create()
            async with Load(live, [KEY], clients=1, in_flight=1) as load, data.in_use():
                await upgrade_erase_and_upgrade_again(live, load, data)
                await operate(live, load, data)
                await load.watches_advance()
                await load.settle()
                assert await load.verify() > 0
            await data.verify()
        await live.check(cluster.__version__)
        live.check_links()

        holders = await live.holders(NOTES, "0")
        await asyncio.to_thread(live.local.stop_all)
        for node in live.nodes:
            store = live.local.data_path(node) / "store"
            assert node not in holders or is_indexed(store, word_of(0))
            assert not [number for number in data.erased if is_indexed(store, word_of(number))]


async def upgrade_erase_and_upgrade_again(live, load, data):
    async with data.step(f"idle on {EARLIER}"):
        await load.flows()
    async with data.step("upgrade"):
        await switch_all(live, load)
    async with data.step("erasure"):
        word = await data.erase_note()
        assert await data.search(word) == []
    async with data.step("rollback"):
        await switch_all(live, load)
        await live.check(EARLIER)
        assert await data.search(word) == []
    async with data.step(f"erasure on {EARLIER}"):
        assert await data.search(await data.erase_note()) == []
    async with data.step("second upgrade"):
        await switch_all(live, load)
        await live.moot("node", "finish-upgrade")


async def operate(live, load, data):
    async with data.step("page edit"):
        await data.deploy_page("<h1>All notes</h1>")
    async with data.step("split"):
        await live.moot("shards", "split", "1")
        await live.wait_healthy()
    await lose_region(live, load, data)
    async with data.step("killed leader"):
        leader = await live.leader_of(NOTES, "0")
        await live.kill(leader)
    async with data.step("replacement"):
        live.timeout_s += time.monotonic() - data.in_use_since_s  # the new node runs every slow call of the log again
        await live.add()
        await live.moot("node", "decommission", leader.node_id)
        live.local.forget(leader)
        await live.write_context()
        await live.wait_healthy()


async def lose_region(live, load, data):
    """Kill the two nodes and the router of the first region while they lead every shard, and bring them back."""
    lost = live.servers_in(0)
    assert [server.node_id for server in lost] == ["n1", "n4", "r1"]
    async with data.step("leader transfers"):
        await live.lead_from(0)
    async with data.step("lost region"):
        await asyncio.gather(*map(live.kill, lost))
        await load.flows()
        await load.watches_advance()
    async with data.step("returned region"):
        for server in lost:
            await live.start(server)
        await live.wait_healthy()


async def switch_all(live, load):
    await live.switch_plainly(load, *(server.node_id for server in live.local.servers))
    await live.wait_healthy()
