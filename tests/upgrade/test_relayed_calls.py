"""Tests for relaying admin calls and writes in both directions between a node of an earlier release and a current one."""

from __future__ import annotations

import platform
from pathlib import Path

import pytest

import cluster
from chaos.live.processes import WITHIN_S, until
from cluster.examples import counter
from cluster.tools.rpc.calls import ask_documents, ask_one
from cluster.tools.status.status import overview_data
from tests.upgrade.mixed_cluster import MixedCluster, same_record
from tests.upgrade.release import Release, peer_releases

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("release", peer_releases(), indirect=True, ids=lambda release: release.version)
async def test_calls_are_relayed_between_releases(
    tmp_path: Path, release: Release, code: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    live = MixedCluster(tmp_path / "cluster", shards=1)
    live.code, live.patch = code, monkeypatch
    old, new, other = live.nodes
    python = platform.python_version()
    async with live:  # a cluster that the current release creates would reject the old node
        for node in (new, other):
            await live.stop(node)
            live.code = None
            live.link(node)
            live.local.start(node)
            await live.healthy()

        for gateway, target in ((old, new), (new, old), (new, other)):
            status = await ask_one(live.place(gateway).passed_on(target.node_id), "GetStatus")
            assert (status.node_id, status.python_version) == (target.node_id, python)

        # The old node could not apply a command in a gateway's session.
        await live.deploy_as(release.version, "counter", Path(counter.__file__))
        document = {"space": "counter", "key": "a"}
        await ask_documents(live.place(new), "Create", timeout_s=WITHIN_S, document=document)
        for gateway in live.nodes:
            await ask_documents(
                live.place(gateway), "Send", timeout_s=WITHIN_S, document=document, channel="add", payload=b'{"amount":1}'
            )
        await until(lambda: same_record(live, "counter", "a"), "the replicas are equal")

        rows = (await overview_data([live.place(node) for node in live.nodes]))["nodes"]
        current = (cluster.__version__, python)
        assert [(row["version"], row["python_version"]) for row in rows] == [(release.version, python), current, current]
    assert [error for node in live.nodes for error in live.errors(node)] == []
