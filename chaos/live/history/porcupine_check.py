"""Obtains Porcupine's verdict on an exported history, through the program in porcupine/."""

from __future__ import annotations

import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from chaos.checkers.linearizability import Verdict
from cluster.errors import shortened

TIMEOUT_S: Final = 180.0
"""Longer than the program's own timeout."""
VERDICTS: Final = {(0, "Ok"): Verdict.LINEARIZABLE, (1, "Illegal"): Verdict.NOT_LINEARIZABLE}
"""By exit code and output. Both must match, so that a crash or an unrelated program does not count as a verdict."""


@dataclass(frozen=True, slots=True)
class ExternalVerdict:
    """The verdict of an outside checker. `reason` explains why it is undecided."""

    verdict: Verdict
    reason: str = ""

    def __str__(self) -> str:
        return self.verdict.value + (f" ({self.reason})" if self.reason else "")


def ask_porcupine(program: str, export: Path) -> ExternalVerdict:
    """Run the program on an export."""
    try:
        done = subprocess.run([program, export], capture_output=True, text=True, errors="replace", timeout=TIMEOUT_S)
    except (OSError, subprocess.TimeoutExpired) as error:
        return ExternalVerdict(Verdict.UNDECIDED, str(error))
    if verdict := VERDICTS.get((done.returncode, done.stdout.strip())):
        return ExternalVerdict(verdict)
    output = shortened((done.stdout + done.stderr).strip(), 300)
    return ExternalVerdict(Verdict.UNDECIDED, f"{program} exited with {done.returncode}: {output or 'no output'}")
