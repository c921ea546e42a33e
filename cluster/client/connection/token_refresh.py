"""Refreshes a user's token before it expires, so that open streams are not interrupted."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from typing import Final

from cluster.client.credentials import Credentials
from cluster.errors import Unavailable
from cluster.v1 import documents_pb2 as wire

RENEWED_AT: Final = 0.75
"""The fraction of a token's remaining lifetime after which it is refreshed."""
PAUSE_S: Final = 1.0
"""The minimum delay between refreshes. Some sources return the same token until it has almost expired."""


class TokenRefresher:
    """A background refresher for the token of one user's open streams.

    send: sends a new token on the session's stream.
    further: callbacks that send the new token on the user's other streams.
    """

    def __init__(self, credentials: Credentials, send: Callable[[str], None]) -> None:
        self._credentials = credentials
        self._send = send
        self._task: asyncio.Task[None] | None = None
        self.further: set[Callable[[str], None]] = set()

    def begin(self, opened: wire.Opened) -> None:
        """Schedule a refresh after the gateway has accepted a token and reported its expiry time."""
        self.stop()
        if opened.token_expires_ms and self._credentials.renewable:
            self._task = asyncio.ensure_future(self._renew(opened.token_expires_ms / 1000, opened.time_ms / 1000))

    def stop(self) -> None:
        """Cancel the refresh when the stream ends. The next stream starts with the latest token."""
        if self._task is not None:
            self._task.cancel()
            self._task = None

    async def _renew(self, expires_s: float, now_s: float) -> None:
        """Fetch and send a new token, retrying until one is available. The gateway's response schedules the next refresh."""
        token = ""
        left_s = expires_s - now_s
        while not token:
            await asyncio.sleep(max(left_s * RENEWED_AT, PAUSE_S))
            left_s *= 1 - RENEWED_AT
            with contextlib.suppress(Unavailable):
                token = await self._credentials.newer_token(expires_s)
        for send in [self._send, *self.further]:
            send(token)
