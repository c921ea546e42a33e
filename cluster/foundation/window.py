"""A window that limits the bytes that one transfer has in flight, based on the transfer's delivery rate.

As in BBR, the window is a small multiple of the bytes that are delivered per round trip. It triples with each round trip until
the path is full. On a thin link, or where the CPU is the bottleneck, it stays at one chunk, so that no queue builds up.

Invariant: the bytes in flight exceed WINDOW_BYTES_MAX by less than one chunk.
"""

from __future__ import annotations

from collections import deque
from typing import Final, NamedTuple

WINDOW_BYTES_MAX: Final = 6 * 1024 * 1024
"""Enough for 85 MiB/s at a round trip of 70 ms. Two such windows fit into the buffer of a bulk connection."""
GAIN: Final = 3
NEAR_MS: Final = 1.0
"""A shorter round trip costs less than the processing of a chunk, so a window would gain nothing."""


class _Chunk(NamedTuple):
    """A chunk in flight. delivered_before: the bytes that had been delivered when it was sent."""

    size: int
    sent_ms: float
    delivered_before: int


class Window:
    """The chunks in flight of one transfer, which are acknowledged in order. Its length is their number."""

    __slots__ = ("_allowed_bytes", "_chunks", "_delivered_bytes", "_flying_bytes")

    def __init__(self) -> None:
        self._chunks: deque[_Chunk] = deque()
        self._flying_bytes = 0
        self._delivered_bytes = 0
        self._allowed_bytes = 0.0

    def __len__(self) -> int:
        return len(self._chunks)

    def has_room(self, bytes_max: int = WINDOW_BYTES_MAX) -> bool:
        """Return whether another chunk may be sent. bytes_max: this transfer's share of a limit that several have in common."""
        return not self._chunks or self._flying_bytes < min(self._allowed_bytes, bytes_max, WINDOW_BYTES_MAX)

    def note_sent(self, size: int, now_ms: float) -> None:
        """Record that a chunk was sent or requested."""
        self._chunks.append(_Chunk(size, now_ms, self._delivered_bytes))
        self._flying_bytes += size

    def note_delivered(self, round_trip_ms: float, now_ms: float) -> None:
        """Record that the oldest chunk has arrived. round_trip_ms: the path's round trip without queues, or 0 if unknown."""
        chunk = self._chunks.popleft()
        self._flying_bytes -= chunk.size
        assert self._chunks or self._flying_bytes == 0, "only chunks in flight are counted"
        self._delivered_bytes += chunk.size
        if round_trip_ms < NEAR_MS:
            self._allowed_bytes = 0.0
            return
        bytes_per_ms = (self._delivered_bytes - chunk.delivered_before) / max(now_ms - chunk.sent_ms, round_trip_ms)
        self._allowed_bytes = GAIN * bytes_per_ms * round_trip_ms

    def restart(self) -> None:
        """Give up on the chunks in flight. They may still occupy the path, so the window starts again at one chunk."""
        self._chunks.clear()
        self._flying_bytes = 0
        self._allowed_bytes = 0.0
