"""Puts together what serves documents over HTTP and WebSockets, for the port of gRPC and for a port of their own.

A request passes `login_path`, `client_files` and `guard`, and becomes operations in `http`. The usual one takes the short way
of `http_direct`.
"""

from __future__ import annotations

from collections.abc import Callable

from cluster.gateway.client_files import ClientFiles
from cluster.gateway.entrance import Entrance
from cluster.gateway.guard import App, Guard, Site
from cluster.gateway.http import RULES, HttpEdge
from cluster.gateway.http_direct import DirectAnswers
from cluster.gateway.http_watch import Watches
from cluster.gateway.login_path import LoginPath
from cluster.gateway.websocket_sessions import WebSocketSessions


class HttpService:
    """has_page: see `Dependencies`. allows: see `Guard`. is_further: see `WebSocketSessions`."""

    def __init__(
        self, at: Entrance, site: Site, has_page: Callable[[str], bool], allows: Callable[[str], bytes], *, is_further: bool
    ) -> None:
        self._watches = Watches(at.backend, at.limits, at.unfinished)
        edge = HttpEdge(at.unary, at.identity, self._watches, has_page, at.unfinished)
        guard = Guard(edge, site, RULES, allows, has_account=edge.has_account, unfinished=at.unfinished)
        files = ClientFiles(guard, site, lambda: at.dependencies().sites)
        self.app: App = LoginPath(files, site, at.identity, at.dependencies)
        self.direct = DirectAnswers(guard, edge, at.unary).start
        """Is asked before the application."""
        self.live = WebSocketSessions(
            at.backend, at.limits, at.identity, at.clock_ms, at.dependencies, site, at.unfinished, is_further=is_further
        )

    def leave(self, reason: str) -> None:
        """Send WebSockets and followers of documents to other gateways."""
        self._watches.leave()
        self.live.leave(reason)
