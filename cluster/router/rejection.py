"""Responds to connections that a gateway cannot serve: every call and request fails with an error that gives the next step.

Only the liveness check `/-/live` succeeds. Restarting a node because it has too many clients would just overload the next node.

Invariant: such a connection is closed soon, even if its client keeps it open, so that the client reconnects and can be served.
"""

from __future__ import annotations

import asyncio
import math
from http import HTTPStatus
from typing import Any, Final
from weakref import WeakKeyDictionary

from cluster.errors import ClusterError, Overloaded, Unauthenticated
from cluster.foundation.http2.server.asgi import send_whole
from cluster.foundation.http2.server.call import BidiStreamingMethod, Call, Method
from cluster.foundation.http2.server.server import Http2Server
from cluster.foundation.session.failures import failure_of
from cluster.router.calls import end, hear_first_message
from cluster.router.http.health import LIVE
from cluster.router.http.responses.errors import HttpResponse, error_answer

CONNECTIONS_MAX: Final = 32
"""How many connections are held for rejection. Above this, the oldest is closed, so that a health check always gets through."""
LIFE_S = 5.0
"""The maximum lifetime of such a connection: long enough for a distant client to send a request and read the response."""
CROWDED_RETRY_MS: Final = 1_000

_PLAIN_TEXT: Final = "this port requires TLS, but the client sent plaintext: give it the cluster's certificate and a token"
_USE_HTTPS: Final = b"this port requires TLS: use https://\n"

_ALIVE: Final[HttpResponse] = (HTTPStatus.OK, [(b"content-type", b"text/plain"), (b"content-length", b"3")], b"ok\n")


class RejectingServer(Http2Server):
    """A server that fails every gRPC call and HTTP request with a fixed error, except for the liveness check.

    error: the error for gRPC calls.
    description: the phrase that describes a rejected gRPC call in the node's log, such as "a call without TLS".
    answer: the response to HTTP requests.
    """

    def __init__(self, error: ClusterError, description: str, answer: HttpResponse) -> None:
        super().__init__(connections_max=CONNECTIONS_MAX, http1=self._http1, app=self._refuse_request)
        self._error = error
        self._what = description
        self._answer = answer
        self._refusal = BidiStreamingMethod(self._refuse_call)
        self._since: WeakKeyDictionary[object, float] = WeakKeyDictionary()
        """When each connection was first seen by a tick."""

    def method(self, path: str) -> Method:
        """Return the rejecting handler, for any path."""
        return self._refusal

    @property
    def room(self) -> int:
        """Always the full limit, because `admit` evicts the oldest connection."""
        return self.connections_max

    def admit(self) -> Http2Server | None:
        """Admit a connection, and evict the oldest one at the limit."""
        if len(self.connections) >= self.connections_max:
            oldest = min(self.connections, key=lambda each: self._since.get(each, math.inf))
            oldest.abort()
            self.forget(oldest)
        return super().admit()

    def _tick(self) -> None:
        now = self.loop.time()
        for connection in list(self.connections):
            if now - self._since.setdefault(connection, now) >= LIFE_S:
                connection.abort()
        super()._tick()

    async def _refuse_call(self, call: Call) -> None:
        await hear_first_message(call)
        end(call, self._error, self._what)

    async def _refuse_request(self, scope: Any, _receive: Any, send: Any) -> None:
        status, headers, body = _ALIVE if scope["path"] == LIVE else self._answer
        await send_whole(send, status, headers, body)

    async def _http1(self) -> asyncio.Protocol:
        return _Http1(self._answer)


class _Http1(asyncio.Protocol):
    """A minimal HTTP/1.1 protocol that sends a fixed response to the first bytes of a request and closes the connection."""

    def __init__(self, answer: HttpResponse) -> None:
        self._answer = answer
        self._transport: asyncio.Transport

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """Store the transport."""
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        """Respond with the error, or with 200 to a liveness check, and close the connection."""
        status, headers, body = _ALIVE if data.startswith(b"GET %b " % LIVE.encode()) else self._answer
        named = b"".join(b"%b: %b\r\n" % header for header in headers)
        phrase = HTTPStatus(status).phrase.encode()
        self._transport.write(b"HTTP/1.1 %d %b\r\n%bconnection: close\r\n\r\n%b" % (status, phrase, named, body))
        self._transport.close()


def without_tls() -> RejectingServer:
    """Build the server for plaintext clients on a TLS port."""
    headers = [(b"content-type", b"text/plain"), (b"content-length", b"%d" % len(_USE_HTTPS))]
    error = Unauthenticated(_PLAIN_TEXT, cause="plain_text")
    return RejectingServer(error, "a call without TLS", (HTTPStatus.BAD_REQUEST, headers, _USE_HTTPS))


def too_many_connections(connections_max: int) -> RejectingServer:
    """Build the server for clients above the gateway's connection limit."""
    error = Overloaded(
        f"this node is at its limit of {connections_max} client connections: use another node",
        retry_after_ms=CROWDED_RETRY_MS,
        bound="connections_max",
        limit=connections_max,
    )
    return RejectingServer(error, "a call above the connection limit", error_answer(failure_of(error)))
