"""Interrupts document code that uses far more CPU time or memory than its metered steps account for.

The meter bounds a command only if every operation is priced correctly. The guard does not depend on prices: a CPU-time timer
inspects the running code every `LOOK_MS`, and raises `Interrupt` inside it. An idle node receives no signals, and a command
that finishes between two checks is never measured.

Python runs signal handlers only between bytecodes. If a single call into C never returns, a second timer makes the process
write its stack to a file and terminate (`cluster.node.watchdogs.poison`).
"""

from __future__ import annotations

import faulthandler
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Final

import psutil

from cluster.documents.meter import METER
from cluster.documents.runaways import Interrupt, runs_authors_code

LOOK_MS: Final = 50
STEP_MS: Final = 0.008
"""The time that each charged step adds to the limit. It is more than twice the slowest step in `moot bench steps`, so code
within its budget is not interrupted.
"""
STUCK_SIGNAL: Final = signal.SIGPROF
"""The signal that terminates a process that is stuck in C."""
_NO_RUN: Final = -1


class RunawayGuard:
    """A per-process limiter of the CPU time and memory of document code. It is inactive until installed.

    time_ms, memory_bytes: the CPU time and memory that one command or read may use. Both limits are multiplied by
    `METER.patience`. On top of `time_ms`, the code is allowed a fixed CPU time for each step that it was charged.
    stuck_ms: the CPU time after which the process is killed if the node core is stuck in native code and does not return to
    Python.
    """

    def __init__(
        self,
        time_ms: float,
        memory_bytes: int,
        stuck_ms: float,
        cpu_s: Callable[[], float] = time.thread_time,
        resident_bytes: Callable[[], int] | None = None,
    ) -> None:
        process = psutil.Process()
        self._time_ms = time_ms
        self.memory_bytes = memory_bytes
        self._stuck_s = stuck_ms / 1000
        self._cpu_s = cpu_s
        self._resident_bytes = resident_bytes or (lambda: process.memory_info().rss)
        self._installed = False
        self._former_handler: Callable[[int, FrameType | None], object] | int | None = None
        self._in_step = False
        self._first_look = (0, 0.0, 0)
        """The most recently observed run of the meter, with the CPU time and memory at its first observation."""
        self._looked_s = cpu_s()

    @property
    def is_between_steps(self) -> bool:
        """Whether the guard is installed but the timer for code stuck in C is not armed."""
        return self._installed and not self._in_step

    def install(self, stack_file: int) -> None:
        """Start the timer. Call this from the main thread, which must also run the documents.

        stack_file: the file descriptor that receives the stack of a stuck process.
        """
        faulthandler.register(STUCK_SIGNAL, stack_file, all_threads=True, chain=True)
        self._former_handler = signal.getsignal(signal.SIGVTALRM)
        self._installed = True
        self.set_timer(LOOK_MS, self.look)

    def set_timer(self, interval_ms: int, on_tick: Callable[[FrameType | None], None]) -> None:
        """Replace the handler of the CPU timer. It must call `look` every `LOOK_MS`."""
        assert self._installed, "`uninstall` must stop the timer"
        signal.signal(signal.SIGVTALRM, lambda _, frame: on_tick(frame))
        signal.siginterrupt(signal.SIGVTALRM, False)  # any thread can receive the signal, and libraries do not expect EINTR
        signal.setitimer(signal.ITIMER_VIRTUAL, interval_ms / 1000, interval_ms / 1000)

    def uninstall(self) -> None:
        """Stop the timers, and restore the signal handlers."""
        if self._installed:
            self._installed = False
            signal.setitimer(signal.ITIMER_VIRTUAL, 0)
            signal.setitimer(signal.ITIMER_PROF, 0)
            faulthandler.unregister(STUCK_SIGNAL)
            signal.signal(signal.SIGVTALRM, signal.SIG_IGN)  # discards a pending signal, which by default ends the process
            signal.signal(signal.SIGVTALRM, self._former_handler or signal.SIG_DFL)

    @contextmanager
    def step(self) -> Iterator[None]:
        """Wrap a block in `begin_step` and `end_step`."""
        self.begin_step()
        try:
            yield
        finally:
            self.end_step()

    def begin_step(self) -> None:
        """Arm the timer for stuck code before a step that may run document code."""
        if self._installed:
            self._in_step = True
            signal.setitimer(signal.ITIMER_PROF, self._stuck_s)

    def end_step(self) -> None:
        """Disarm the timer for stuck code."""
        if self._in_step:
            self._in_step = False
            signal.setitimer(signal.ITIMER_PROF, 0)
            METER.end()  # an interrupt may have skipped this call

    def look(self, frame: FrameType | None) -> None:
        """Raise Interrupt if the running code has exceeded a limit. frame: the innermost stack frame."""
        if self._in_step:
            signal.setitimer(signal.ITIMER_PROF, self._stuck_s)
        cpu_s = self._cpu_s()
        since_ms = (cpu_s - self._looked_s) * 1000
        self._looked_s = cpu_s
        if not METER.runs or not METER.patience or METER.is_uncounted:
            return
        # Moot's own code around a handler gets twice the limit, so that it is not interrupted during cleanup.
        patience = METER.patience if runs_authors_code(frame) else 2 * METER.patience
        if (series := METER.series) is not None:
            series.cpu_ms += since_ms  # the runs of a series are too short to measure individually
            if series.cpu_ms > self._time_ms * patience + (series.steps + METER.steps_charged) * STEP_MS:
                METER.interrupt(Interrupt("time"))
        resident = self.resident()
        run, began_s, before = self._first_look
        if run != METER.run:
            self._first_look = METER.run, cpu_s, resident
            return
        if resident - before > self.memory_bytes * patience:
            METER.interrupt(Interrupt("memory"))
        if (cpu_s - began_s) * 1000 + LOOK_MS > self._time_ms * patience + METER.steps_charged * STEP_MS:
            METER.interrupt(Interrupt("time"))

    def set_aside(self) -> Callable[[], None]:
        """Stop measuring the running code, and return the function that continues its measurement."""
        run, began_s, before = self._first_look
        is_measured = METER.runs and run == METER.run
        grown = 0
        if is_measured:
            grown = self.resident() - before
        looked_s = self._looked_s
        stopped_s = self._cpu_s()
        self._first_look = _NO_RUN, began_s, before

        def restore() -> None:
            others_s = self._cpu_s() - stopped_s
            self._looked_s = looked_s + others_s
            if is_measured:
                self._first_look = METER.run, began_s + others_s, self.resident() - grown
            else:
                self._first_look = _NO_RUN, began_s, before

        return restore

    def resident(self) -> int:
        """Return the resident memory of the process."""
        try:
            return self._resident_bytes()
        except (OSError, psutil.Error):  # a node that is out of file descriptors can still serve
            return self._first_look[2]
