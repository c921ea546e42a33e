"""The client side of one gRPC call.

Invariant: a new exception is created for every raise. A stored one would refer to the call through its traceback, and the cycle
would keep both alive until the next garbage collection.
"""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from cluster.foundation.http2.endpoint import Stream
from cluster.foundation.http2.headers import ResponseHead
from cluster.foundation.http2.messages import PREFIX, PREFIX_BYTES, CallFailed, MessageReader, Outcome, frame_message
from cluster.foundation.http2.status import RpcError, StatusCode

if TYPE_CHECKING:
    from cluster.foundation.http2.client.channel import Http2Channel
    from cluster.foundation.http2.client.link import ClientLink

CANCELLED: Final = Outcome(StatusCode.CANCELLED, "the call was cancelled")
CLOSED: Final = Outcome(StatusCode.CANCELLED, "the connection was closed before the response arrived")
OUT_OF_TIME: Final = Outcome(StatusCode.DEADLINE_EXCEEDED, "timed out waiting for the response")
NUDGE_S: Final = 0.2
"""How long a write waits for a proxy before it nudges it. nginx may hold back a RST_STREAM until it receives another frame."""
_PROXY_HEADERS: Final = frozenset((b"date", b"server", b"via"))
"""Response headers that reverse proxies add, and that `cluster.foundation.http2.server.server` never sends in a gRPC
response.
"""


class UnprocessedOutcome(Outcome):
    """The outcome of a call that the server refused without processing it, so that a retry is safe."""

    __slots__ = ()


class Call:
    """The client side of one gRPC call in progress. It buffers received messages until the application reads them.

    outcome: the final status, or None while the call is in progress.
    deadline_s: the deadline, by the event loop's clock.
    """

    __slots__ = ("_link", "_messages", "_reader", "_room", "_stream", "_waiter", "deadline_s", "outcome")

    def __init__(self) -> None:
        self.outcome: Outcome | None = None
        self.deadline_s = math.inf
        self._link: ClientLink
        self._stream: Stream[ResponseHead] | None = None
        self._messages: deque[bytes] = deque()
        self._reader: MessageReader | None = None
        self._waiter: asyncio.Future[None] | None = None
        self._room: asyncio.Event | None = None

    def begin(self, link: ClientLink, head: bytes, data: bytes | None = None) -> None:
        """Send the headers. `data` is the complete request body, or None to leave the stream open."""
        self._link = link
        self._stream = link.connection.request(head, data)
        self._stream.owner = self
        link.wants_to_write()

    async def answer(self) -> bytes:
        """Wait for the single response of a unary call. Raises RpcError."""
        while self.outcome is None:
            await self._news()
        if self.outcome.code is not StatusCode.OK:
            raise RpcError(*self.outcome)
        if len(self._messages) != 1:
            raise RpcError(StatusCode.INTERNAL, f"expected one response message, got {len(self._messages)}")
        return self._messages[0]

    def cancel(self, outcome: Outcome = CANCELLED) -> None:
        """Cancel the call."""
        if self.outcome is None:
            if self._stream is not None:
                self._link.reset(self._stream)
            self.end(outcome)

    async def _news(self) -> None:
        """Wait for a message or the end of the call."""
        self._waiter = asyncio.get_running_loop().create_future()
        await self._waiter

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    # -- for the connection ------------------------------------------------------------------------------------------

    def take(self, data: bytes) -> None:
        """Receive a chunk of the response body. The fast path handles exactly one complete message."""
        size = len(data) - PREFIX_BYTES
        if self._reader is None and 0 <= size <= self._link.message_bytes_max and PREFIX.unpack_from(data) == (0, size):
            self._messages.append(data[PREFIX_BYTES:])
        else:
            if self._reader is None:
                self._reader = MessageReader(self._link.message_bytes_max, 0)
            try:
                self._messages += self._reader.feed(data)
            except CallFailed as failed:
                self.cancel(Outcome(failed.code, failed.details))
                return
            if not self._messages:
                assert self._stream is not None
                self._link.busy_s = self._link.connection.heard_ms / 1000
                self._link.let_come(self._stream, self._reader)
                return
        self._wake()

    def on_drained(self) -> None:
        """Wake the writer once the stream's send queue is empty."""
        if self._room is not None:
            self._room.set()

    def end(self, outcome: Outcome) -> None:
        """Record the call's final status. Messages that were already received can still be read."""
        self.outcome = outcome
        self._wake()
        self.on_drained()


class StreamCall(Call):
    """The client side of a bidirectional streaming call, which starts on the first `write` or `read`.

    unanswered_bytes: how much has been written since the server last sent data.

    Invariant: at most one task reads.
    """

    __slots__ = ("_channel", "_decode", "_encode", "_head", "_heard_s", "_is_cancelled", "unanswered_bytes")

    def __init__(
        self, channel: Http2Channel, head: Callable[[], bytes], encode: Callable[[Any], bytes], decode: Callable[[bytes], Any]
    ) -> None:
        super().__init__()
        self._channel = channel
        self._head = head
        self._encode = encode
        self._decode = decode
        self._heard_s = -1.0
        self._is_cancelled = False
        self.unanswered_bytes = 0

    @property
    def heard_s(self) -> float:
        """When a started call last received data or was kept from it, by the event loop's clock. Pings do not count."""
        if self._messages:  # until they are read, flow control may block the server
            return self._link.loop.time()
        return max(self._heard_s, self._link.busy_s)

    @property
    def is_proxied(self) -> bool:
        """Whether the response headers reveal a reverse proxy."""
        return self._stream is not None and any(name in _PROXY_HEADERS for name, _ in self._stream.head.headers)

    @property
    def is_cut(self) -> bool:
        """Whether the peer ended a started call in a way that does not imply that the server is gone."""
        return self.outcome is not None and not self._is_cancelled and (self.is_proxied or not self._link.connection.over)

    def cancel(self, outcome: Outcome = CANCELLED) -> None:
        """See `Call.cancel`."""
        self._is_cancelled |= self.outcome is None
        super().cancel(outcome)

    def take(self, data: bytes) -> None:
        """See `Call.take`."""
        self._heard_s = self._link.connection.heard_ms / 1000
        self.unanswered_bytes = 0
        super().take(data)

    def write_nowait(self, message: Any) -> None:
        """Queue a message on a call that has started and not ended."""
        assert self._stream is not None
        data = frame_message(self._encode(message))
        self.unanswered_bytes += len(data)
        self._link.connection.send_data(self._stream, data)
        self._link.wants_to_write()

    async def write(self, message: Any) -> None:
        """Send a message, and wait until flow control and the socket have accepted it. Raises RpcError."""
        stream = self._stream or await self._ensure_stream()
        if self.outcome is not None:
            raise self._error()

        self.write_nowait(message)
        while stream.unsent_bytes:
            if self._room is None:
                self._room = asyncio.Event()
            self._room.clear()
            try:
                async with asyncio.timeout(NUDGE_S if self.is_proxied else None):
                    await self._room.wait()
            except TimeoutError:
                self._link.connection.nudge()
                self._link.wants_to_write()
            if self.outcome is not None:
                raise self._error()

    async def read(self) -> Any:
        """The next message, or None when the server ended the call with OK. Raises RpcError."""
        stream = self._stream or await self._ensure_stream()
        while not self._messages:
            if self.outcome is not None:
                if self.outcome.code is not StatusCode.OK:
                    raise self._error()
                return None
            await self._news()
        message = self._messages.popleft()
        if not self._messages:
            self._link.let_come(stream, self._reader)
        return decode_response(message, self._decode)

    async def _ensure_stream(self) -> Stream[ResponseHead]:
        if self.outcome is None:
            link = await self._channel.ensure_connected()
            if self.outcome is None and self._stream is None:  # a reader and a writer may race to start the call
                self.begin(link, self._head())
        if self._stream is None:
            raise self._error()
        return self._stream

    def _error(self) -> RpcError:
        assert self.outcome is not None
        if self.outcome.code is StatusCode.OK:
            return RpcError(StatusCode.UNAVAILABLE, "the server ended the call")
        return RpcError(*self.outcome)


def end_call(stream: Stream[ResponseHead], outcome: Outcome) -> None:
    """End the call of a closed stream, and break the reference cycle between the two so that both are freed immediately."""
    call: Call | None = stream.owner
    if call is not None:
        stream.owner = None
        call.end(outcome)


def decode_response(message: bytes, decode: Callable[[bytes], Any]) -> Any:
    try:
        return decode(message)
    except Exception as error:  # each serialization library raises its own exception types
        raise RpcError(StatusCode.INTERNAL, f"cannot decode a message from the server: {type(error).__name__}") from None
