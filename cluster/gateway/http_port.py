"""HTTP on the port of gRPC: connections that speak HTTP/1.1, WebSockets among them, and plain requests over HTTP/2.

Nothing of it is loaded before somebody asks, and then in a thread, since the event loop would stand still meanwhile.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Any, Final

from cluster.access import Access
from cluster.gateway.entrance import Entrance
from cluster.gateway.logins import allowed
from cluster.gateway.token_identity import TokenIdentity
from cluster.http2.asgi import Exchange

if TYPE_CHECKING:
    from cluster.gateway.guard import App
    from cluster.gateway.http_server import HttpProtocols
    from cluster.gateway.websocket_sessions import WebSocketConnection

NODES_NAMED_MAX: Final = 64
"""Nodes in the policy of a page, which is a header."""


class SharedPort:
    """What the server of gRPC hands HTTP to. names, origins: see `guard.Site`. access, metrics: see `Gateway`."""

    def __init__(
        self,
        entrance: Entrance,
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

    def serve_as(self, port: int) -> None:
        """The port is known: requests must be addressed to it."""
        self._port = port

    async def app(self, scope: Any, receive: Any, send: Any) -> None:
        """An ASGI application."""
        await (await self._loaded()).app(scope, receive, send)

    def direct(self, scope: Any, body: bytes, exchange: Exchange) -> bool:
        """See `cluster.http2.asgi.DirectApp`."""
        return self._protocols is not None and self._protocols.direct(scope, body, exchange)

    async def protocol(self) -> asyncio.Protocol:
        """Serves a connection that speaks HTTP/1.1."""
        return (await self._loaded()).protocol()

    @property
    def pages(self) -> Collection[WebSocketConnection]:
        """The WebSockets whose sessions are open."""
        return [each for each in self._protocols.live.connections if each.is_open] if self._protocols is not None else ()

    def stop(self, reason: str) -> None:
        """Answer what is under way, then close the connections that speak HTTP/1.1. Send WebSockets to other gateways."""
        if self._protocols is not None:
            self._protocols.stop(reason)

    def _allows(self, path: str) -> bytes:
        scheme, dependencies = "ws" if self._names is None else "wss", self._entrance.dependencies()
        nodes = [f"{scheme}://{address}" for address in dependencies.nodes[:NODES_NAMED_MAX]]
        return allowed(path, dependencies.logins, nodes)

    async def _loaded(self) -> HttpProtocols:
        if self._protocols is None:
            protocols = await asyncio.to_thread(self._load, self._entrance.dependencies().has_page)
            self._protocols = self._protocols or protocols
        return self._protocols

    def _load(self, has_page: Callable[[str], bool]) -> HttpProtocols:
        from cluster.gateway.guard import Site
        from cluster.gateway.http_metrics import MetricsPath
        from cluster.gateway.http_server import HttpProtocols
        from cluster.gateway.http_service import HttpService

        at = self._entrance
        service = HttpService(at, Site(self._port, self._names, self._origins), has_page, self._allows, is_further=False)
        if self._metrics is not None and isinstance(at.identity, TokenIdentity):
            service.app = MetricsPath(service.app, self._metrics, at.identity, self._access)
        return HttpProtocols(service, lambda: at.backend.ready)
