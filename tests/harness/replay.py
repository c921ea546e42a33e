"""The shell command that replays one test with one seed. `make fuzz` prints it."""

from __future__ import annotations

import shlex
from dataclasses import dataclass

from tests.seeds import FUZZ_SEED

PYTEST = ".venv/bin/pytest"


def seed_variables(seed: int) -> dict[str, str]:
    """The environment variables that give a run of pytest this seed."""
    return {FUZZ_SEED: str(seed), "PYTHONHASHSEED": str(seed)}


@dataclass(frozen=True)
class Replay:
    """A reproducible test run: the test's node ID and the seed."""

    seed: int
    test: str

    def __str__(self) -> str:
        variables = [f"{name}={value}" for name, value in seed_variables(self.seed).items()]
        return shlex.join([*variables, PYTEST, self.test])
