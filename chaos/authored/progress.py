"""Reports how far a run has come, so that a long test does not look stuck."""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from typing import Final, NamedTuple

from chaos.determinism.guard import unsealed

DAY_MS: Final = 86_400_000
SILENT_S: Final = 2.0
"""How long a test runs before its progress is shown."""
EVERY_S: Final = 5.0
"""The time between two lines of progress."""


class Progress(NamedTuple):
    """The number of steps that a run has started, and its virtual day. `days` is 0 if the test lasts less than one."""

    step: int
    steps: int
    day: int
    days: int

    def __str__(self) -> str:
        steps = f"step {self.step} of {self.steps}"
        return f"{steps}, day {self.day} of {self.days}" if self.days else steps


OnProgress = Callable[[Progress], None]


class ProgressTracker:
    """Passes each change in the progress of one run to a callback, which may use real clocks and I/O.

    lasts_ms: the duration that the test declares.
    """

    def __init__(self, on_progress: OnProgress | None, steps: int, lasts_ms: float) -> None:
        self._on_progress = on_progress
        self._last = Progress(0, steps, 0, math.ceil(lasts_ms / DAY_MS) if lasts_ms >= DAY_MS else 0)

    def note_step(self) -> None:
        """Record that a step starts."""
        self._report(self._last._replace(step=self._last.step + 1))

    def note_time(self, passed_ms: float) -> None:
        """Record how much virtual time has passed."""
        self._report(self._last._replace(day=min(int(passed_ms // DAY_MS) + 1, self._last.days)))

    def _report(self, progress: Progress) -> None:
        if progress != self._last and self._on_progress is not None:
            with unsealed():
                self._on_progress(progress)
        self._last = progress


class ProgressLines:
    """Shows lines such as `seed 3 of 5, step 80 of 120, day 12 of 30`, once a test has run for SILENT_S."""

    def __init__(self, show: Callable[[str], None], clock: Callable[[], float] = time.monotonic) -> None:
        self._show = show
        self._clock = clock
        self._next_s = clock() + SILENT_S

    def of(self, run: str) -> OnProgress:
        """Return the callback for the run with this description."""

        def on_progress(progress: Progress) -> None:
            now_s = self._clock()
            if now_s >= self._next_s:
                self._next_s = now_s + EVERY_S
                self._show(f"{run}, {progress}")

        return on_progress
