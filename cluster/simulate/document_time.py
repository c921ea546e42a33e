"""An event loop that runs worker functions on a simulated document's time, so `asyncio.sleep(100)` returns without delay.

Real I/O and threads are awaited as in any event loop, and simulated time does not advance in the meantime.
"""

from __future__ import annotations

import asyncio
import math
import selectors
from collections.abc import Callable
from contextvars import Context
from datetime import datetime, timedelta
from typing import Final, TypeVarTuple

Arguments = TypeVarTuple("Arguments")
_WAKE: Final = asyncio.futures._set_result_unless_cancelled  # type: ignore[attr-defined]
"""The callback that `asyncio.sleep` schedules."""


class _Selector(selectors.DefaultSelector):
    """A selector that advances simulated time instead of blocking while a coroutine is in `asyncio.sleep`."""

    def __init__(self, sleeps: Callable[[], bool], passed: Callable[[float], None]) -> None:
        super().__init__()
        self._sleeps = sleeps
        self._passed = passed

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        found = super().select(0 if timeout and self._sleeps() else timeout)
        if timeout and not found:
            self._passed(timeout)
        return found


class DocumentTimeLoop(asyncio.SelectorEventLoop):
    """An asyncio event loop that runs on the same simulated clock as a simulated document.

    now: returns the simulated time.
    advance: advances the simulated time.
    """

    def __init__(self, now: Callable[[], datetime], advance: Callable[[timedelta], None]) -> None:
        self._now = now
        self._advance = advance
        self._began = now()
        self._sleeping: list[asyncio.TimerHandle] = []
        super().__init__(_Selector(self._is_sleeping, self._pass))

    def time(self) -> float:
        """Return the simulated seconds since the loop was created."""
        return (self._now() - self._began).total_seconds()

    def call_at(
        self, when: float, callback: Callable[[*Arguments], object], *args: *Arguments, context: Context | None = None
    ) -> asyncio.TimerHandle:
        """Schedule a callback, and track it if it belongs to `asyncio.sleep`."""
        handle = super().call_at(when, callback, *args, context=context)
        if callback is _WAKE:
            self._sleeping.append(handle)
        return handle

    def _is_sleeping(self) -> bool:
        """Whether a coroutine is sleeping. Other timers are timeouts on real I/O, which must be given real time."""
        now = self.time()
        self._sleeping = [each for each in self._sleeping if not each.cancelled() and each.when() > now]
        return bool(self._sleeping)

    def _pass(self, seconds: float) -> None:
        self._advance(timedelta(milliseconds=max(1, math.ceil(seconds * 1000 - 1e-6))))  # tolerate floating-point error
