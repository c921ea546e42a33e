"""An HTTP/1.1 connection with a fast path for common requests. uvicorn parses and serves all others.

Invariant: only one request is in progress at a time, so uvicorn and `direct` never interleave, and responses stay in order.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Coroutine, Iterable
from typing import Any, Final
from urllib.parse import unquote

import h11
from uvicorn.protocols.http.h11_impl import STATUS_PHRASES, H11Protocol

from cluster.foundation.http2.server.asgi import FastPathApp, never
from cluster.foundation.logs import log_event
from cluster.router.http.fast_parser import ParsedRequest, whole_request
from cluster.router.http.responses.errors import Headers

logger = logging.getLogger(__name__)

JOINED_BYTES_MAX: Final = 64 * 1024
"""A larger body is written separately from its headers, to avoid a copy."""


class FastPathConnection(H11Protocol):
    """An extension of uvicorn's HTTP/1.1 protocol that serves common requests through a fast path, without creating an asyncio
    task.

    direct: the fast-path handler, which is tried before the application.
    """

    def __init__(self, *args: Any, direct: FastPathApp = never, **named: Any) -> None:
        super().__init__(*args, **named)
        self.direct = direct
        self._asked: ParsedRequest | None = None
        """The request that `direct` is serving."""
        self._early = b""
        """Pipelined input that arrived meanwhile."""
        self._free_since_s = 0.0
        """When the last fast-path response was sent."""
        self._closes = False
        """Whether the server is shutting down, so that the connection closes after this response."""

    @property
    def is_free(self) -> bool:
        """Whether no request is in progress."""
        return self._asked is None and (self.cycle is None or self.cycle.response_complete)

    def start(self, data: bytes) -> bool:
        """Try the fast path, and buffer further input until it responds. Returns False if uvicorn must parse the data."""
        if self._asked is not None:
            self._early += data
            self.flow.pause_reading()
            return True

        is_new = self.conn.their_state is h11.IDLE and not self.conn.trailing_data[0]
        if self.direct is never or not is_new or self.flow.write_paused:
            return False
        request = self._asked = whole_request(data)
        if request is None:
            return False

        path, _, query = request.target.partition(b"?")
        scope = {
            "type": "http",
            "method": request.method,
            "path": unquote(path.decode("ascii")),
            "raw_path": path,
            "query_string": query,
            "headers": request.headers,
            "client": self.client,
        }

        if self.direct(scope, request.body, self):
            return True
        self._asked = None
        return False

    def answer(self, status: int, headers: Iterable[tuple[bytes, bytes]], body: bytes) -> None:
        """Send the complete response to the fast-path request."""
        request = self._asked
        self._asked = None
        assert request is not None, "an exchange has only one response"
        if self.transport.is_closing():
            return
        lines = [b"HTTP/1.1 %d %b\r\n" % (status, STATUS_PHRASES.get(status, b"")), *[b"%b: %b\r\n" % each for each in headers]]
        if not request.stays_open:
            lines.append(b"Connection: close\r\n")
        head = b"".join(lines)
        if not head.count(b"\r") == head.count(b"\n") == len(lines):  # code in bundle format 1 can set any header
            logger.error("cannot send a response: one of its headers contains a line break", log_event("response_not_sent"))
            self.transport.close()
            return
        if len(body) <= JOINED_BYTES_MAX:
            self.transport.write(b"%b\r\n%b" % (head, body))
        else:
            self.before_much(request.headers)
            self.transport.write(head + b"\r\n")
            self.transport.write(body)
        if self._closes or not request.stays_open:
            self.transport.close()
            return
        self._free_since_s = self.loop.time()
        if self.timeout_keep_alive_task is None:
            self.timeout_keep_alive_task = self.loop.call_later(self.timeout_keep_alive, self.timeout_keep_alive_handler)
        if self._early:
            early = self._early
            self._early = b""
            try:
                self.flow.resume_reading()
                self.data_received(early)
            # abort as the event loop would; this runs within a turn of the node core, where an exception is fatal
            except Exception:
                logger.exception("an HTTP request failed", log_event("http_request_failed"))
                self.transport.abort()

    def before_much(self, request_headers: Headers) -> None:
        """A hook that is called before a large response is written to `transport`."""

    def go_on(self, rest: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run the rest of the handler in a task."""
        task = self.loop.create_task(rest)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)
        return task

    def timeout_keep_alive_handler(self) -> None:
        """Close an idle connection. Fast-path responses do not reset the timer, which is cheaper, so it may need rearming."""
        idle_s = 0.0 if self._asked is not None else self.loop.time() - self._free_since_s
        if idle_s < self.timeout_keep_alive:
            rest_s = self.timeout_keep_alive - idle_s
            self.timeout_keep_alive_task = self.loop.call_later(rest_s, self.timeout_keep_alive_handler)
        else:
            super().timeout_keep_alive_handler()

    def connection_lost(self, exc: Exception | None) -> None:
        """Drop the timer and the callback that refer to this connection. uvicorn cancels its timer only after a clean close."""
        super().connection_lost(exc)
        self._unset_keepalive_if_required()
        if self.cycle is not None:
            self.cycle.on_response = lambda: None

    def shutdown(self) -> None:
        """Close the connection after the current response."""
        if self._asked is None:
            super().shutdown()
        else:
            self._closes = True
