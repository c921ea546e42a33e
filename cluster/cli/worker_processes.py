"""The processes of `moot worker`: starts them, begins again when a file changes, and replaces one that was killed.

They are copies of this process, which has imported what all of them need, but nothing of the project.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from cluster.documents.deploy.project_files import saved_files

LOOK_S: Final = 0.4
AGAIN_S: Final = 1.0
"""Pause before a process that was killed is replaced."""


class Supervisor:
    """work: what a process does, by its number from 0 on; returns its exit code. watched: where files may change."""

    def __init__(self, work: Callable[[int], int], processes: int, watched: Path | None) -> None:
        self._work = work
        self._count = processes
        self._watched = watched
        self._running: dict[int, int] = {}
        """The numbers of the processes, by their ids."""
        self._stopped = False

    def run(self, *, until_stdin_closes: bool) -> int:
        """Run until this process is told to stop, or all others have ended. Returns the exit code."""
        for each in (signal.SIGINT, signal.SIGTERM):
            signal.signal(each, lambda *_: setattr(self, "_stopped", True))
        seen, code = self._files(), 0
        self._start_all()
        while not self._stopped:
            if until_stdin_closes and select.select([sys.stdin], [], [], 0)[0] and not os.read(0, 4_096):
                break
            time.sleep(LOOK_S)
            for number, ended in self._reap():
                if ended < 0:  # it was killed, as by the system when memory is short
                    time.sleep(AGAIN_S)
                    self._start(number)
                else:
                    code = code or ended
            if not self._running and self._watched is None:
                return code
            if (files := self._files()) != seen:
                seen = files
                self._stop_all()
                self._start_all()
        self._stop_all()
        return 0

    def _start_all(self) -> None:
        for number in range(self._count):
            self._start(number)

    def _start(self, number: int) -> None:
        sys.stdout.flush()
        sys.stderr.flush()
        pid = os.fork()
        if pid:
            self._running[pid] = number
            return
        code = 1
        try:
            os.setpgid(0, 0)  # Ctrl-C reaches this process alone, and it tells the others
            signal.signal(signal.SIGINT, signal.default_int_handler)
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            code = self._work(number)
        finally:
            with contextlib.suppress(OSError):
                sys.stdout.flush()
                sys.stderr.flush()
            os._exit(code)

    def _reap(self) -> list[tuple[int, int]]:
        """(number, exit code) of those that have ended; a negative code is that of a signal."""
        found = []
        for pid in list(self._running):
            ended, status = os.waitpid(pid, os.WNOHANG)
            if ended:
                found.append((self._running.pop(pid), os.waitstatus_to_exitcode(status)))
        return found

    def _stop_all(self) -> None:
        for pid in self._running:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
        for pid in self._running:
            os.waitpid(pid, 0)
        self._running = {}

    def _files(self) -> dict[Path, int]:
        """When the Python files of the project were changed."""
        if self._watched is None:
            return {}
        return saved_files(self._watched if self._watched.is_dir() else self._watched.parent, ".py")
