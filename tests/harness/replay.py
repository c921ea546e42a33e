"""The shell command that replays one test with one seed. `make fuzz` prints it, and `tests/pinned_seeds.txt` stores it."""

from __future__ import annotations

import shlex
from dataclasses import dataclass
from pathlib import Path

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

    @classmethod
    def parse(cls, command: str) -> Replay:
        """The inverse of `str`. Raises ValueError for any other command."""
        words = shlex.split(command, comments=True)
        replay = cls(int(words[0].removeprefix(f"{FUZZ_SEED}=")), words[-1])
        if words != shlex.split(str(replay)):
            raise ValueError(f"not a command that `make fuzz` prints: {command}")
        return replay


def read_pinned(path: Path) -> list[Replay]:
    """The commands in a file, one on each line. `#` starts a comment."""
    return [Replay.parse(line) for line in path.read_text().splitlines() if shlex.split(line, comments=True)]
