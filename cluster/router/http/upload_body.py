"""Reads the body of an HTTP upload in chunks of the size that nodes store, whether or not its length is declared."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Final

from cluster.errors import InvalidRequest
from cluster.router.http.guard import Receive, discard_body
from cluster.shard.storage.files import PART_BYTES

PART_TIMEOUT_S: Final = 30.0
"""How long a client may take to send one chunk, or to make progress in reading one."""
LENGTH_DIGITS_MAX: Final = 15


class UploadBody:
    """The body of one upload request.

    received: the number of bytes that have arrived. It exceeds the bytes that `read` has returned unless the body has ended.
    """

    def __init__(self, headers: Mapping[str, str], receive: Receive) -> None:
        self._headers = headers
        self._receive = receive
        self._buffer = bytearray()
        self._ended = False
        self.received = 0

    def declared_size(self) -> int | None:
        """Return the Content-Length, unless a Transfer-Encoding overrides it. Raises InvalidRequest."""
        length = self._headers.get("content-length")
        if length is None or "transfer-encoding" in self._headers:
            return None
        if not length.isdecimal() or len(length) > LENGTH_DIGITS_MAX:
            raise InvalidRequest("the Content-Length header is invalid")
        return int(length)

    async def read(self) -> bytes:
        """Return the next chunk, which is empty after the last one. Raises InvalidRequest if the body is cut off or stalls."""
        try:
            async with asyncio.timeout(PART_TIMEOUT_S):
                while len(self._buffer) <= PART_BYTES and not self._ended:  # one more byte shows that a chunk is not the last
                    message = await self._receive()
                    data = message.get("body", b"")
                    self._buffer += data
                    self.received += len(data)
                    self._ended = not message.get("more_body", False)
                    if message["type"] == "http.disconnect" or (self._ended and self.received < (self.declared_size() or 0)):
                        raise InvalidRequest("the request body is incomplete")
        except TimeoutError:
            raise InvalidRequest("timed out waiting for the request body") from None

        chunk = bytes(self._buffer[:PART_BYTES])
        del self._buffer[:PART_BYTES]
        return chunk

    async def discard(self) -> None:
        """Drain a rejected body, unless it has ended or the client is still waiting for `100 Continue`."""
        self._buffer.clear()
        if not self._ended and (self.received or "expect" not in self._headers):
            await discard_body(self._receive)
