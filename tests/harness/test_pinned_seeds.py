"""Regression tests that replay `tests/pinned_seeds.txt`.

Each runs in its own pytest process, because a process has only one seed.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.replay import Replay, read_pinned, seed_variables

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]

# An empty parameter list would be reported as a skipped test.
if PINNED := read_pinned(ROOT / "tests" / "pinned_seeds.txt"):

    @pytest.mark.parametrize("replay", PINNED, ids=lambda replay: str(replay.seed))
    def test_a_pinned_seed_passes(replay: Replay) -> None:
        inherited = {name: value for name, value in os.environ.items() if "XDIST" not in name}
        command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", replay.test]
        done = subprocess.run(command, cwd=ROOT, env=inherited | seed_variables(replay.seed), capture_output=True, text=True)
        assert done.returncode == 0, f"{replay}\n{done.stdout}{done.stderr}"
