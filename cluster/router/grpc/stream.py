"""The logic that all gRPC session streams share: writing frames with a timeout.

Invariant: if a client reads no part of a frame for too long, its stream ends with a typed error.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from google.protobuf.message import Message

from cluster.errors import ClusterError, Overloaded
from cluster.foundation.http2.server.call import Call
from cluster.router.grpc.idempotency import is_marked_retry, reject_marked_retry
from cluster.router.limits import Limits
from cluster.router.sessions.session import OVERLOADED_RETRY_MS
from cluster.v1 import documents_pb2 as wire


class GrpcStream:
    """The base class for gRPC session streams, which detects clients that stop reading.

    peer: the client's address, which is the same for all streams on one connection.
    """

    def __init__(self, limits: Limits, call: Call) -> None:
        self._limits = limits
        self._call = call
        self._loop = asyncio.get_running_loop()
        self._ended: asyncio.Future[None] = self._loop.create_future()
        self._alarm: asyncio.TimerHandle
        self._arrived = asyncio.Event()
        """Set when there is something to write."""
        self._drained = asyncio.Event()
        """Set after a write, when reading may be able to resume."""
        self._leaving = False
        self.peer: str = call.peer()
        self._is_retry = is_marked_retry(call)

    def _check_replay(self, frame: wire.SessionRequest) -> None:
        """Raise OutcomeUnknown if a gRPC library may have sent an increment before. Only increments are not deduplicated."""
        if any(each.HasField("add") for each in frame.operations):
            reject_marked_retry(self._call, "open a new stream for further increments")

    def _end(self, error: ClusterError) -> None:
        """Schedule the stream to end with this error."""
        if not self._ended.done():
            self._ended.set_exception(error)

    def _raise_error_of(self, tasks: Iterable[asyncio.Task[None]]) -> None:
        """Raise the error that ended the stream or one of its `tasks`, if any."""
        for future in (self._ended, *tasks):
            if future.done() and not future.cancelled() and (error := future.exception()) is not None:
                raise error

    async def _write_frame(self, frame: Message, *rest: bytes) -> None:
        """See `Call.write`."""
        self._alarm = self._loop.call_later(self._limits.write_timeout_ms / 1000, self._look, frame, rest, 0)
        try:
            await self._call.write(frame, *rest)
        finally:
            self._alarm.cancel()

    def _look(self, frame: Message, rest: tuple[bytes, ...], unsent: int) -> None:
        """End the stream if the client has read nothing since the last check.

        unsent: the unsent bytes of the frame at the last check, or 0 on the first check.
        """
        unsent = unsent or frame.ByteSize() + sum(map(len, rest))
        left = self._call.unsent_bytes
        if left < unsent:
            self._alarm = self._loop.call_later(self._limits.write_timeout_ms / 1000, self._look, frame, rest, left)
        else:
            self._end(nobody_reads())


def nobody_reads() -> Overloaded:
    """The error for a client that has stopped reading."""
    return Overloaded(
        "the client stopped reading from the stream", retry_after_ms=OVERLOADED_RETRY_MS, limit="write_timeout_ms"
    )
