"""The last resort against a command that neither the meter nor the guard stops: a thread that ends the process.

It counts the CPU time of the thread that runs the command, so a busy, throttled or suspended machine does not trigger it.
"""

from __future__ import annotations

import faulthandler
import logging
import os
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Final, Literal

from cluster.documents.meter import METER
from cluster.foundation.logs import log_event
from cluster.node.monitoring import queued_output
from cluster.node.watchdogs.poison import PageMarker
from cluster.node.watchdogs.runaway_guard import STEP_MS

WATCHDOG_EXIT_CODE: Final = 87
CHECKS_PER_LIMIT: Final = 4
BLOCKED_CHECKS_MAX: Final = 6 * CHECKS_PER_LIMIT
"""Checks are counted instead of seconds, because a suspended process makes none."""
BLOCKED_CPU_SHARE: Final = 0.001
"""The share of a core below which a command counts as blocked. Signal handlers use a little CPU time even then."""
_log = logging.getLogger(__name__)


def thread_cpu_clock() -> Callable[[], float]:
    """Return a clock of the calling thread's CPU seconds that other threads can read. On macOS, it counts the whole process."""
    if not hasattr(time, "pthread_getcpuclockid"):
        return time.process_time
    return partial(time.clock_gettime, time.pthread_getcpuclockid(threading.get_ident()))


class Watchdog:
    """A thread that ends the process if one command overruns or is blocked. Create it on the thread that runs commands.

    limit_ms: the CPU time that a command may use on top of what its steps account for. Without that credit, the watchdog
    would preempt the meter for a large budget, or for a command that also uses its allowance.
    """

    def __init__(self, marker: PageMarker, limit_ms: int, cpu_s: Callable[[], float] | None = None) -> None:
        self._marker = marker
        self._limit_ms = limit_ms
        self._interval_ms = limit_ms / CHECKS_PER_LIMIT
        self._cpu_s = cpu_s or thread_cpu_clock()
        self._command: tuple[int, int, int] | None = None
        self._began_ms = self._checked_ms = 0.0
        """The CPU time at the first and the latest check that saw the command."""
        self._steps = 0
        self._blocked_checks = 0
        self._lock = threading.Lock()
        """Keeps a check from seeing a measurement that is half set aside or restored."""
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._watch, name="watchdog", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stopped.set()
        if self._thread.is_alive():
            self._thread.join(timeout=1)

    def set_aside(self) -> Callable[[], None]:
        """Stop measuring the running command, and return the function that continues. Call both while it is marked."""
        with self._lock:
            command = self._marker.running() if self._marker.active else None
            used_ms = 0.0
            steps = 0
            if command is not None and command == self._command:
                used_ms = self._cpu_s() * 1000 - self._began_ms
                steps = self._steps
            if METER.runs:
                steps = max(steps, METER.steps_charged)
            self._command = None

        def restore() -> None:
            with self._lock:
                self._command = command
                self._steps = steps
                self._blocked_checks = 0
                self._began_ms = self._cpu_s() * 1000 - used_ms

        return restore

    def check(self) -> Literal["overrun", "blocked"] | None:
        """Observe the running command, and return the reason to end the process, if there is one."""
        with self._lock:
            return self._observe()

    def _observe(self) -> Literal["overrun", "blocked"] | None:
        command = self._marker.running() if self._marker.active else None
        cpu_ms = self._cpu_s() * 1000
        used_ms = cpu_ms - self._checked_ms
        self._checked_ms = cpu_ms
        if command is None or command != self._command:
            self._command = command
            self._began_ms = cpu_ms
            self._steps = 0
            self._blocked_checks = 0
            return None
        if METER.runs:
            self._steps = max(self._steps, METER.steps_charged)  # the credit remains while the command is rolled back
        if cpu_ms - self._began_ms > self._limit_ms + self._steps * STEP_MS:
            return "overrun"
        self._blocked_checks = self._blocked_checks + 1 if used_ms < self._interval_ms * BLOCKED_CPU_SHARE else 0
        return "blocked" if self._blocked_checks >= BLOCKED_CHECKS_MAX else None

    def _watch(self) -> None:
        while not self._stopped.wait(self._interval_ms / 1000):
            if (reason := self.check()) is not None:
                shard, index, offset = self._marker.running()
                location = {"shard": shard, "entry": index, "offset": offset}
                _log.critical(
                    "command %(offset)d of entry %(entry)d of shard %(shard)d does not finish: %(why)s",
                    log_event("command_too_long", **location, why=reason, limit_ms=self._limit_ms),
                )
                faulthandler.dump_traceback(self._marker.stack_file)
                queued_output.flush()
                os._exit(WATCHDOG_EXIT_CODE)
