"""Reads the body of an HTTP upload in chunks of the size that nodes store, whether or not its length is declared."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from cluster.errors import InvalidRequest
from cluster.router.http.guard import Receive, discard_body
from cluster.router.sessions.transfers import UploadSource, incomplete_body

LENGTH_DIGITS_MAX: Final = 15


class UploadBody(UploadSource):
    """The body of one upload request."""

    def __init__(self, headers: Mapping[str, str], receive: Receive) -> None:
        super().__init__()
        self._headers = headers
        self._next_event = receive

    def declared_size(self) -> int | None:
        """Return the Content-Length, unless a Transfer-Encoding overrides it. Raises InvalidRequest."""
        length = self._headers.get("content-length")
        if length is None or "transfer-encoding" in self._headers:
            return None
        if not length.isdecimal() or len(length) > LENGTH_DIGITS_MAX:
            raise InvalidRequest("the Content-Length header is invalid")
        return int(length)

    async def _receive(self) -> tuple[bytes, bool]:
        event = await self._next_event()
        if event["type"] == "http.disconnect":
            self._ended = True
            raise incomplete_body()
        return event.get("body", b""), not event.get("more_body", False)

    async def discard(self) -> None:
        """Drain a rejected body, unless it has ended or the client is still waiting for `100 Continue`."""
        self._buffer.clear()
        if not self._ended and (self.received or "expect" not in self._headers):
            await discard_body(self._next_event)
