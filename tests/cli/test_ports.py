"""Tests for port allocation for new local clusters."""

from __future__ import annotations

import tempfile
from pathlib import Path

import pytest

from cluster.local.ports import preferred

NEAR = 7400


def test_of_two_clusters_that_start_together_one_gets_the_preferred_ports(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    with preferred(NEAR) as first, preferred(NEAR) as second, preferred(NEAR + 100) as elsewhere:
        assert (first, second, elsewhere) == (NEAR, 0, NEAR + 100)
    with preferred(NEAR) as later:
        assert later == NEAR


def test_the_preferred_ports_need_no_folder_for_temporary_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    with preferred(NEAR) as near:
        assert near == NEAR


def test_a_machine_without_a_temporary_folder_has_the_preferred_ports(monkeypatch: pytest.MonkeyPatch) -> None:
    def none() -> str:
        raise FileNotFoundError("No usable temporary directory found")

    monkeypatch.setattr(tempfile, "gettempdir", none)
    with preferred(NEAR) as near:
        assert near == NEAR
