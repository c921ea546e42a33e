"""Compression of large peer frames (snapshots, history and log catch-up) with Zstandard at its fastest level.

A busy leader's regular frames stay below BYTES_MIN, where compression would take longer than sending them over a fast network
(`python -m chaos.bench.frames`).
"""

from __future__ import annotations

from typing import Final

import zstandard

BYTES_MIN: Final = 128 * 1024
BYTES_MAX: Final = 1_200_000
"""Larger frames are sent uncompressed, because compressing them would block the event loop. The largest log or snapshot chunk
is within this limit.
"""
_compressor = zstandard.ZstdCompressor(level=1)
_decompressor = zstandard.ZstdDecompressor()


def compress(frame: bytes) -> bytes | None:
    """Compress a frame. Returns None if it is too large or does not shrink."""
    if len(frame) > BYTES_MAX:
        return None
    compressed = _compressor.compress(frame)
    return compressed if len(compressed) < len(frame) else None


def decompress(data: bytes) -> bytes | None:
    """Decompress a frame, allocating at most BYTES_MAX. Returns None if the data is invalid."""
    try:
        if not 1 <= zstandard.get_frame_parameters(data).content_size <= BYTES_MAX:
            return None
        return _decompressor.decompress(data, allow_extra_data=False)
    except zstandard.ZstdError:
        return None
