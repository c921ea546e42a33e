"""`Slots`: the concurrency limit of a worker process, which also isolates an ask that crashes the process.

A crash loses every running attempt, so it does not show which ask caused it. An ask therefore takes more slots with each
attempt that it has lost, until it runs alone. With groups of the square root's size, the others wait for the fewest rounds.

Invariant: slots are granted in order, so a step that needs all of them is never overtaken.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from cluster.workers.attempts import ALONE_AFTER


class Slots:
    """A semaphore of which a step may take several units."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._free = asyncio.Semaphore(count)
        self._turn = asyncio.Lock()

    @asynccontextmanager
    async def hold(self, lost: int = 0) -> AsyncIterator[None]:
        """Hold the slots for one step. lost: how many attempts its ask has lost."""
        needed = self._count if lost >= ALONE_AFTER else math.isqrt(self._count) if lost else 1
        taken = 0
        try:
            async with self._turn:
                while taken < needed:
                    await self._free.acquire()
                    taken += 1
            yield
        finally:
            for _ in range(taken):
                self._free.release()
