"""A transport that hands large writes to its socket piece by piece.

TLS copies what it is given twice, keeps the room for that as long as the connection lives, and does not tell how much it has.

Invariant: something waits here only while the socket takes nothing.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any, Final

PIECE_BYTES: Final = 64 * 1024


class PacedTransport(asyncio.Transport):
    """Its protocol passes on `pause`, `resume` and `lost`. changed: is told `waiting_bytes`. passed_bytes: to the socket."""

    def __init__(self, inner: asyncio.Transport, changed: Callable[[int], None], *, is_paused: bool = False) -> None:
        super().__init__()
        self._inner = inner
        self._changed = changed
        self._waiting: deque[memoryview] = deque()
        self._is_paused = is_paused
        self.is_ending = False
        """Whether it closes when all has left."""
        self.waiting_bytes = 0
        self.passed_bytes = 0
        inner.set_write_buffer_limits(high=PIECE_BYTES)

    def pause(self) -> None:
        """The socket takes no more."""
        self._is_paused = True

    def resume(self) -> bool:
        """It takes more. Returns whether it still does after what has waited."""
        self._is_paused = False
        self._pass_on()
        return not self._is_paused

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """See asyncio.Transport. The data are kept, and not copied."""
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
            piece, rest = waiting[0][:PIECE_BYTES], waiting[0][PIECE_BYTES:]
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
        """See asyncio.Transport."""
        self.is_ending = True
        if not self._waiting:
            self._inner.close()

    def abort(self) -> None:
        """See asyncio.Transport."""
        self._inner.abort()

    def lost(self) -> None:
        """The connection has ended. Nothing is kept until the next garbage collection."""
        self._waiting.clear()
        self.waiting_bytes = 0
        self._changed = lambda size: None

    def is_closing(self) -> bool:
        """See asyncio.Transport."""
        return self.is_ending or self._inner.is_closing()

    def get_write_buffer_size(self) -> int:
        """See asyncio.Transport."""
        return self.waiting_bytes + self._inner.get_write_buffer_size()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """The socket has one piece at a time, whatever is wanted."""

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """See asyncio.Transport."""
        return self._inner.get_extra_info(name, default)

    def pause_reading(self) -> None:
        """See asyncio.Transport."""
        self._inner.pause_reading()

    def resume_reading(self) -> None:
        """See asyncio.Transport."""
        self._inner.resume_reading()
