"""Tests that `moot bench --folder` accepts a relative path, although each node has its own working directory."""

from __future__ import annotations

from pathlib import Path

from cluster.foundation.command_errors import Exit
from tests.cli.terminal import called


def test_the_folder_may_be_a_relative_path(tmp_path: Path) -> None:
    (tmp_path / "disk").mkdir()
    shown = called("bench", "recover", "--messages", "5", "--nodes", "1", "--folder", "disk", cwd=tmp_path)
    assert shown.code == Exit.DONE, shown.err
    assert list((tmp_path / "disk").iterdir()) == []
