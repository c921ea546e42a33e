"""Tests for relaying admin calls in both directions between a node of an earlier release and a current one."""

from __future__ import annotations

import platform
from pathlib import Path

import pytest

import cluster
from cluster.tools.rpc.calls import ask_one
from cluster.tools.status.status import overview_data
from tests.seeds import share
from tests.upgrade.mixed_cluster import MixedCluster
from tests.upgrade.release import Release, packed

pytestmark = pytest.mark.slow

WITHOUT_PYTHON_VERSION = [release for release in packed() if release.version in ("0.2.0", "0.3.0")]
"""The releases that relay calls, and whose gateways would reject `GetStatusResponse.python_version`."""


@pytest.mark.parametrize("release", share(WITHOUT_PYTHON_VERSION[::-1], 1), indirect=True, ids=lambda release: release.version)
async def test_the_python_version_is_reported_only_between_nodes_that_know_it(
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

        for gateway, target, expected in ((old, new, ""), (new, old, ""), (new, other, python)):
            status = await ask_one(live.place(gateway).passed_on(target.node_id), "GetStatus")
            assert (status.node_id, status.python_version) == (target.node_id, expected)

        rows = (await overview_data([live.place(node) for node in live.nodes]))["nodes"]
        current = (cluster.__version__, python)
        assert [(row["version"], row["python_version"]) for row in rows] == [(release.version, None), current, current]
    assert [error for node in live.nodes for error in live.errors(node)] == []
