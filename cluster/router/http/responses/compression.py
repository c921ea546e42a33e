"""Compresses response bodies with gzip, outside the event loop and within a fixed amount of memory."""

from __future__ import annotations

import asyncio
import gzip
import re
from hashlib import sha256
from typing import Final, NamedTuple

from cluster.foundation.sized_cache import SizedCache

BODY_BYTES_MIN: Final = 1024
"""A smaller body fits into one packet anyway."""
CACHE_BYTES_MAX: Final = 32 * 1024 * 1024
CACHE_ENTRIES_MAX: Final = 8_192
WAITING_BYTES_MAX: Final = 16 * 1024 * 1024
"""The limit on the bodies that wait to be compressed. Further ones are sent as they are."""
LEVEL: Final = 6

_COMPRESSIBLE: Final = re.compile(rb"text/|.*[/+](?:json|xml)\b|application/wasm|font/[ot]tf")
_ZERO_QUALITY: Final = re.compile(r"q=0(?:\.0*)?")


class Compress(NamedTuple):
    """A step of a request that asks for a body to be compressed. Its outcome is that of `Compressor.compress`."""

    body: bytes


def is_compressible(media_type: bytes, size: int) -> bool:
    """Whether a body is worth compressing. Most binary formats are compressed already."""
    return size >= BODY_BYTES_MIN and _COMPRESSIBLE.match(media_type) is not None


def accepts_gzip(accept_encoding: str) -> bool:
    """Whether an Accept-Encoding header allows gzip (RFC 9110, section 12.5.3)."""
    codings = (each.partition(";") for each in "".join(accept_encoding.lower().split()).split(","))
    accepted = {name: not _ZERO_QUALITY.fullmatch(weight) for name, _, weight in codings}
    return accepted.get("gzip", accepted.get("*", False))


class Compressor:
    """Compresses one body at a time in a thread, and caches the results.

    The cache is keyed by a digest of the body instead of its ETag, because a handler can choose the ETag of another's file.
    """

    def __init__(self) -> None:
        self._cache: SizedCache[bytes, bytes] = SizedCache(CACHE_BYTES_MAX, CACHE_ENTRIES_MAX)
        self._lock = asyncio.Lock()
        self._waiting_bytes = 0

    async def compress(self, body: bytes) -> bytes | None:
        """Return a body in gzip format, or None if too many are waiting."""
        digest = sha256(body).digest()
        if (cached := self._cache.get(digest)) is not None:
            return cached
        if self._waiting_bytes + len(body) > WAITING_BYTES_MAX:
            return None
        self._waiting_bytes += len(body)
        # A thread cannot be cancelled. If the client disconnects, its body must still count and hold the lock.
        return await asyncio.shield(self._compress(digest, body))

    async def _compress(self, digest: bytes, body: bytes) -> bytes:
        try:
            async with self._lock:
                if (cached := self._cache.get(digest)) is not None:
                    return cached
                compressed = await asyncio.to_thread(gzip.compress, body, LEVEL, mtime=0)
                self._cache.put(digest, compressed, len(compressed))
                return compressed
        finally:
            self._waiting_bytes -= len(body)
