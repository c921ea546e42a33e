"""Tests for port allocation for new local clusters."""

from __future__ import annotations

import tempfile
from pathlib import Path

import pytest

from cluster.tools.local.local_cluster import LocalCluster
from cluster.tools.local.ports import reserve_preferred

NEAR = 7400


def test_of_two_clusters_that_start_together_one_gets_the_preferred_ports(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    with reserve_preferred(NEAR) as first, reserve_preferred(NEAR) as second, reserve_preferred(NEAR + 100) as elsewhere:
        assert (first, second, elsewhere) == (NEAR, 0, NEAR + 100)
    with reserve_preferred(NEAR) as later:
        assert later == NEAR


def test_the_preferred_ports_need_no_folder_for_temporary_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    with reserve_preferred(NEAR) as near:
        assert near == NEAR


def test_a_machine_without_a_temporary_folder_has_the_preferred_ports(monkeypatch: pytest.MonkeyPatch) -> None:
    def none() -> str:
        raise FileNotFoundError("No usable temporary directory found")

    monkeypatch.setattr(tempfile, "gettempdir", none)
    with reserve_preferred(NEAR) as near:
        assert near == NEAR


def test_the_ports_of_routers_follow_those_of_the_nodes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.tools.local.ports.is_free", lambda *_: True)
    local = LocalCluster.create(tmp_path / "cluster", 3, near=7400)
    local.scale_routers(2)
    assert [router.client_port for router in local.routers] == [7430, 7440]
    local.forget(local.nodes[-1])
    local.scale_routers(3)
    assert local.routers[2].client_port != 7440, "a stopped router keeps its ports"
