"""An event loop whose clock counts only idle time, for tests that run both ends of a connection in one loop.

On a real clock, a test that sets a timeout of 200 ms fails whenever the process is descheduled for 200 ms. On this clock, time
passes only while the loop has nothing to run, and never by more than it meant to wait. A timer therefore fires only after all
work that the loop can do before it, however slow or busy the machine is.

The loop does wait in real time, so threads and other processes make progress, and the time they take counts. Code that compares
`loop.time()` with another clock, as a node does, needs an ordinary loop.
"""

from __future__ import annotations

import asyncio
import selectors
import time
from typing import Final

ITERATION_S: Final = 0.000_01
"""What an iteration counts for, so that timers fire even in a loop that is never idle."""


class _IdleTimeSelector(selectors.DefaultSelector):
    """A selector that adds up how long it has waited."""

    def __init__(self) -> None:
        super().__init__()
        self.now_s = time.monotonic()

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        self.now_s += ITERATION_S
        if (ready := super().select(0)) or timeout == 0:
            return ready
        began_s = time.monotonic()
        ready = super().select(timeout)
        waited_s = time.monotonic() - began_s
        self.now_s += waited_s if timeout is None else min(waited_s, timeout)
        return ready


class IdleTimeLoop(asyncio.SelectorEventLoop):
    """An event loop whose clock stands still while callbacks run and while the process waits for a CPU."""

    def __init__(self) -> None:
        self._clock = _IdleTimeSelector()
        super().__init__(self._clock)

    def time(self) -> float:
        return self._clock.now_s
