"""One gRPC call, as its handler sees it, and the two kinds of methods that a server has.

A usual unary call needs no task: its method may have a direct handler, which answers by a callback. Everything else runs in a
task of its own, which ends with its stream.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from cluster.http2.endpoint import Stream
from cluster.http2.headers import RequestHead
from cluster.http2.messages import (
    PREFIX,
    PREFIX_BYTES,
    RESPONSE_HEAD,
    TRAILERS_OK,
    CallFailed,
    MessageReader,
    Packed,
    framed,
    trailers,
)
from cluster.http2.status import Metadata, StatusCode
from cluster.logs import log_event

if TYPE_CHECKING:
    from cluster.http2.protocol import Http2Protocol

logger = logging.getLogger(__name__)

REST_S: Final = 30.0
REST_BYTES_PER_S: Final = 4096
"""A message that has begun may take so long, and a second more for each so many bytes that have come."""
STRANGERS_BYTES_MAX: Final = 16 * 1024
"""Of the message of a caller without an account: health checks and questions about the protocol are short."""
INTRODUCTION_BYTES_MAX: Final = 2 * 1024 * 1024
"""Of all that a connection holds until a message has shown that its caller has an account."""

Direct = Callable[[bytes, "Call"], bool]
"""Takes the request of a unary call and answers it later with `Call.answer`. False: it did nothing, the usual handler runs."""


class Single(NamedTuple):
    """A method whose caller sends one message. respond: gets that, and calls `Call.answer`, or `Call.write` for each of many
    answers. encode: makes bytes of what is written.
    """

    respond: Callable[[bytes, Call], Coroutine[Any, Any, None]]
    encode: Callable[[Any], bytes] = bytes
    direct: Direct | None = None


class Conversation(NamedTuple):
    """A method with messages in both directions. converse: calls `Call.read` and `Call.write`."""

    converse: Callable[[Call], Coroutine[Any, Any, None]]
    encode: Callable[[Any], bytes] = bytes
    decode: Callable[[bytes], Any] = bytes


Method = Single | Conversation
"""Where calls of one path go. When the handler returns, a call that it has not ended ends with OK."""


class Route:
    """What the headers of a call mean. Calls with the same headers share it. has_account: whether the caller has. is_lined:
    whether it has none, and shows a token. Without any, the answers are short.
    """

    __slots__ = ("has_account", "is_lined", "metadata", "method", "timeout_s", "window_bits")

    def __init__(
        self,
        method: Method,
        metadata: Metadata,
        timeout_s: float | None,
        window_bits: int,
        *,
        has_account: bool,
        is_lined: bool,
    ) -> None:
        self.method = method
        self.metadata = metadata
        self.timeout_s = timeout_s
        self.window_bits = window_bits
        self.has_account = has_account
        self.is_lined = is_lined


class Call:
    """One call under way."""

    __slots__ = (
        "_began",
        "_deadline",
        "_is_stranger",
        "_messages",
        "_protocol",
        "_reader",
        "_room",
        "_route",
        "_stream",
        "_task",
        "_timer",
        "_waiter",
    )

    def __init__(self, protocol: Http2Protocol, stream: Stream[RequestHead], route: Route) -> None:
        self._protocol = protocol
        self._stream = stream
        self._route = route
        self._deadline = None if route.timeout_s is None else protocol.loop.time() + route.timeout_s
        self._began = False
        self._is_stranger = not route.has_account
        self._reader: MessageReader | None = None
        self._messages: deque[bytes] | None = None
        self._waiter: asyncio.Future[None] | None = None
        self._room: asyncio.Future[None] | None = None
        self._task: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None

    # -- for handlers ------------------------------------------------------------------------------------------------

    def peer(self) -> str:
        """Who calls, as gRPC spells it."""
        return self._protocol.peer

    @property
    def metadata(self) -> Metadata:
        """The headers of the call."""
        return self._route.metadata

    @property
    def remaining_ms(self) -> float | None:
        """Until the caller's deadline, None when it set none."""
        return None if self._deadline is None else max(0.0, self._deadline - self._protocol.loop.time()) * 1000

    async def read(self) -> Any:
        """The next message of a conversation, or None when the caller sends no more. Raises what `decode` raises."""
        method = self._route.method
        assert isinstance(method, Conversation)
        while not self._messages:
            if self._stream.ended:
                return None
            self._waiter = self._protocol.loop.create_future()
            await self._waiter
        message = self._next()
        if message is None:
            raise asyncio.CancelledError  # as for every handler whose call has failed
        if not self._messages:
            self._protocol.let_come(self._stream, self._reader)
        return method.decode(message)

    async def write(self, message: Any) -> None:
        """Send a message. Returns when the peer's windows and the socket have taken it."""
        self._send(self._route.method.encode(message))
        if self._stream.unsent_bytes:
            self._room = self._protocol.loop.create_future()
            await self._room

    @property
    def unsent_bytes(self) -> int:
        """How much of what was written the peer's windows and the socket have not taken yet."""
        return self._stream.unsent_bytes

    def prove(self) -> None:
        """A message has shown that the caller has an account."""
        self._is_stranger = False
        self._protocol.has_account = True
        if self._stream.at_end is not None:
            self._stream.at_end()
            self._stream.at_end = None

    def answer(self, message: bytes) -> None:
        """The one message of a unary call, and its end."""
        self._protocol.connection.answer(self._stream, RESPONSE_HEAD, framed(message), TRAILERS_OK)
        self._protocol.wants_to_write()

    def go_on(self, rest: Coroutine[Any, Any, None]) -> None:
        """Run a handler in a task, or what a direct handler could not finish at once."""
        if self._stream.closed:
            rest.close()
            return
        loop = self._protocol.loop
        self._task = loop.create_task(self._run(rest))
        if self._deadline is not None:
            self._timer = loop.call_at(self._deadline, self._out_of_time)

    def finish(self, code: StatusCode, details: str = "", metadata: Metadata = ()) -> None:
        """End the call. Does nothing if it has ended."""
        connection = self._protocol.connection
        end = trailers(code, details, metadata) if code or metadata else TRAILERS_OK
        connection.finish(self._stream, end if self._began else RESPONSE_HEAD + end)
        self._protocol.wants_to_write()

    # -- for the connection ------------------------------------------------------------------------------------------

    def begin(self, ended: bool) -> None:
        """The headers are here."""
        if isinstance(self._route.method, Conversation):
            self.go_on(self._route.method.converse(self))
        elif ended:
            self.finish(StatusCode.INTERNAL, "the call has no message")

    def take(self, data: bytes, ended: bool) -> None:
        """A part of the body. The usual case is one whole message."""
        if ended and self._reader is None and self._messages is None and self._task is None:
            size = len(data) - PREFIX_BYTES
            if 0 <= size <= self._protocol.server.message_bytes_max and PREFIX.unpack_from(data) == (0, size):
                self._take_only(data[PREFIX_BYTES:])
                return
        try:
            if self._reader is None:
                self._reader = MessageReader(self._protocol.server.message_bytes_max, self._route.window_bits)
            messages = self._reader.feed(data) if data else []
            if ended and self._reader.size:
                raise CallFailed(StatusCode.INTERNAL, "the last message is cut off")
            self._await_rest(self._reader, begins=bool(messages))
        except CallFailed as failed:
            self._fail(failed)
            return
        if self._messages is None:
            self._messages = deque()
        self._messages += messages
        if not self._messages:
            self._protocol.let_come(self._stream, self._reader)
        if self._task is None:
            if ended and len(self._messages) == 1:
                if (only := self._next()) is not None:
                    self._take_only(only)
            elif ended or len(self._messages) > 1:
                self.finish(StatusCode.INTERNAL, "the call must have one message")
        elif self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    def drained(self) -> None:
        """Everything that was written has left."""
        if self._room is not None and not self._room.done():
            self._room.set_result(None)

    def cancel(self) -> None:
        """The stream is gone."""
        self._protocol.incomplete.pop(self, None)
        if self._task is not None:
            self._task.cancel()

    def look(self, waited_s: float) -> None:
        """End the call if a message has been missing its rest for too long. A slow client has more time for what is large."""
        if self._stream.closed:
            self._protocol.incomplete.pop(self, None)
        elif self._messages:  # it waits for the handler, and not for the caller
            self._protocol.incomplete[self] = self._protocol.loop.time()
        elif waited_s > REST_S + (self._reader.size / REST_BYTES_PER_S if self._reader is not None else 0):
            self._fail(CallFailed(StatusCode.INVALID_ARGUMENT, "the rest of a message did not come in time", "message_time"))

    # -- inside ------------------------------------------------------------------------------------------------------

    def _await_rest(self, reader: MessageReader, *, begins: bool) -> None:
        """Note whether a message is not whole. begins: whether it is another one than before. Raises CallFailed if there is no
        room for it.
        """
        protocol = self._protocol
        incomplete, server = protocol.incomplete, protocol.server
        is_full = bool(reader.size) and server.unfinished.is_full
        if self._is_stranger:
            if self._stream.head.path == server.introducing:
                is_full |= not protocol.has_account and protocol.connection.unread_bytes > INTRODUCTION_BYTES_MAX
            elif max(self._stream.unread, reader.size + reader.lacks) > STRANGERS_BYTES_MAX:
                # Not in a variable: with its traceback it would keep the message until the next garbage collection.
                raise server.doubt(protocol.peer, self._route.metadata) or CallFailed(StatusCode.UNAVAILABLE, "try again")
        if is_full:
            raise CallFailed(StatusCode.RESOURCE_EXHAUSTED, "too many messages are unfinished here", "unfinished_bytes")
        if not reader.size:
            incomplete.pop(self, None)
            return
        if begins or self not in incomplete:
            incomplete[self] = protocol.loop.time()

    def _next(self) -> bytes | None:
        """Take the next message. None if it cannot be unpacked: then the call has failed."""
        assert self._messages, "one has come"
        message = self._messages.popleft()
        if type(message) is not Packed:
            return message
        assert self._reader is not None, "it has made the message"
        try:
            return self._reader.plain(message)
        except CallFailed as failed:
            self._fail(failed)
            return None

    def _take_only(self, message: bytes) -> None:
        """The request of a call that has one."""
        if self._is_stranger:
            self._protocol.incomplete.pop(self, None)
        method = self._route.method
        if isinstance(method, Conversation):
            self._messages = deque((message,))
        elif method.direct is None or not method.direct(message, self):
            self.go_on(method.respond(message, self))

    async def _run(self, rest: Coroutine[Any, Any, None]) -> None:
        """Nothing that a handler raises reaches the caller but its class: handlers answer for their errors themselves."""
        try:
            await rest
            self.finish(StatusCode.OK)
        except asyncio.CancelledError:  # by `cancel`, or because what the handler waited for was given up
            # Nobody waits for this task. If it kept the error, that would keep everything here until the next garbage
            # collection.
            self.finish(StatusCode.CANCELLED, "the call was given up")
        except Exception as error:
            logger.exception(
                "a handler of %(method)s failed", log_event("call_failed", method=self._stream.head.path.decode("latin-1"))
            )
            self.finish(StatusCode.UNKNOWN, f"unexpected {type(error).__name__}")
        finally:
            if self._timer is not None:
                self._timer.cancel()

    def _send(self, message: bytes) -> None:
        connection = self._protocol.connection
        if not self._began:
            self._began = True
            connection.send_headers(self._stream, RESPONSE_HEAD)
        connection.send_data(self._stream, framed(message))
        self._protocol.wants_to_write()

    def _fail(self, failed: CallFailed) -> None:
        self.finish(failed.code, failed.details, self._protocol.server.explain(failed))
        self.cancel()

    def _out_of_time(self) -> None:
        self._fail(CallFailed(StatusCode.DEADLINE_EXCEEDED, "the deadline is over"))


def refuse(protocol: Http2Protocol, stream: Stream[RequestHead], failed: CallFailed) -> None:
    """Answer a request that does not become a call."""
    protocol.connection.finish(stream, RESPONSE_HEAD + trailers(failed.code, failed.details, protocol.server.explain(failed)))
