"""Tests that the indexes need no procedure when nodes change releases."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path

import pytest

from chaos.bench.search.seeding import SOURCE, SPACE
from chaos.live.processes import until
from cluster import health
from cluster.tools.local import launcher
from tests.upgrade.mixed_cluster import MixedCluster
from tests.upgrade.release import peer_releases
from tests.upgrade.searched_notes import MEMBER, SearchedNotes, is_indexed, word_of

pytestmark = pytest.mark.slow

SHARDS = 3
LOOKS = 30
"""The searches during each build. With their pauses, they outlast the time that a building leader takes to hand over."""


@pytest.mark.extended
@pytest.mark.parametrize("release", peer_releases(), indirect=True, ids=lambda release: release.version)
async def test_an_upgrade_that_waits_only_for_readiness_never_makes_a_builder_lead(tmp_path, release, code, monkeypatch):
    live = MixedCluster(tmp_path / "cluster", shards=SHARDS, settings={"placement_balance_after_ms": 0})
    live.code = code
    live.patch = monkeypatch
    async with live, live.client(principal=MEMBER) as client:
        await live.deploy_as(release.version, SPACE, SOURCE)
        notes = SearchedNotes(live, client, count=16)  # enough to leave notes in every shard
        await notes.create()
        await notes.change()

        with monkeypatch.context() as patch:
            shutil.copy(Path(__file__).with_name("held_builds.py"), tmp_path / "sitecustomize.py")
            patch.setenv("PYTHONPATH", str(tmp_path))
            for node in live.nodes:
                await upgrade(live, node, notes)

        await roll_back_and_erase(live, code, notes)
    assert not [line for node in live.nodes for line in live.errors(node)]


async def upgrade(live, node, notes):
    held = live.local.directory(node) / "HELD"
    held.touch()
    await replace_process(live, node, None)
    await until(lambda: builds_all_shards(live, node), f"{node.node_id} builds")

    for _ in range(LOOKS):
        assert not await is_ready(node)
        shards = (await live.ask(node, "ListShards")).shards
        assert node.node_id not in [each.leader for each in shards if each.shard_id]
        page = await notes.client.find(SPACE, "Pages.mine", {"text": "red"})
        assert len(page.rows) == list(notes.colors.values()).count("red")
        await asyncio.sleep(0.1)
    held.unlink()
    await until(lambda: is_ready(node), f"{node.node_id} is ready")


async def roll_back_and_erase(live, code, notes):
    for node in live.nodes:
        await replace_process(live, node, code)
        await until(lambda node=node: is_ready(node), f"{node.node_id} is ready")
    for node in live.nodes:  # that release is also ready while its build waits for code to compile
        await until(lambda node=node: serves_searches(live, node, notes), f"{node.node_id} has built its indexes")
    word = await notes.change()
    await asyncio.to_thread(live.local.stop_all)
    for node in live.nodes:
        store = live.local.data_path(node) / "store"
        assert is_indexed(store, word_of(0))
        assert not is_indexed(store, word)


async def serves_searches(live, node, notes):
    """Whether a node answers a search as the leader of all shards."""
    shards = [each.shard_id for each in (await live.ask(node, "ListShards")).shards if each.shard_id]
    for shard in shards:
        await live.transfer(shard, node.node_id)
    await notes.client.find(SPACE, "Pages.mine", {"text": "red"})
    return all(each.leader == node.node_id for each in (await live.ask(node, "ListShards")).shards if each.shard_id)


async def replace_process(live, node, code):
    assert await asyncio.to_thread(live.local.stop, node)
    live.code = code
    live.link(node)
    live.patch.setattr(launcher, "SUPPORTED", False)  # a copy of a process would not import `sitecustomize`
    live.local.start(node)


async def builds_all_shards(live, node):
    return len((await live.ask(node, "GetStatus")).index_builds) == SHARDS


async def is_ready(node):
    return not await asyncio.to_thread(health.check, node.address)
