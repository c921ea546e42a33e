"""Compression of large peer frames (snapshots, history and log catch-up) with Zstandard at its fastest level.

A busy leader's regular frames stay below BYTES_MIN, where compression would take longer than sending them over a fast network
(`python -m chaos.bench.frames`).
"""

from __future__ import annotations

from contextlib import suppress
from functools import cache
from typing import Final

from cluster.foundation import zstd

BYTES_MIN: Final = 128 * 1024
BYTES_MAX: Final = 1_200_000
"""Larger frames are sent uncompressed, because compressing them would block the event loop. The largest log or snapshot chunk
is within this limit.
"""
_compressor = cache(zstd.compressor)


def compress(frame: bytes) -> bytes | None:
    """Compress a frame. Returns None if it is too large or does not shrink."""
    if len(frame) > BYTES_MAX:
        return None
    compressed = _compressor(1)(frame)
    return compressed if len(compressed) < len(frame) else None


def decompress(data: bytes) -> bytes | None:
    """Decompress a frame, allocating at most BYTES_MAX. Returns None if the data is invalid."""
    with suppress(zstd.InvalidFrame):
        return zstd.decompress(data, BYTES_MAX, allow_extra_data=False) or None
    return None
