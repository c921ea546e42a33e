"""Tests for the file that `moot support bundle` writes."""

from __future__ import annotations

import errno
import zipfile
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from cluster.cli.status import support
from tests.cli.terminal import called


def test_a_full_disk_leaves_no_partial_bundle_and_keeps_the_earlier_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(support, "support_files", AsyncMock(return_value={"about.txt": "Made by moot"}))
    monkeypatch.setattr(zipfile.ZipFile, "writestr", Mock(side_effect=OSError(errno.ENOSPC, "No space left on device")))
    (tmp_path / "earlier.zip").touch()
    for name, told in {"new.zip": "No space left", "earlier.zip": "exists"}.items():
        assert told in called("support", "bundle", name, "--address", "127.0.0.1:1", cwd=tmp_path).err
    assert [each.name for each in tmp_path.iterdir()] == ["earlier.zip"]
