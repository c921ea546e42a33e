"""Assembles the handlers that serve documents over HTTP and WebSockets, on the gRPC port or on a separate one.

A request passes through `login_path`, `client_files` and `guard`, and is converted to operations in `http`. Common requests
take the fast path in `http.fast_path`.
"""

from __future__ import annotations

from collections.abc import Callable

from cluster.router.http.app import RULES, HttpEdge
from cluster.router.http.client_files import ClientFiles
from cluster.router.http.fast_path import FastPathHandler
from cluster.router.http.guard import App, Guard, Site
from cluster.router.http.login_path import LoginPath
from cluster.router.http.watch import SseWatches
from cluster.router.http.websocket_sessions import WebSocketSessions
from cluster.router.port_state import PortState
from cluster.router.sessions.session import Dependencies


class HttpService:
    """The complete HTTP stack for documents on one port: the ASGI application, its fast path, and WebSocket sessions.

    dependencies: what the node knows about the code of its spaces.
    policy: returns the Content Security Policy of a page, given its path.
    is_further: whether this is a separate HTTP port, which other nodes do not know.
    """

    def __init__(
        self, at: PortState, site: Site, dependencies: Dependencies, policy: Callable[[str], bytes], *, is_further: bool
    ) -> None:
        self._watches = SseWatches(at.backend, at.limits, at.unfinished)
        edge = HttpEdge(at.unary, at.identity, self._watches, dependencies.has_page, at.unfinished, at.webhooks)

        guard = Guard(
            edge,
            site,
            RULES,
            policy,
            has_account=edge.has_account,
            is_streamed=edge.is_upload,
            body_limit=edge.body_limit,
            unfinished=at.unfinished,
        )

        files = ClientFiles(guard, site, lambda: at.dependencies().sites)
        self.app: App = LoginPath(files, site, at.identity, at.dependencies)
        self.direct = FastPathHandler(guard, edge, at.unary).start
        """The fast-path handler, which is tried before `app`."""
        self.live = WebSocketSessions(
            at.backend, at.limits, at.identity, at.clock_ms, at.dependencies, site, at.unfinished, is_further=is_further
        )

    def leave(self, reason: str) -> None:
        """Redirect WebSockets and event streams to other gateways."""
        self._watches.leave()
        self.live.leave(reason)
