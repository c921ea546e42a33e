"""What sessions over gRPC share: frames are written to a client that has to read them.

Invariant: a client that does not read is found out: when it takes nothing of a frame for too long, the stream ends with a typed
error.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from google.protobuf.message import Message

from cluster.errors import ClusterError, Overloaded
from cluster.gateway.limits import Limits
from cluster.gateway.session import OVERLOADED_RETRY_MS
from cluster.http2.call import Call


class GrpcStream:
    """One stream. peer: the same for all that shares its connection."""

    def __init__(self, limits: Limits, call: Call) -> None:
        self._limits = limits
        self._call = call
        self._loop = asyncio.get_running_loop()
        self._ended: asyncio.Future[None] = self._loop.create_future()
        self._alarm: asyncio.TimerHandle
        self._arrived = asyncio.Event()
        """There is something to write."""
        self._drained = asyncio.Event()
        """Something was written, so there may be room to read on."""
        self._leaving = False
        self.peer: str = call.peer()

    def _end(self, error: ClusterError) -> None:
        """End the stream with this error, soon."""
        if not self._ended.done():
            self._ended.set_exception(error)

    def _raise_error_of(self, tasks: Iterable[asyncio.Task[None]]) -> None:
        """Raise why the stream has to end, if that is an error. tasks: that serve it."""
        for future in (self._ended, *tasks):
            if future.done() and not future.cancelled() and (error := future.exception()) is not None:
                raise error

    async def _write_frame(self, frame: Message) -> None:
        self._alarm = self._loop.call_later(self._limits.write_timeout_ms / 1000, self._look, frame, 0)
        try:
            await self._call.write(frame)
        finally:
            self._alarm.cancel()

    def _look(self, frame: Message, unsent: int) -> None:
        """End the stream if its client has taken nothing since the last look. unsent: what was left of the frame then, 0 at the
        first look.
        """
        unsent = unsent or frame.ByteSize()
        left = self._call.unsent_bytes
        if left < unsent:
            self._alarm = self._loop.call_later(self._limits.write_timeout_ms / 1000, self._look, frame, left)
        else:
            self._end(nobody_reads())


def nobody_reads() -> Overloaded:
    """The error of a client that takes nothing."""
    return Overloaded("the client does not read", retry_after_ms=OVERLOADED_RETRY_MS, limit="write_timeout_ms")
