"""Non-gRPC requests over HTTP/2. The same handlers serve them as for HTTP/1.1: a direct callback or an ASGI application."""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterable, MutableMapping
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, Protocol
from urllib.parse import unquote

from cluster.foundation.http2.endpoint import Stream
from cluster.foundation.http2.frames import ErrorCode
from cluster.foundation.http2.headers import RequestHead, literal
from cluster.foundation.http2.server.admission_queue import AdmissionQueue
from cluster.foundation.http2.server.response_budget import HELD, READ_BYTES, WRITE_BYTES
from cluster.foundation.logs import log_event

if TYPE_CHECKING:
    from cluster.foundation.http2.server.protocol import Http2Protocol

logger = logging.getLogger(__name__)

Message = MutableMapping[str, Any]
Send = Callable[[Message], Awaitable[None]]
App = Callable[[Any, Callable[[], Awaitable[Message]], Send], Awaitable[None]]


class Exchange(Protocol):
    """The interface through which a handler responds to one request, over HTTP/1.1 or HTTP/2."""

    def answer(self, status: int, headers: Iterable[tuple[bytes, bytes]], body: bytes) -> None:
        """Send the complete response, unless the client has disconnected."""
        ...

    def go_on(self, rest: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run the rest of the handler in a task."""
        ...


FastPathApp = Callable[[MutableMapping[str, Any], bytes, Exchange], bool]
"""A fast-path handler. It takes the scope and body of a complete request, and responds later through `Exchange.answer`. It
returns False, without side effects, to pass the request to the ASGI application.
"""

CONTINUE: Final = literal(b":status", b"100")
LINES_KEPT_MAX: Final = 256
"""The size of the cache of encoded response headers. Most headers recur in every response."""
PLAIN: Final = "a plain HTTP request"
PLAIN_OF_STRANGER: Final = "a plain HTTP request of a caller without an account"
"""The routing results for requests that are not gRPC calls."""
REQUEST_BYTES: Final = 1024
"""The memory overhead of a request, excluding its headers and body."""


async def send_whole(send: Send, status: int, headers: Iterable[tuple[bytes, bytes]], body: bytes = b"") -> None:
    """Send a complete ASGI response with a single body message."""
    await send({"type": "http.response.start", "status": status, "headers": headers})
    await send({"type": "http.response.body", "body": body})


async def not_served(_scope: Any, _receive: Any, send: Send) -> None:
    """The default ASGI application, which rejects every request."""
    await send_whole(send, 415, [(b"content-type", b"text/plain")], b"this port speaks gRPC\n")


def never(_scope: Any, _body: bytes, _exchange: Exchange) -> bool:
    """The default `FastPathApp`, which declines every request."""
    return False


class Request:
    """One non-gRPC request on an HTTP/2 stream, adapted to ASGI.

    line: the admission queue in which the request waits, if its client is unauthenticated.
    """

    __slots__ = ("_arrived", "_awaits_consent", "_kept_bytes", "_line", "_parts", "_protocol", "_room", "_stream", "_task")

    def __init__(
        self, protocol: Http2Protocol, stream: Stream[RequestHead], ended: bool, line: AdmissionQueue | None = None
    ) -> None:
        self._protocol = protocol
        self._line = line
        self._stream = stream

        self._parts: deque[tuple[bytes, bool]] = deque()
        if ended:
            self._parts.append((b"", True))
        self._awaits_consent = (b"expect", b"100-continue") in stream.head.headers
        """Whether the client waits for `100 Continue` before it sends the body."""

        self._arrived: asyncio.Event | None = None
        self._room: asyncio.Event | None = None
        self._task: asyncio.Task[None] | None = None
        self._kept_bytes = 0
        """The bytes of the response that the application still holds."""

        if line is None:
            protocol.loop.call_soon(self.begin)  # deferred, because the body may be in the same read
        else:
            line.join(self)

    @property
    def held_bytes(self) -> int:
        """The memory that the request occupies."""
        head = self._stream.head
        return REQUEST_BYTES + len(head.path) + sum([len(name + value) for name, value in head.headers]) + self._stream.unread

    @property
    def answer_bytes(self) -> int:
        """The size to reserve for the response until it is ready."""
        return READ_BYTES if self._stream.head.method in (b"GET", b"HEAD") else WRITE_BYTES

    @property
    def untaken_bytes(self) -> int:
        """The bytes of the response that the client has not read yet."""
        return max(self._kept_bytes, self._stream.unsent_bytes)

    def refuse(self) -> None:
        """Reject the request with REFUSED_STREAM, so that the client can retry it."""
        self._protocol.connection.reset(self._stream, ErrorCode.REFUSED_STREAM)
        self._protocol.wants_to_write()

    def take(self, data: bytes, ended: bool) -> None:
        """Receive a chunk of the request body."""
        self._parts.append((data, ended))
        if self._line is not None:
            self._line.weigh(self)
        if self._arrived is not None:
            self._arrived.set()

    def on_drained(self) -> None:
        """Wake the application once the stream's send queue is empty."""
        if self._room is not None:
            self._room.set()

    def cancel(self) -> None:
        """Cancel the handler because the stream has closed."""
        if self._task is not None:
            self._task.cancel()

    def answer(self, status: int, headers: Iterable[tuple[bytes, bytes]], body: bytes) -> None:
        """Send the complete response."""
        connection = self._protocol.connection
        stream = self._stream
        connection.send_headers(stream, _header_block(status, headers))
        self._send_body(body)
        connection.finish(stream, None)
        self._release_reservation()

    def go_on(self, rest: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run the rest of the handler in a task that is cancelled with the stream."""
        self._task = self._protocol.loop.create_task(rest)
        if self._line is not None:
            self._task.add_done_callback(lambda _: self._release_reservation())
        if self._stream.closed:
            self._task.cancel()
        return self._task

    def begin(self) -> None:
        """Start the handler, or resume it after the request has been readmitted."""
        if self._stream.closed:
            return
        if self._arrived is not None:  # readmitted after its body arrived
            self._arrived.set()
            return
        if self._parts and self._parts[-1][1]:
            body = b"".join([data for data, _ in self._parts])
            if self._protocol.server.direct(self._scope(), body, self):
                self._protocol.connection.note_consumed(self._stream, len(body))
                return
        self.go_on(self._run())

    async def _run(self) -> None:
        try:
            await self._protocol.server.app(self._scope(), self._receive, self._send)
        except asyncio.CancelledError:
            # The stream has closed and nothing awaits this task. A stored exception would keep the body alive until the next
            # garbage collection.
            return
        except Exception:
            logger.exception("an HTTP request failed", log_event("http_request_failed"))
        if self._stream.last is None:  # no complete response, not even one that is blocked by flow control
            self._protocol.connection.reset(self._stream, ErrorCode.INTERNAL_ERROR)
            self._protocol.wants_to_write()

    def _scope(self) -> dict[str, Any]:
        head = self._stream.head
        path, _, query = head.path.partition(b"?")
        host = [(b"host", head.authority)] if head.authority else []
        return {
            "type": "http",
            "asgi": {"version": "3.0", "spec_version": "2.4"},
            "http_version": "2",
            "method": head.method.decode("latin-1"),
            "scheme": head.scheme.decode("latin-1"),
            "path": unquote(path.decode("latin-1")),
            "raw_path": path,
            "query_string": query,
            "root_path": "",
            "headers": [*host, *((name, value) for name, value in head.headers if name != b"host" or not host)],
            "client": self._protocol.client,
            "server": None,
        }

    async def _receive(self) -> Message:
        if self._awaits_consent and not self._parts:
            self._protocol.connection.send_headers(self._stream, CONTINUE)
            self._protocol.wants_to_write()
        self._awaits_consent = False

        while not self._parts:
            self._arrived = self._arrived or asyncio.Event()
            self._arrived.clear()
            self._step_aside()
            await self._arrived.wait()

        data, ended = self._parts.popleft()
        self._protocol.connection.note_consumed(self._stream, len(data))
        self._protocol.wants_to_write()
        if ended:
            self._parts.append((b"", True))  # later calls return the same end marker
            if self._line is not None and self._arrived is not None:  # it gave up its slot and must be readmitted
                self._arrived.clear()
                self._line.come_back(self)
                await self._arrived.wait()
                self._arrived = None
        return {"type": "http.request", "body": data, "more_body": not ended}

    async def _send(self, message: Message) -> None:
        connection = self._protocol.connection
        stream = self._stream
        if message["type"] == "http.response.start":
            connection.send_headers(stream, _header_block(message["status"], message.get("headers", ())))
            self._protocol.wants_to_write()
        else:
            self._send_body(message.get("body", b""))
            if message.get("more_body", False):
                self._step_aside()
            else:
                connection.finish(stream, None)
            self._release_reservation()

        if stream.unsent_bytes and stream.last is None:  # no `StreamDrained` event follows the last chunk
            self._room = self._room or asyncio.Event()
            self._room.clear()
            self._kept_bytes = message.get(HELD, 0)
            await self._room.wait()
            self._kept_bytes = 0
            self._release_reservation()

    def _send_body(self, body: bytes) -> None:
        """Send a part of the body. A response to HEAD has none (RFC 9110, section 9.3.2), whatever the handler supplies."""
        if self._stream.head.method != b"HEAD":
            self._protocol.connection.send_data(self._stream, body)

    def _release_reservation(self) -> None:
        if self._line is not None:
            self._line.release_reservation(self, is_wanted=not self._stream.closed)
        self._protocol.wants_to_write()

    def _step_aside(self) -> None:
        """Give up the slot in the admission queue, because this request may block indefinitely."""
        if self._line is not None:
            self._line.step_aside(self)
            self._protocol.wants_to_write()


def _header_block(status: int, headers: Iterable[tuple[bytes, bytes]]) -> bytes:
    return literal(b":status", b"%d" % status) + b"".join([_line(name, value) for name, value in headers])


@lru_cache(LINES_KEPT_MAX)
def _line(name: bytes, value: bytes) -> bytes:
    return literal(name.lower(), value)
