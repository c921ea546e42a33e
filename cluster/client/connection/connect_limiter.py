"""Limits the number of streams that the clients of one event loop open concurrently.

Opening a stream costs this process ten times as much as sending a message. If thousands opened concurrently, every attempt
would time out and be retried, and none would make progress.

Waiting for a hung gateway costs no CPU, so a slow attempt releases its permit early. Thousands of clients can then discover in
parallel that a gateway is unresponsive.
"""

from __future__ import annotations

import asyncio
from typing import Final
from weakref import WeakValueDictionary

OPENING_MAX: Final = 64
HELD_S: Final = 1.0
"""The longest time that an attempt holds its permit. At least 64 attempts therefore start per second, which is cheap."""


class ConnectLimiter:
    """A semaphore that limits concurrent connection attempts within one event loop."""

    def __init__(self) -> None:
        self._free = asyncio.Semaphore(OPENING_MAX)

    @classmethod
    def of_this_loop(cls) -> ConnectLimiter:
        """Return the running loop's limiter, which lives as long as a client references it."""
        loop = asyncio.get_running_loop()
        found = _of_loops.get(loop)
        if found is None:
            found = _of_loops[loop] = cls()
        return found

    async def acquire(self) -> ConnectPermit:
        """Wait for a permit to open a stream. Start any timeout only after this returns."""
        await self._free.acquire()
        return ConnectPermit(self._free)


class ConnectPermit:
    """A permit for one connection attempt. It is released by `release`, or automatically after `HELD_S`."""

    __slots__ = ("_free", "_timer")

    def __init__(self, free: asyncio.Semaphore) -> None:
        self._free = free
        self._timer: asyncio.TimerHandle | None = asyncio.get_running_loop().call_later(HELD_S, self.release)

    def release(self) -> None:
        """Release the permit. Further calls have no effect."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
            self._free.release()


_of_loops: Final[WeakValueDictionary[asyncio.AbstractEventLoop, ConnectLimiter]] = WeakValueDictionary()
