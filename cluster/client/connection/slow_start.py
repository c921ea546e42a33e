"""Pacing for a session whose previous stream was cut by a proxy.

A proxy may limit the size of a request, and a stream is one request. A session that resent a large backlog at once would reach
that limit again before the first reply, and never make progress. It therefore sends in rounds that double in size, like TCP's
slow start, and waits for each round's last reply.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from cluster.foundation.session.client import ClientSession
from cluster.foundation.session.client_events import Frame

FIRST_ROUND_BYTES: Final = 32 * 1024
WAIT_S: Final = 0.5
"""The longest wait for a reply, so that one slow document does not hold up the others."""


class SlowStart:
    """The pacer of one stream, for all sessions that share it.

    has_progressed: whether an operation has completed on the stream.
    """

    def __init__(self) -> None:
        self._round_bytes = FIRST_ROUND_BYTES
        self._sent_bytes = 0
        self._awaits_last: Callable[[], bool] = lambda: False
        self._turn = asyncio.Lock()
        self._received = asyncio.Event()
        self.has_progressed = False

    def note_received(self, *, completes: bool) -> None:
        """Record that a session has processed a frame, and whether that completed an operation."""
        self.has_progressed |= completes
        self._received.set()

    async def admit(self, session: ClientSession, frame: Frame, size: int) -> None:
        """Wait until a session may send a frame of `size` bytes."""
        async with self._turn:
            if self._sent_bytes + size > self._round_bytes:
                await self._finish_round()
            self._sent_bytes += size
            if last := next((each.id for each in reversed(frame.operations) if session.awaits(each.id)), 0):
                self._awaits_last = partial(session.awaits, last)

    async def _finish_round(self) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(WAIT_S):
                while self._awaits_last():
                    self._received.clear()
                    await self._received.wait()
        self._round_bytes = max(self._round_bytes, 2 * self._sent_bytes)
        self._sent_bytes = 0
