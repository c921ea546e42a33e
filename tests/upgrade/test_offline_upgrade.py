"""Tests for upgrading from a release that is too old for a rolling upgrade, by stopping all nodes."""

from __future__ import annotations

from pathlib import Path

import pytest

import cluster
from chaos.live.load import LEDGER
from chaos.live.processes import until
from cluster.documents.deploy.restamping import RESTAMP_FROM
from tests.upgrade.mixed_cluster import MixedCluster, none_halted, same_record
from tests.upgrade.record import samples_of
from tests.upgrade.release import Release, earlier_releases, peer_releases

pytestmark = pytest.mark.slow

OLDER = [release for release in earlier_releases() if release not in peer_releases()]


@pytest.mark.extended
@pytest.mark.parametrize("release", OLDER, indirect=True, ids=lambda release: release.version)
async def test_a_cluster_restarts_with_its_data_and_rejects_a_node_until_it_is_upgraded(
    tmp_path: Path, release: Release, code: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    live = MixedCluster(tmp_path / "cluster", shards=1)
    live.code, live.patch = code, monkeypatch
    *upgraded, forgotten = live.nodes

    async def append(number: int, upgrades: int = 0) -> None:
        async with live.client(*upgraded) as client:
            answer = await client.send("ledger", "first", "append", {"number": number})
        assert answer.position.index == 1 + number + upgrades

    async def is_rejected() -> bool:
        return (
            f"stop all nodes, and restart them with release {cluster.__version__}" in live.local.log_path(forgotten).read_text()
        )

    async with live:
        await live.deploy_as(release.version, "ledger", LEDGER, pinned=False)
        async with live.client() as client:
            await client.create("ledger", "first")
        await append(1)
        await live.kill_all()

        live.code = None
        for node in upgraded:
            live.link(node)
            live.local.start(node)
        await until(lambda: live.inspect(upgraded[0], "ledger", "first"), "an upgraded node has the document")
        await append(2)

        live.code = code
        live.link(forgotten)
        live.local.start(forgotten)
        await until(is_rejected, "the older node logs the remedy")
        await live.kill(forgotten)

        live.code = None
        live.link(forgotten)
        live.local.start(forgotten)
        await live.healthy()
        if samples_of(release.version)["versions"]["bundle"] < RESTAMP_FROM:
            await until(lambda: live.ask(forgotten, "FinishUpgrade", only_nodes=True), "the new release is required")
            await live.deploy("ledger", LEDGER)
        await until(lambda: live.ask(forgotten, "FinishUpgrade"), "the upgrade is finished")
        await append(3, upgrades=1)
        await until(lambda: same_record(live, "ledger", "first"), "equal replicas")
        assert await none_halted(live)
    assert [error for node in upgraded for error in live.errors(node)] == []
