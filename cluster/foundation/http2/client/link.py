"""One client connection on asyncio, which dispatches received events to calls and enforces their deadlines."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import Final

from cluster.foundation.http2.client.call import CLOSED, OUT_OF_TIME, Call, UnprocessedOutcome, end_call
from cluster.foundation.http2.client.connection import ClientConnection
from cluster.foundation.http2.client.dialling import reason_of
from cluster.foundation.http2.endpoint import DataReceived, Event, ResponseEnded, Stream, StreamDrained, StreamReset
from cluster.foundation.http2.frames import ErrorCode
from cluster.foundation.http2.headers import ResponseHead
from cluster.foundation.http2.limits import Http2Limits
from cluster.foundation.http2.link import Link
from cluster.foundation.http2.messages import Outcome, is_grpc, outcome_of, without_status
from cluster.foundation.http2.status import StatusCode

DEADLINES_S: Final = 0.01
"""The granularity of the deadline timer."""
STOOD_STILL_S: Final = 0.5
"""A timer that fires this late indicates that the process was paused, so data from the server may still be unread."""

_ERROR_CODES: Final = frozenset(ErrorCode)
_CODES: Final[dict[int, StatusCode]] = {
    ErrorCode.CANCEL: StatusCode.CANCELLED,
    ErrorCode.ENHANCE_YOUR_CALM: StatusCode.RESOURCE_EXHAUSTED,
    ErrorCode.INADEQUATE_SECURITY: StatusCode.PERMISSION_DENIED,
}
"""The gRPC status for each RST_STREAM error code; others map to INTERNAL. See "HTTP2 Transport Mapping" in the gRPC docs."""


class ClientLink(Link):
    """The asyncio protocol for one HTTP/2 connection to a gRPC server.

    left: called when the connection stops accepting calls, and again when it ends.
    """

    connection: ClientConnection

    def __init__(
        self,
        address: str,
        limits: Http2Limits,
        message_bytes_max: int,
        loop: asyncio.AbstractEventLoop,
        left: Callable[[ClientLink], None],
    ) -> None:
        super().__init__(ClientConnection(limits, loop.time() * 1000), loop)
        self.message_bytes_max = message_bytes_max
        self.gone: asyncio.Future[None] = loop.create_future()
        """Resolved when the socket has closed."""
        self.why = ""
        """Why the connection ended."""
        self.busy_s = -1.0
        """When a part of a large message last arrived. The messages of other streams may be queued behind it."""
        self._grpc_head: ResponseHead | None = None
        """The last response headers that were found to be gRPC. Most responses share one object."""

        self._address = address
        self._left = left
        self._timed: set[Call] = set()
        self._tick_s = 0.0
        self._wake_s = math.inf
        self._timer: asyncio.TimerHandle | None = None
        self._is_given_up = False

    # -- asyncio.Protocol --------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """Send the connection preface and start the timer."""
        super().connection_made(transport)
        self._look()

    def connection_lost(self, exc: Exception | None) -> None:
        """Fail all calls in progress."""
        self._end("" if exc is None else reason_of(exc))
        if not self.gone.done():
            self.gone.set_result(None)

    # -- for calls ---------------------------------------------------------------------------------------------------

    def limit(self, call: Call) -> None:
        """Enforce a call's deadline."""
        self._timed.add(call)
        if call.deadline_s < self._wake_s:
            self._wake_at(call.deadline_s)

    def unlimit(self, call: Call) -> None:
        """Stop tracking the deadline of a finished call."""
        self._timed.discard(call)

    def reset(self, stream: Stream[ResponseHead]) -> None:
        """Cancel a stream with RST_STREAM."""
        self.connection.reset(stream, ErrorCode.CANCEL)
        self._handle(self.connection.take_events())  # a queued request may have started

    def close(self) -> None:
        """Close the connection and cancel its calls. Pending output is flushed first."""
        self._write()
        for stream in self.connection.on_connection_lost():
            end_call(stream, CLOSED)
        self._stop()
        self.wants_to_write()

    def given_up(self) -> None:
        """Abandon a cancelled connection attempt. The connection may just have opened, but its socket is already closed."""
        self._is_given_up = True
        self._end("the connection attempt was cancelled")

    # -- internal ----------------------------------------------------------------------------------------------------

    def _handle(self, events: list[Event]) -> None:
        for event in events:
            stream = event.stream
            call = stream.owner
            if call is None:
                continue
            if type(event) is DataReceived:
                if stream.head is not self._grpc_head:
                    if not is_grpc(stream.head):
                        end_call(stream, without_status(stream.head))
                        self.reset(stream)
                        continue
                    self._grpc_head = stream.head
                call.take(event.data)
                if event.ended:
                    end_call(stream, Outcome(StatusCode.INTERNAL, "the call ended without a status"))
            elif type(event) is ResponseEnded:
                end_call(stream, outcome_of(stream.head, event.trailers))
            elif type(event) is StreamDrained:
                call.on_drained()
            elif type(event) is StreamReset:
                end_call(stream, self._reset_outcome(event.code))

        if self.connection.over:
            self._end(self.connection.reason)
            return
        if self.connection.leaving:
            self._left(self)
        if self.connection.has_output:
            self.wants_to_write()

    def _reset_outcome(self, code: int) -> Outcome:
        if code == ErrorCode.REFUSED_STREAM:
            why = self.connection.farewell or "the server is at its stream limit or is shutting down"
            return UnprocessedOutcome(StatusCode.UNAVAILABLE, f"{self._address} refused the call: {why}")
        name = ErrorCode(code).name if code in _ERROR_CODES else f"{code:#x}"
        return Outcome(_CODES.get(code, StatusCode.INTERNAL), f"the call was reset: {name}")

    def _end(self, why: str) -> None:
        """Fail all calls because the connection has ended."""
        self.why = self.why or self.connection.farewell or why or "the server closed it"
        outcome = Outcome(StatusCode.UNAVAILABLE, f"the connection to {self._address} has ended: {self.why}")
        for stream in self.connection.on_connection_lost():
            end_call(stream, outcome)
        self._stop()
        self.wants_to_write()

    def _stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._left(self)

    def _write(self) -> None:
        if self._is_given_up:
            return
        super()._write()
        if self.connection.over:
            # `close` alone would wait for the server to read everything. Deferred, because uvloop flushes at the end of an
            # iteration.
            self.loop.call_soon(self._transport.abort)

    def _wake_at(self, time_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._wake_s = time_s
        self._timer = self.loop.call_at(time_s, self._wake)

    def _wake(self) -> None:
        late_s = self.loop.time() - self._wake_s
        if late_s > STOOD_STILL_S:
            self._timer = self.loop.call_later(DEADLINES_S, self._look)
        else:
            self._look()

    def _look(self) -> None:
        """Cancel the calls whose deadline has passed, and run the keepalive checks."""
        now_s = self.loop.time()
        for call in [each for each in self._timed if each.deadline_s <= now_s]:
            call.cancel(OUT_OF_TIME)
        if now_s >= self._tick_s:
            self.tick()
            self._tick_s = self.connection.next_tick_ms(now_s * 1000) / 1000
        if self.connection.over:
            self._end(self.connection.reason)
            return
        first_s = min((each.deadline_s for each in self._timed), default=math.inf)
        self._wake_at(max(min(first_s, self._tick_s), now_s + DEADLINES_S))
