"""Supervises the processes of `moot worker`.

The processes are forked from this one, which has imported their shared modules but none of the project's.
"""

from __future__ import annotations

import contextlib
import mmap
import os
import select
import signal
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from cluster.documents.deploy.project_files import saved_files
from cluster.foundation.command_errors import Exit
from cluster.node.monitoring import queued_output
from cluster.tools.projects.node_workers import SOURCES, typescript_workers

LOOK_S: Final = 0.4
AGAIN_S: Final = 1.0
"""The delay before a process is replaced."""


class Supervisor:
    """A supervisor that forks worker processes, replaces any that end, and restarts all of them when a file changes.

    A process is not replaced if it exits before it or a predecessor has started to work, or reports an invalid configuration.

    work: the function that each process runs. It takes the zero-based process number and a function to call once it has
    started to work, and returns the exit code.
    watched: the path to watch for changes, if any.
    """

    def __init__(self, work: Callable[[int, Callable[[], None]], int], processes: int, watched: Path | None) -> None:
        self._work = work
        self._count = processes
        self._watched = watched
        self._running: dict[int, int] = {}
        """The number of each running process, by process ID."""
        self._has_started = mmap.mmap(-1, processes)
        """A flag for each process number, in memory that the processes share."""
        self._stopped = False

    def run(self, *, until_stdin_closes: bool) -> int:
        """Run until this process is signaled or all workers have exited. Returns the exit code."""
        for each in (signal.SIGINT, signal.SIGTERM):
            signal.signal(each, lambda *_: setattr(self, "_stopped", True))

        seen = self._files()
        code = 0
        self._start_all()
        while not self._stopped:
            if until_stdin_closes and select.select([sys.stdin], [], [], 0)[0] and not os.read(0, 4_096):
                break
            time.sleep(LOOK_S)

            for number, ended in self._reap():
                if self._stopped:  # a service manager signals all processes at once
                    break
                if ended < 0 or (self._has_started[number] and ended != Exit.USAGE):
                    with contextlib.suppress(OSError):
                        print(f"a worker process ended with exit code {ended}, and is restarted", file=sys.stderr)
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
            self._has_started[number] = False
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
            os.setpgid(0, 0)  # only the supervisor receives Ctrl-C, and it signals the workers
            signal.signal(signal.SIGINT, signal.default_int_handler)
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            code = self._work(number, lambda: self._has_started.__setitem__(number, True))
        finally:
            with contextlib.suppress(OSError):
                sys.stdout.flush()
                sys.stderr.flush()
            queued_output.flush()
            os._exit(code)

    def _reap(self) -> list[tuple[int, int]]:
        """Return (number, exit code) for each exited process. A negative code is a signal number."""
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
        """Return the modification times of the source files that workers may import."""
        if self._watched is None:
            return {}
        suffixes = (".py", *(SOURCES if typescript_workers(self._watched) else ()))
        return saved_files(self._watched if self._watched.is_dir() else self._watched.parent, suffixes)
