"""An HTTP/1.1 server on a loopback socket: uvicorn in the running event loop, with the guard in front of an application.

Invariant: it listens only on loopback, because callers are not authenticated.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import socket
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from functools import partial
from typing import Any, Final

import uvicorn
from uvicorn.protocols.http.flow_control import service_unavailable
from uvicorn.protocols.http.h11_impl import RequestResponseCycle
from uvicorn.server import ServerState

from cluster.errors import ClusterError, Unavailable
from cluster.foundation.http2.dual_stack import unmap_address
from cluster.foundation.http2.listening import disable_nagle
from cluster.foundation.http2.server import descriptor_reserve
from cluster.foundation.http2.server.asgi import Exchange, FastPathApp, never
from cluster.foundation.http2.server.protocol import peer_name
from cluster.foundation.http2.server.response_budget import HELD, Backlog
from cluster.foundation.session.failures import failure_of
from cluster.router.auth.identity import InsecureHeader
from cluster.router.auth.token_identity import TokenIdentity
from cluster.router.auth.webhook_secrets import WebhookSecrets
from cluster.router.backend import Backend
from cluster.router.calls import Identity, find_auth_error
from cluster.router.http.connection import JOINED_BYTES_MAX, FastPathConnection
from cluster.router.http.date import DateMiddleware
from cluster.router.http.guard import App, Guard, GuardRules, Message, Site
from cluster.router.http.health import HealthPaths
from cluster.router.http.responses.errors import Headers, error_answer
from cluster.router.http.responses.page_policy import policy_of
from cluster.router.http.websocket_sessions import WebSocketConnection, WebSocketSessions
from cluster.router.http_service import HttpService
from cluster.router.limits import Limits
from cluster.router.port_state import PortState
from cluster.router.sessions.session import STOPPING, Clock, Dependencies

HOST: Final = "127.0.0.1"
BACKLOG: Final = 256
CONNECTIONS_MAX: Final = 2048
"""Above this limit, idle connections are closed for new ones. If none is idle, requests get status 503."""
REFUSED_MAX: Final = 32
"""How many excess connections get status 503. Further ones are closed immediately."""
IDLE_S: Final = 1.0
"""A connection is idle after this long without input, if it has no request in progress."""
HEAD_BYTES_MAX: Final = 32 * 1024
"""The size limit of a request line and its headers."""
HEAD_TIMEOUT_MS: Final = 10_000
"""A connection is closed if it does not deliver complete request headers within this time."""
KEEP_ALIVE_S: Final = 620
"""How long an idle connection stays open. A load balancer must close it first, or it may send a request just as the node closes
it. Google Cloud's balancers wait 600 s, which cannot be changed."""
GRACE_S: Final = 2

# it warns about every malformed request, so clients could flood the log
logging.getLogger("uvicorn.error").setLevel(logging.ERROR)


class Connection(FastPathConnection):
    """One HTTP/1.1 connection, with a timeout for request headers, a connection limit, and WebSocket upgrades.

    live: takes over connections that upgrade to WebSockets. If it is None, uvicorn handles upgrades.
    connections_max: the connection limit (see `CONNECTIONS_MAX`).
    crowded: the application that serves the connections above `connections_max`. If it is set, this class never closes a
    connection for exceeding the limit, because the listener that accepted the connection enforces a limit of its own.
    """

    def __init__(
        self,
        *args: Any,
        live: WebSocketSessions | None = None,
        connections_max: int = CONNECTIONS_MAX,
        crowded: App | None = None,
        **named: Any,
    ) -> None:
        super().__init__(*args, **named)
        self._waiting: asyncio.TimerHandle | None = None
        self._live = live
        self._connections_max = connections_max
        self._crowded = crowded
        self._heard_s = self.loop.time()
        self._upgraded: WebSocketConnection | None = None
        self._answered = False
        """Whether a WebSocket upgrade was rejected, after which all input is ignored."""
        self._backlog: Backlog | None = None
        """Created when a caller without an account first gets a large response."""
        if live is not None and isinstance(live.identity, TokenIdentity):
            self.app = self._serve

    async def _serve(self, scope: Any, receive: Any, send: Any) -> None:
        """Run the application once the previous response has drained, and account for the data that it holds for the client."""

        async def sending(message: Message) -> None:
            held_bytes = message.get(HELD, 0)
            if max(held_bytes, len(message.get("body", b""))) > JOINED_BYTES_MAX:
                self.before_much(scope["headers"])
            if self._backlog is None:
                await send(message)
                return
            self._backlog.hold(self, held_bytes)
            try:
                await send(message)
            finally:
                self._backlog.hold(self, 0)

        if self.flow.write_paused:
            await self.flow.drain()
        await self.config.loaded_app(scope, receive, sending)

    def before_much(self, request_headers: Headers) -> None:
        """Start accounting for unread responses if the caller has no account."""
        live = self._live
        if self._backlog is not None or live is None or not isinstance(live.identity, TokenIdentity):
            return
        metadata = tuple([(name.decode("latin-1"), value.decode("latin-1")) for name, value in request_headers])
        if not self.transport.is_closing() and find_auth_error(live.identity, peer_name(self.client), metadata) is not None:
            self._backlog = Backlog(live.unfinished.untaken, self.transport, is_paused=self.flow.write_paused)
            self.transport = self._backlog.transport
            if self.cycle is not None:
                self.cycle.transport = self.transport

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """Admit the connection, serve it with status 503, or close it, depending on the limits."""
        super().connection_made(transport)
        self.client = unmap_address(self.client)
        if descriptor_reserve.must_refuse(transport):
            transport.abort()
        elif len(self.connections) <= self._connections_max or self._replaces_idle():
            self._wait()
        elif self._crowded is not None or len(self.connections) <= self._connections_max + REFUSED_MAX:
            self.app = self._crowded or service_unavailable
            self.direct = never
            self._wait()
        else:
            transport.abort()

    def _replaces_idle(self) -> bool:
        """Close an idle connection, if there is one."""
        before_s = self.loop.time() - IDLE_S
        others = (each for each in self.connections if isinstance(each, Connection) and each is not self)
        idle = next((each for each in others if each.is_idle(before_s)), None)
        if idle is None:
            return False
        self.connections.discard(idle)
        idle.transport.close()
        return True

    def is_idle(self, before_s: float) -> bool:
        """Whether the connection has had no input since `before_s` and has no request in progress."""
        return self._heard_s <= before_s and self.is_free

    def data_received(self, data: bytes) -> None:
        """Pass input to the WebSocket, the fast path or uvicorn."""
        if self._upgraded is not None:
            self._upgraded.data_received(data)
            return
        self._heard_s = self.loop.time()
        if self._answered:
            return
        if self.start(data):
            self._stop_waiting()
        else:
            self._wait()
            super().data_received(data)

    def pause_writing(self) -> None:
        """Propagate backpressure to the current handler."""
        if self._backlog is not None:
            self._backlog.transport.pause()
        if self._upgraded is not None:
            self._upgraded.pause_writing()
        else:
            super().pause_writing()

    def resume_writing(self) -> None:
        """Flush queued output, then let the current handler resume."""
        if self._backlog is not None and not self._backlog.transport.resume():
            return
        if self._upgraded is not None:
            self._upgraded.resume_writing()
        else:
            super().resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        """Release the connection's resources."""
        self._stop_waiting()
        self.app = self.config.loaded_app  # break the reference cycle, which would keep the TLS buffers alive
        if self._backlog is not None:
            self._backlog.close()
        if self._upgraded is not None:
            self._upgraded.connection_lost()
        super().connection_lost(exc)

    def handle_websocket_upgrade(self, event: Any) -> None:
        """Upgrade to a WebSocket in place. uvicorn would replace this protocol, to which other objects already refer."""
        self._stop_waiting()
        if self._live is None:
            super().handle_websocket_upgrade(event)
            return

        self.connections.discard(self)
        try:
            self._upgraded = self._live.accept(self.transport, self.scope)
        except ClusterError as error:
            self._answered = True
            status, headers, body = error_answer(failure_of(error))
            named = b"".join(b"%b: %b\r\n" % header for header in headers)
            self.transport.write(b"HTTP/1.1 %d Refused\r\nconnection: close\r\n%b\r\n%b" % (status, named, body))
            self.transport.close()
            return

        if self.flow.write_paused:
            self._upgraded.pause_writing()
        early, _ = self.conn.trailing_data
        if early:
            self._upgraded.data_received(early)

    def _stop_waiting(self) -> None:
        if self._waiting is not None:
            self._waiting.cancel()
            self._waiting = None

    def _wait(self) -> None:
        if self._waiting is None:
            self._waiting = self.loop.call_later(HEAD_TIMEOUT_MS / 1000, self._look, self.cycle)

    def _look(self, before: RequestResponseCycle | None) -> None:
        self._waiting = None
        if self.is_free and self.timeout_keep_alive_task is None:
            if self.cycle is before:
                self.transport.close()
            else:
                self._wait()  # a request was served meanwhile, and the next one has started


class _Server(uvicorn.Server):
    """A uvicorn server without signal handlers or polling, because the node handles signals and should sleep when idle."""

    def __init__(self, config: uvicorn.Config) -> None:
        super().__init__(config)
        self.ended = asyncio.Event()

    async def main_loop(self) -> None:
        """Serve until `ended` is set.

        The original polls ten times a second, partly to update headers that are disabled here.
        """
        await self.ended.wait()

    @contextlib.contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Do not install signal handlers."""
        yield


def listen(port: int) -> socket.socket:
    """Create a listening socket on loopback. Port 0 selects a free port. Raises OSError."""
    listening = disable_nagle(socket.socket(socket.AF_INET, socket.SOCK_STREAM))
    listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        listening.bind((HOST, port))
        listening.listen(BACKLOG)
    except OSError:
        listening.close()
        raise
    return listening


def settings_of(
    app: App, connections_max: int = CONNECTIONS_MAX, live: WebSocketSessions | None = None, direct: FastPathApp = never
) -> uvicorn.Config:
    """The uvicorn configuration for all of a node's HTTP servers. `live` handles WebSockets, and `direct` is the fast path."""
    protocol: Any = partial(Connection, live=live, direct=direct, connections_max=connections_max)
    return uvicorn.Config(
        app,
        log_config=None,
        access_log=False,
        server_header=False,
        date_header=False,
        proxy_headers=False,
        lifespan="off",
        interface="asgi3",
        ws="none" if live is None else Connection,  # any value but "none" lets Connection handle upgrades
        http=protocol,
        h11_max_incomplete_event_size=HEAD_BYTES_MAX,
        timeout_keep_alive=KEEP_ALIVE_S,
        timeout_graceful_shutdown=GRACE_S,
    )


class HttpProtocols:
    """A factory of HTTP/1.1 protocols for connections that the gRPC server has accepted.

    It serves health checks even above the connection limit.

    ready: returns whether the node should receive new clients.
    keeps_alive: whether a connection stays open after a response.
    """

    def __init__(self, service: HttpService, ready: Callable[[], bool]) -> None:
        self._service = service
        self.app: App = DateMiddleware(HealthPaths(service.app, ready))
        self.direct = service.direct
        self.live = service.live
        self._crowded = HealthPaths(service_unavailable, ready)  # type: ignore[arg-type]
        self.keeps_alive = True
        self._config = settings_of(self._serve, live=self.live, direct=self._serve_directly)
        self._config.load()
        self._state = ServerState()

    def _serve_directly(self, scope: Any, body: bytes, exchange: Exchange) -> bool:
        return self.keeps_alive and self.direct(scope, body, exchange)

    async def _serve(self, scope: Any, receive: Any, send: Any) -> None:
        async def sending(message: Message) -> None:
            if not self.keeps_alive and message["type"] == "http.response.start":
                message["headers"] = [*message["headers"], (b"connection", b"close")]
            await send(message)

        await self.app(scope, receive, sending)

    def protocol(self) -> asyncio.Protocol:
        """Create the protocol for one connection."""
        protocol_class: Any = self._config.http_protocol_class
        protocol: asyncio.Protocol = protocol_class(self._config, self._state, {}, crowded=self._crowded)
        return protocol

    def stop(self, reason: str) -> None:
        """Close connections after their current requests, and redirect WebSockets and event streams to other gateways."""
        self._service.leave(reason)
        for connection in list(self._state.connections):
            connection.shutdown()


class _StandaloneServer(ABC):
    """The base class for HTTP servers that listen on a port of their own. A server can be started only once."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._server: _Server | None = None
        self._serving: asyncio.Task[None] | None = None

    async def start(self) -> int:
        """Start listening, and return the bound port. Raises Unavailable if the port cannot be bound."""
        assert self._server is None, "a server starts once"
        try:
            listening = listen(self._port)
        except OSError as error:
            raise Unavailable(f"cannot listen on {HOST}:{self._port} for HTTP: {error.strerror}") from error
        port: int = listening.getsockname()[1]
        self._server = _Server(self._settings(port))
        self._serving = asyncio.create_task(self._server.serve(sockets=[listening]))
        return port

    async def stop(self) -> None:
        """Stop accepting connections, and give the requests in progress GRACE_S to finish."""
        if self._server is None or self._serving is None:
            return
        self._server.ended.set()
        await self._serving
        self._server = None

    @abstractmethod
    def _settings(self, port: int) -> uvicorn.Config:
        """The uvicorn configuration to serve. `port` is the bound port, against which origins are validated."""


class HttpServer(_StandaloneServer):
    """A loopback HTTP server for any ASGI application, protected by a `Guard`."""

    def __init__(self, app: App, rules: GuardRules, port: int = 0, *, connections_max: int = CONNECTIONS_MAX) -> None:
        super().__init__(port)
        self._app = app
        self._rules = rules
        self._connections_max = connections_max

    def _settings(self, port: int) -> uvicorn.Config:
        return settings_of(DateMiddleware(Guard(self._app, Site(port), self._rules)), self._connections_max)


class HttpGateway(_StandaloneServer):
    """A server for documents on a separate HTTP port. Its operations do not count toward the gRPC port's limits.

    Other nodes do not know this port, so web pages that are served from it cannot fail over to other nodes.

    clock_ms, dependencies, origins: as for `Gateway`.
    """

    def __init__(
        self,
        backend: Backend,
        port: int = 0,
        *,
        limits: Limits | None = None,
        identity: Identity | None = None,
        clock_ms: Clock | None = None,
        dependencies: Callable[[], Dependencies] = Dependencies,
        origins: Collection[str] = (),
        webhooks: WebhookSecrets | None = None,
    ) -> None:
        super().__init__(port)
        self._entrance = PortState(backend, identity or InsecureHeader(HOST), limits, clock_ms, dependencies, webhooks=webhooks)
        self._origins = origins
        self._service: HttpService | None = None

    @property
    def streams(self) -> Counter[str]:
        """How many streams each principal has open."""
        return self._entrance.backend.streams

    def _settings(self, port: int) -> uvicorn.Config:
        at = self._entrance
        site = Site(port, listed=self._origins, space_at=at.dependencies().space_at)
        self._service = service = HttpService(at, site, at.dependencies(), self._policy, is_further=True)
        return settings_of(
            DateMiddleware(service.app), min(CONNECTIONS_MAX, at.limits.connections_max), service.live, service.direct
        )

    def _policy(self, path: str) -> bytes:
        dependencies = self._entrance.dependencies()
        return policy_of(path, dependencies.page_policies, dependencies.logins)

    async def stop(self) -> None:
        """Give the requests in progress GRACE_S to finish. The outcome of the others is unknown."""
        if self._service is not None:
            self._service.leave(STOPPING)
        await super().stop()
        self._entrance.unary.close()
