"""The timeout for opening a session, which restarts whenever a step of the connection setup completes."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator

from cluster.foundation.http2.client.dialling import DialProgress


class _Watchdog:
    """Expires a timeout once a connection attempt has made no progress for `patience_s`."""

    def __init__(self, timeout: asyncio.Timeout, progress: DialProgress, patience_s: float) -> None:
        self._timeout = timeout
        self._progress = progress
        self._patience_s = patience_s
        self._loop = asyncio.get_running_loop()
        self.timer = self._loop.call_later(patience_s, self._check, self._loop.time())

    def _check(self, since_s: float) -> None:
        stepped_s = self._progress.stepped_s
        if stepped_s > since_s:
            self.timer = self._loop.call_at(stepped_s + self._patience_s, self._check, stepped_s)
        else:
            self._timeout.reschedule(self._loop.time())


@contextlib.asynccontextmanager
async def timeout_without(progress: DialProgress, timeout_s: float) -> AsyncIterator[None]:
    """Like `asyncio.timeout`, but the DNS lookup, the TCP handshake and the TLS handshake each restart the timeout."""
    async with asyncio.timeout(None) as timeout:
        watchdog = _Watchdog(timeout, progress, timeout_s)
        try:
            yield
        finally:
            watchdog.timer.cancel()
