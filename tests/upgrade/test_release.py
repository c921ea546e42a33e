"""Tests that the packed releases and their samples were neither edited nor recorded again with later code."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.upgrade.record import SAMPLES
from tests.upgrade.release import ROOT, TOOLS, Release, files, packed, released, released_tools

pytestmark = pytest.mark.slow


@pytest.mark.extended
@pytest.mark.parametrize("release", packed()[::-1], indirect=True, ids=lambda release: release.version)
def test_a_packed_release_is_its_commit(release: Release) -> None:
    try:
        original = released(release.commit)
    except (OSError, subprocess.CalledProcessError):
        pytest.skip(f"this checkout does not have commit {release.commit}")
    assert files(release.archive.read_bytes()) == files(original)
    if (tools := TOOLS / release.archive.name).exists():
        assert files(tools.read_bytes()) == files(released_tools(release.commit))


@pytest.mark.extended
@pytest.mark.parametrize("release", packed()[::-1], indirect=True, ids=lambda release: release.version)
def test_the_samples_are_what_the_release_records(tmp_path: Path, release: Release, code: Path) -> None:
    recorded = tmp_path / "recorded"
    command = [sys.executable, "-m", "tests.upgrade.record", str(recorded)]
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    subprocess.run(command, cwd=code, env=environment, check=True, timeout=60)
    samples = SAMPLES / release.version
    names = sorted(path.name for path in samples.iterdir())
    assert sorted(path.name for path in recorded.iterdir()) == names
    assert [name for name in names if (recorded / name).read_bytes() != (samples / name).read_bytes()] == []
