"""Timeouts that measure how long a peer has been silent, rather than how long a whole exchange takes.

An exchange takes several round trips, and may begin with a slow DNS lookup, which is not the peer's fault. The code that dials
and reads reports both to every enclosing timeout, including those around the creation of the current task.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar


class _Timer:
    """A timeout that can be restarted and suspended."""

    __slots__ = ("seconds", "suspensions", "timeout")

    def __init__(self, timeout: asyncio.Timeout, seconds: float) -> None:
        self.timeout: asyncio.Timeout | None = timeout
        self.seconds = seconds
        self.suspensions = 0

    def restart(self) -> None:
        if self.timeout is None or self.timeout.expired():
            return
        if self.suspensions:
            self.timeout.reschedule(None)
        else:
            self.timeout.reschedule(asyncio.get_running_loop().time() + self.seconds)


_timers: ContextVar[tuple[_Timer, ...]] = ContextVar("patience", default=())


@asynccontextmanager
async def patience(seconds: float) -> AsyncIterator[None]:
    """Raise TimeoutError in the block after `seconds` without progress."""
    async with asyncio.timeout(seconds) as timeout:
        timer = _Timer(timeout, seconds)
        outer = _timers.get()
        _timers.set((*outer, timer))
        try:
            yield
        finally:
            _timers.set(outer)
            timer.timeout = None  # tasks and callbacks that began in the block keep their copy of the context


def note_progress() -> None:
    """Restart the enclosing timeouts."""
    for timer in _timers.get():
        timer.restart()


@contextmanager
def suspended() -> Iterator[None]:
    """Stop the enclosing timeouts during the block, and restart them afterward. The block needs its own timeout."""
    timers = _timers.get()
    for timer in timers:
        timer.suspensions += 1
        timer.restart()
    try:
        yield
    finally:
        for timer in timers:
            assert timer.suspensions > 0, "a block resumes only the timers that it has suspended"
            timer.suspensions -= 1
            timer.restart()
