"""Serves HTTP on the gRPC port: HTTP/1.1 connections, including WebSockets, and non-gRPC requests over HTTP/2.

The HTTP stack is imported on the first request, in a thread so that the event loop is not blocked.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Any

from cluster.foundation.access import Access
from cluster.foundation.http2.server.asgi import Exchange
from cluster.router.auth.token_identity import TokenIdentity
from cluster.router.http.responses.page_policy import policy_of
from cluster.router.port_state import PortState

if TYPE_CHECKING:
    from cluster.router.http.guard import App
    from cluster.router.http.websocket_sessions import WebSocketConnection
    from cluster.router.http_server import HttpProtocols
    from cluster.router.sessions.session import Dependencies


class SharedPort:
    """The lazily loaded HTTP stack to which the gRPC server passes all non-gRPC traffic on its port.

    names, origins: the accepted host names and origins (see `guard.Site`).
    access, metrics: as for `Gateway`.
    """

    def __init__(
        self,
        entrance: PortState,
        names: Collection[str] | None,
        origins: Collection[str],
        access: Callable[[], Access],
        metrics: Callable[[], App] | None,
    ) -> None:
        self._entrance = entrance
        self._names = names
        self._origins = origins
        self._access = access
        self._metrics = metrics
        self._port = 0
        self._protocols: HttpProtocols | None = None
        self._loading = threading.Lock()

    def serve_as(self, port: int) -> None:
        """Set the bound port, which is used to validate the origin of requests."""
        self._port = port

    async def app(self, scope: Any, receive: Any, send: Any) -> None:
        """Serve one request as an ASGI application."""
        await (await self._load_protocols()).app(scope, receive, send)

    def direct(self, scope: Any, body: bytes, exchange: Exchange) -> bool:
        """Try the fast path. Returns False if the ASGI application must serve the request."""
        return self._protocols is not None and self._protocols.direct(scope, body, exchange)

    async def protocol(self) -> asyncio.Protocol:
        """Create the protocol for an HTTP/1.1 connection."""
        return (await self._load_protocols()).protocol()

    @property
    def pages(self) -> Collection[WebSocketConnection]:
        """The WebSockets whose sessions are open."""
        return self._protocols.live.opened if self._protocols is not None else ()

    def end_keep_alive(self) -> None:
        """See `Gateway.end_keep_alive`."""
        if self._protocols is not None:
            self._protocols.keeps_alive = False

    def stop(self, reason: str) -> None:
        """Close HTTP/1.1 connections after their current requests, and redirect WebSocket clients to other gateways."""
        if self._protocols is not None:
            self._protocols.stop(reason)

    def _policy(self, path: str) -> bytes:
        scheme = "ws" if self._names is None else "wss"
        dependencies = self._entrance.dependencies()
        nodes = [f"{scheme}://{address}" for address in dependencies.nodes]
        return policy_of(path, dependencies.page_policies, dependencies.logins, nodes)

    async def _load_protocols(self) -> HttpProtocols:
        if self._protocols is None:
            return await asyncio.to_thread(self._load_once, self._entrance.dependencies())
        return self._protocols

    def _load_once(self, dependencies: Dependencies) -> HttpProtocols:
        """Build one stack for all first requests, even canceled ones. A spare stack would be a dead reference cycle."""
        with self._loading:
            self._protocols = self._protocols or self._load(dependencies)
            return self._protocols

    def _load(self, dependencies: Dependencies) -> HttpProtocols:
        from cluster.router.http.guard import Site
        from cluster.router.http.metrics import MetricsPath
        from cluster.router.http_server import HttpProtocols
        from cluster.router.http_service import HttpService

        at = self._entrance
        site = Site(self._port, self._names, self._origins, space_at=dependencies.space_at)
        service = HttpService(at, site, dependencies, self._policy, is_further=False)
        if self._metrics is not None and isinstance(at.identity, TokenIdentity):
            service.app = MetricsPath(service.app, self._metrics, at.identity, self._access)
        return HttpProtocols(service, lambda: at.backend.ready)
