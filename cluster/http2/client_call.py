"""One gRPC call, as whoever makes it sees it.

Invariant: an error is made anew for whoever is told. One that was kept would refer to the frames that it passed, and so to the
call, and both would stay until the next garbage collection.
"""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from cluster.http2.endpoint import Stream
from cluster.http2.headers import ResponseHead
from cluster.http2.messages import PREFIX, PREFIX_BYTES, CallFailed, MessageReader, Outcome, framed
from cluster.http2.status import RpcError, StatusCode

if TYPE_CHECKING:
    from cluster.http2.client import Http2Channel
    from cluster.http2.client_link import ClientLink

CANCELLED: Final = Outcome(StatusCode.CANCELLED, "the call was given up")
CLOSED: Final = Outcome(StatusCode.CANCELLED, "the connection was given up before the answer came")
OUT_OF_TIME: Final = Outcome(StatusCode.DEADLINE_EXCEEDED, "no answer came in time")


class NotTaken(Outcome):
    """The server has not looked at the call, so it may be made again."""

    __slots__ = ()


class Call:
    """One call under way. It keeps the messages that have come until somebody takes them.

    outcome: how it has ended. deadline_s: by the loop's clock.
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
        """Send the headers. data: the whole body; None leaves it open."""
        self._link = link
        self._stream = link.connection.request(head, data)
        self._stream.owner = self
        link.wants_to_write()

    async def answer(self) -> bytes:
        """The only message of the server. Raises RpcError."""
        while self.outcome is None:
            await self._news()
        if self.outcome.code is not StatusCode.OK:
            raise RpcError(*self.outcome)
        if len(self._messages) != 1:
            raise RpcError(StatusCode.INTERNAL, f"the call has one answer, and {len(self._messages)} came")
        return self._messages[0]

    def cancel(self, outcome: Outcome = CANCELLED) -> None:
        """Give the call up."""
        if self.outcome is None:
            if self._stream is not None:
                self._link.reset(self._stream)
            self.end(outcome)

    async def _news(self) -> None:
        """Wait for a message, or the end."""
        self._waiter = asyncio.get_running_loop().create_future()
        await self._waiter

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    # -- for the connection ------------------------------------------------------------------------------------------

    def take(self, data: bytes) -> None:
        """A part of the body. The usual case is one whole message."""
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
                self._link.let_come(self._stream, self._reader)
                return
        self._wake()

    def drained(self) -> None:
        """Everything that was written has left."""
        if self._room is not None:
            self._room.set()

    def end(self, outcome: Outcome) -> None:
        """The call has ended. What has come before can still be read."""
        self.outcome = outcome
        self._wake()
        self.drained()


class StreamCall(Call):
    """A call with messages in both directions, which begins with the first `write` or `read`.

    Invariant: at most one task reads.
    """

    __slots__ = ("_channel", "_decode", "_encode", "_head")

    def __init__(
        self, channel: Http2Channel, head: Callable[[], bytes], encode: Callable[[Any], bytes], decode: Callable[[bytes], Any]
    ) -> None:
        super().__init__()
        self._channel = channel
        self._head = head
        self._encode = encode
        self._decode = decode

    async def write(self, message: Any) -> None:
        """Send a message. Returns when the server's windows and the socket have taken it. Raises RpcError."""
        stream = self._stream or await self._begun()
        if self.outcome is not None:
            raise self._error()
        self._link.connection.send_data(stream, framed(self._encode(message)))
        self._link.wants_to_write()
        while stream.unsent_bytes:
            if self._room is None:
                self._room = asyncio.Event()
            self._room.clear()
            await self._room.wait()
            if self.outcome is not None:
                raise self._error()

    async def read(self) -> Any:
        """The next message, or None when the server has ended the call with OK. Raises RpcError."""
        stream = self._stream or await self._begun()
        while not self._messages:
            if self.outcome is not None:
                if self.outcome.code is not StatusCode.OK:
                    raise self._error()
                return None
            await self._news()
        message = self._messages.popleft()
        if not self._messages:
            self._link.let_come(stream, self._reader)
        return decoded(message, self._decode)

    async def _begun(self) -> Stream[ResponseHead]:
        if self.outcome is None:
            link = await self._channel.connected()
            if self.outcome is None and self._stream is None:  # a reader and a writer may both begin
                self.begin(link, self._head())
        if self._stream is None:
            raise self._error()
        return self._stream

    def _error(self) -> RpcError:
        assert self.outcome is not None
        if self.outcome.code is StatusCode.OK:
            return RpcError(StatusCode.UNAVAILABLE, "the server has ended the call")
        return RpcError(*self.outcome)


def end_call(stream: Stream[ResponseHead], outcome: Outcome) -> None:
    """A stream has ended: let go of its call, so that both are freed at once."""
    call: Call | None = stream.owner
    if call is not None:
        stream.owner = None
        call.end(outcome)


def decoded(message: bytes, decode: Callable[[bytes], Any]) -> Any:
    try:
        return decode(message)
    except Exception as error:  # each library for messages has its own
        raise RpcError(StatusCode.INTERNAL, f"a message of the server cannot be read: {type(error).__name__}") from None
