"""A transport that passes large writes to its socket in small chunks.

The TLS layer copies its input twice, keeps those buffers for the life of the connection, and does not report their size.

Invariant: data is queued here only while the underlying transport is paused.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any, Final

PIECE_BYTES: Final = 64 * 1024


class ChunkedTransport(asyncio.Transport):
    """A transport wrapper that splits large writes into chunks, in order to bound the buffers of the TLS layer.

    The protocol must forward `pause`, `resume` and `on_connection_lost` to it.

    changed: called with the new value of `waiting_bytes`.
    passed_bytes: the total passed to the underlying transport.
    """

    def __init__(self, inner: asyncio.Transport, changed: Callable[[int], None], *, is_paused: bool = False) -> None:
        super().__init__()
        self._inner = inner
        self._changed = changed
        self._waiting: deque[memoryview] = deque()
        self._is_paused = is_paused
        self.is_ending = False
        """Whether the transport closes once its queue is empty."""
        self.waiting_bytes = 0
        self.passed_bytes = 0
        inner.set_write_buffer_limits(high=PIECE_BYTES)

    def pause(self) -> None:
        """Stop writing, because the underlying transport is full."""
        self._is_paused = True

    def resume(self) -> bool:
        """Flush queued data, and return whether the underlying transport is still writable."""
        self._is_paused = False
        self._pass_on()
        return not self._is_paused

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Write or queue data. Queued data is not copied."""
        if len(data) <= PIECE_BYTES and not self._is_paused:
            self.passed_bytes += len(data)
            self._inner.write(data)
        elif data and not self._inner.is_closing():
            self._waiting.append(memoryview(data))
            self.waiting_bytes += len(data)
            self._pass_on()

    def _pass_on(self) -> None:
        waiting = self._waiting
        while waiting and not self._is_paused and not self._inner.is_closing():
            piece = waiting[0][:PIECE_BYTES]
            rest = waiting[0][PIECE_BYTES:]
            if rest:
                waiting[0] = rest
            else:
                waiting.popleft()
            self.waiting_bytes -= len(piece)
            self.passed_bytes += len(piece)
            self._inner.write(piece)
        self._changed(self.waiting_bytes)
        if self.is_ending and not waiting:
            self._inner.close()

    def close(self) -> None:
        """Close the transport after flushing the queue."""
        self.is_ending = True
        if not self._waiting:
            self._inner.close()

    def abort(self) -> None:
        """Close the transport immediately."""
        self._inner.abort()

    def on_connection_lost(self) -> None:
        """Release the queue and the callback after the connection has ended, without waiting for garbage collection."""
        self._waiting.clear()
        self.waiting_bytes = 0
        self._changed = lambda size: None

    def is_closing(self) -> bool:
        """Whether the transport is closing or closed."""
        return self.is_ending or self._inner.is_closing()

    def get_write_buffer_size(self) -> int:
        """The bytes buffered here and in the underlying transport."""
        return self.waiting_bytes + self._inner.get_write_buffer_size()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing: the high-water mark is fixed at one chunk."""

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Delegate to the underlying transport."""
        return self._inner.get_extra_info(name, default)

    def pause_reading(self) -> None:
        """Delegate to the underlying transport."""
        self._inner.pause_reading()

    def resume_reading(self) -> None:
        """Delegate to the underlying transport."""
        self._inner.resume_reading()
