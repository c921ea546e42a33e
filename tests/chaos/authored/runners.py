"""Runs authors' chaos tests in simulated clusters, in this process or with `moot chaos sim`."""

import subprocess
import sys
from pathlib import Path

from chaos.authored.report import Failure
from chaos.sim.authored_seeds import run_seed
from cluster.chaos import Chaos
from cluster.chaos.declaration import read_declaration
from tests.cli.terminal import environment

HERE = Path(__file__).parent
SEEDS_MAX = 20
"""A planted bug is found within so many seeds."""


def found(test: type[Chaos]) -> Failure:
    """The first failure of a test with a planted bug."""
    declaration = read_declaration(test)
    failures = (run_seed(declaration, seed) for seed in range(1, SEEDS_MAX + 1))
    failure = next(filter(None, failures), None)
    assert failure is not None, f"{SEEDS_MAX} seeds do not show the bug"
    return failure


def moot(*arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "cluster", "chaos", "sim", *arguments]
    given = environment(**variables)
    return subprocess.run(command, cwd=HERE, env=given, capture_output=True, text=True, timeout=100, check=False)
