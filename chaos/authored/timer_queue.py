"""A timer queue that follows the document's clock, which may advance faster than the run's clock."""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable
from typing import Any, Final

_AT_ONCE_MS: Final = 0.01
"""The tolerance for comparing times, which are sums of floats."""


class TimerQueue:
    """A timer queue that implements `Clock` for simulated event loops, using the simulated document's clock.

    now_ms: returns the document's time, in Unix milliseconds.
    wake: called with a delay in milliseconds. The owner of this queue must call `run` within that delay.
    """

    def __init__(self, now_ms: Callable[[], float], wake: Callable[[float], None] = lambda delay_ms: None) -> None:
        self._now_ms = now_ms
        self._wake = wake
        self._order = 0
        self._heap: list[tuple[float, int, Callable[..., None], tuple[Any, ...]]] = []

    @property
    def now_ms(self) -> float:
        """See Clock."""
        return self._now_ms()

    @property
    def due_ms(self) -> float:
        """The time of the next timer, or infinity if there is none."""
        return self._heap[0][0] if self._heap else math.inf

    def after(self, delay_ms: float, kind: str, *arguments: Any) -> None:
        """See Clock. `kind` must be "call"."""
        action, *given = arguments
        self._order += 1
        heapq.heappush(self._heap, (self.now_ms + delay_ms, self._order, action, tuple(given)))
        self._wake(delay_ms)

    def run(self) -> bool:
        """Run the timers that are due. Returns whether there were any."""
        ran = False
        while self.due_ms <= self.now_ms + _AT_ONCE_MS:
            _, _, action, given = heapq.heappop(self._heap)
            action(*given)
            ran = True
        return ran
