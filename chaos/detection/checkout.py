"""Temporary copies of the source, and the worker processes that run in them."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import CancelledError
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from chaos.detection.undo import CannotMeasure, Undo

COPIED = ("chaos", "cluster", "deploy", "docs", "proto", "tests")
PROOF = "proof"
"""The search that runs only the regression test of a patch."""
POLL_S = 0.1
OUTPUT_CHARACTERS_MAX = 1_000


@dataclass(frozen=True, slots=True)
class Run:
    """The outcome of one worker process.

    passed: None if its time ran out.
    cases: those that it started, in order.
    last_s: the time that it spent in the last one.
    """

    passed: bool | None
    cases: tuple[str, ...]
    seconds: float
    last_s: float
    output: str


@dataclass(frozen=True, slots=True)
class Checkout:
    """A source tree. stopping: when set, the workers of this tree and of its copies are killed."""

    root: Path
    stopping: threading.Event

    def git(self, *arguments: str | Path) -> str:
        """Raises CannotMeasure."""
        # Inside another repository, `git apply` would silently skip the paths of a copy.
        environment = os.environ | {"GIT_CEILING_DIRECTORIES": str(self.root.parent)}
        done = subprocess.run(["git", *arguments], cwd=self.root, env=environment, capture_output=True, text=True, check=False)
        if done.returncode:
            raise CannotMeasure(f"git {' '.join(map(str, arguments))} failed: {done.stderr.strip()}")
        return done.stdout.strip()

    @contextmanager
    def copy(self, undo: Undo | None = None) -> Iterator[Checkout]:
        """A temporary copy, with a fix undone if one is given. Raises CannotMeasure."""
        with tempfile.TemporaryDirectory(prefix="moot-detection-") as directory:
            copy = Checkout(Path(directory), self.stopping)
            for name in COPIED:
                shutil.copytree(self.root / name, copy.root / name, symlinks=True)
            shutil.copy(self.root / "pyproject.toml", copy.root)
            if undo is not None:
                copy.git("apply", undo.path)
            yield copy

    def run(self, undo: Undo, search: str, seconds: float, *, case: str = "", skipped: Sequence[str] = ()) -> Run:
        """Run a search, or one of its cases. Raises CannotMeasure if the worker fails outside a case, and CancelledError."""
        paths = os.pathsep.join(map(str, (self.root, self.root / "deploy" / "checkout")))
        environment = os.environ | {"PYTHONPATH": paths, "PYTHONHASHSEED": "0"}
        with tempfile.TemporaryDirectory(prefix="moot-detection-") as directory:
            journal, log = Path(directory, "journal"), Path(directory, "log")
            journal.write_text("".join(f"{each}\n" for each in skipped))
            command = [sys.executable, "-m", "chaos.detection.worker", str(undo.path), str(journal), search, case]
            began = time.monotonic()
            with log.open("w") as file:
                process = subprocess.Popen(
                    command, cwd=self.root, env=environment, stdout=file, stderr=file, start_new_session=True
                )
            passed = self._wait(process, began + seconds)
            cases = tuple(journal.read_text().splitlines()[len(skipped) :])
            output = log.read_text(errors="replace")[-OUTPUT_CHARACTERS_MAX:].strip()
            if passed is False and not cases:
                raise CannotMeasure(f"the {search} run of {undo.path.name} did not start:\n{output}")
            return Run(passed, cases, time.monotonic() - began, time.time() - journal.stat().st_mtime, output)

    def _wait(self, process: subprocess.Popen[bytes], deadline: float) -> bool | None:
        try:
            while (code := process.poll()) is None and time.monotonic() < deadline:
                if self.stopping.wait(POLL_S):
                    raise CancelledError
            return None if code is None else code == 0
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
