"""The HTTP server of `moot dev`, which serves the UI, the documents and a JSON API.

The API is in api.py. All other paths serve a document (/dev/KEY/...) or the browser client, as on a real node; see
router/http/app.py. At SPACE.localhost, every path belongs to that space's public page; see router/http/virtual_hosts.py.

Invariant: there is one event loop, so the node handles one call at a time.
"""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import Callable
from importlib import resources
from typing import Any, Final
from urllib.parse import quote

import msgspec
import uvicorn
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from cluster.errors import (
    ClusterError,
    Unauthenticated,
    UnknownDocument,
)
from cluster.foundation.guests import is_guest
from cluster.foundation.session.operations import Failure, Operation, Reply
from cluster.foundation.session.trace_context import Fields
from cluster.router.auth.guest_admission import GuestAdmission
from cluster.router.auth.identity import Caller, principals_of
from cluster.router.auth.webhook_secrets import WebhookSecrets
from cluster.router.http.app import RULES, HttpEdge
from cluster.router.http.client_files import ClientFiles
from cluster.router.http.guard import Guard, Receive, Scope, Send, Site
from cluster.router.http.login_path import LoginPath
from cluster.router.http.responses.error_pages import CREATE
from cluster.router.http.responses.errors import NOT_FOUND
from cluster.router.http.watch import SseWatches
from cluster.router.http.websocket_sessions import WebSocketSessions
from cluster.router.http_server import HOST, settings_of
from cluster.router.limits import Limits
from cluster.router.sessions.session import STOPPING, Dependencies
from cluster.tools.devserver.api import TICK_MS, DevelopmentApi
from cluster.tools.devserver.development_node import SPACE, DevelopmentNode, principal_of
from cluster.tools.devserver.live_backend import DevelopmentBackend
from cluster.tools.devserver.node_workers import DevelopmentNodeWorkers
from cluster.tools.devserver.workers import DevelopmentWorkers
from cluster.tools.web_pages import PAGE_RULES, PageServer, handle_http_error, handle_internal_error

LOOK_MS: Final = 400
STOP_TIMEOUT_S: Final = 1
API: Final = "/api/"
FILES: Final = {
    "/": ("index.html", "text/html"),
    "/page.css": ("page.css", "text/css"),
    **{
        f"/{name}.js": (f"{name}.js", "text/javascript")
        for name in ("page", "viewer", "panels", "forms", "fields", "values", "log", "parts")
    },
}


class DocumentRequests:
    """An adapter that runs HTTP requests to documents on the development node.

    changed: called after each request, to refresh the UI.
    """

    def __init__(self, node: DevelopmentNode, changed: Callable[[], None]) -> None:
        self._node = node
        self._changed = changed

    def traceparent_of(self, metadata: Fields) -> str:
        """See gateway.http.Calls. The development server does not export traces."""
        return ""

    async def run(self, operation: Operation, remaining_ms: float | None, *, parent: str = "") -> Reply | Failure:
        """See gateway.http.Calls. The in-memory node responds immediately, or reports that no response is available yet."""
        reply = self._node.ask(operation)
        self._changed()
        if reply.failure is not None and reply.failure.reason == UnknownDocument.reason:
            where = f"/?key={quote(operation.key)}" + (f"&space={operation.space}" if operation.space != SPACE else "")
            message = f"there is no document {operation.key!r} yet: create it at {where}"
            return msgspec.structs.replace(NOT_FOUND, message=message, details={CREATE: where})
        return reply if reply.failure is None else reply.failure


class DevelopmentSpaces:
    """The spaces of a development node that admit guests. Implements `cluster.router.auth.guest_admission.Spaces`."""

    def __init__(self, node: DevelopmentNode) -> None:
        self._node = node

    def admits(self, space: str) -> bool:
        return self._node.admits_guests(space)

    def any_admits(self) -> bool:
        """Return True, because the next save may add the option."""
        return True


class AnyPrincipal:
    """An authenticator for development that trusts any claimed principal: `?as=alice` is alice@local."""

    def __init__(self, node: DevelopmentNode) -> None:
        self._guests = GuestAdmission(DevelopmentSpaces(node))

    def authenticate(self, peer: str, metadata: Any) -> Caller:
        """See gateway.calls.Identity."""
        names = [str(name) for name in principals_of(metadata)]
        if len(names) != 1:
            raise Unauthenticated("specify exactly one principal, as in ?as=alice")
        try:
            return Caller(principal_of(names[0]), guests=self._guests if is_guest(names[0]) else None)
        except ClusterError as error:
            raise Unauthenticated(error.message) from None


class DevelopmentServer:
    """The HTTP server of `moot dev`, which serves the UI and the documents of a development node.

    report_code: called when code is deployed or rejected.
    look_at_files: overrides `DevelopmentNode.look_at_files`.
    printed: receives the output and errors of the project's @worker functions. Those functions run only if `printed` is given.
    """

    def __init__(
        self,
        node: DevelopmentNode,
        report_code: Callable[[dict[str, Any]], None],
        look_at_files: Callable[[], bool] | None = None,
        printed: Callable[[str], None] | None = None,
        webhooks: WebhookSecrets | None = None,
    ) -> None:
        self._node = node
        self._api = DevelopmentApi(
            node,
            look_at_files or node.look_at_files,
            report_code,
            on_restart=lambda: self._sessions.leave(STOPPING),
            until_stopped=lambda events: self._server.until_stopped(events),
        )
        self._workers = None if printed is None else DevelopmentWorkers(node, printed, self._api.notify)
        self._node_workers: DevelopmentNodeWorkers | None = None
        self._webhooks = webhooks

        routes = [*(Route(path, _file, methods=["GET"]) for path in FILES), *self._api.routes]
        handlers: dict[Any, Any] = {
            ClusterError: self._api.error_response,
            HTTPException: handle_http_error,
            Exception: handle_internal_error,
        }
        self._app = Starlette(routes=routes, exception_handlers=handlers)

    async def serve(self, listening: socket.socket) -> None:
        """Serve on the loopback socket `listening` until the process is signalled to stop."""
        host, port = listening.getsockname()[:2]
        assert host == HOST, "only this machine may connect, because callers are not authenticated"
        site = Site(port, space_at=lambda name: self._node.hosts().get(name, ""))
        page = Guard(self._app, Site(port), PAGE_RULES)
        backend = DevelopmentBackend(self._node, self._api.notify)
        watches = SseWatches(backend, Limits())
        identity = AnyPrincipal(self._node)
        edge = HttpEdge(
            DocumentRequests(self._node, self._api.notify),
            identity,
            watches,
            lambda space: True,
            webhooks=self._webhooks,
        )
        guard = Guard(edge, site, RULES, self._node.page_policy, is_streamed=edge.is_upload, body_limit=edge.body_limit)
        files = ClientFiles(guard, site)
        documents = LoginPath(files, site, identity, self._dependencies)
        self._sessions = WebSocketSessions(backend, Limits(), identity, _unix_ms, self._dependencies, site)

        async def either(scope: Scope, receive: Receive, send: Send) -> None:
            is_page = scope["type"] != "http" or (_is_of_ui(scope["path"]) and not site.resolve_host(scope["headers"]))
            await (page if is_page else documents)(scope, receive, send)

        config = settings_of(either, live=self._sessions)
        config.timeout_graceful_shutdown = STOP_TIMEOUT_S
        server = self._server = PageServer(config)
        if self._workers is not None:
            self._node_workers = DevelopmentNodeWorkers(self._node, f"http://{host}:{port}", self._workers.report)
        ticking = asyncio.create_task(self._tick(server))
        try:
            await server.serve(sockets=[listening])
        finally:
            self._sessions.leave(STOPPING)
            watches.leave()
            ticking.cancel()
            if self._node_workers is not None:
                await self._node_workers.close()
        if ticking.done() and not ticking.cancelled():
            ticking.result()

    def _dependencies(self) -> Dependencies:
        """Return the gateway's dependencies. As in a deployed project, a page at a host name may use every space."""
        spaces = self._node.spaces
        return Dependencies(self._api.cluster_id, open_to_pages={space: {*spaces} for space in spaces})

    async def _tick(self, server: uvicorn.Server) -> None:
        """Periodically advance the node's clock and check for changed files."""
        passed_ms = 0
        try:
            while True:
                await asyncio.sleep(TICK_MS / 1000)
                self._node.tick()
                if self._workers is not None:
                    self._workers.take()
                passed_ms += TICK_MS
                if passed_ms >= LOOK_MS:
                    passed_ms = 0
                    if self._workers is not None:
                        self._workers.look_at_files()
                    if self._node_workers is not None:
                        self._node_workers.look_at_files()
                    self._api.look_at_files()
                self._api.notify()
        except Exception:
            server.should_exit = True  # without this task, the UI would show stale state
            raise


async def _file(request: Request) -> Response:
    name, kind = FILES[request.url.path]
    content = resources.files("cluster.tools.devserver").joinpath("static", name).read_bytes()
    return Response(content, media_type=kind)


def _is_of_ui(path: str) -> bool:
    return path in FILES or path.startswith(API)


def _unix_ms() -> int:
    return time.time_ns() // 1_000_000
