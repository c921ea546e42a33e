"""Serves a node's metrics at `/-/metrics` on the client port of a secure cluster, for a remote Prometheus.

The path requires the same role as AdminService.GetCounters, which returns the same data. A scraper may address a node by any
name or IP address, so Host is not checked. That is safe, because a cross-site request has no token.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from cluster.errors import ClusterError, Unauthenticated
from cluster.foundation.access import Access
from cluster.foundation.http2.server.asgi import send_whole
from cluster.foundation.http2.server.protocol import peer_name
from cluster.foundation.session.failures import failure_of
from cluster.router.auth import audit
from cluster.router.auth.roles import check_role
from cluster.router.auth.token_identity import TokenIdentity
from cluster.router.http.guard import App, Receive, Scope, Send
from cluster.router.http.responses.errors import error_answer

METRICS: Final = "/-/metrics"
SAME_AS: Final = "GetCounters"


class MetricsPath:
    """ASGI middleware that serves `/-/metrics` to authorized callers.

    load: builds the metrics application. It is slow, so it is called on the first authorized request.
    access: returns the current access configuration.
    """

    def __init__(self, app: App, load: Callable[[], App], identity: TokenIdentity, access: Callable[[], Access]) -> None:
        self._app = app
        self._load = load
        self._shown: App | None = None
        self._identity = identity
        self._access = access

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle one request."""
        if scope["type"] != "http" or scope["path"] != METRICS or scope["method"] != "GET":
            await self._app(scope, receive, send)
            return
        try:
            self._check(scope)
        except ClusterError as error:
            await send_whole(send, *error_answer(failure_of(error)))
            return
        if self._shown is None:
            self._shown = await asyncio.to_thread(self._load)
        await self._shown(scope, receive, send)

    def _check(self, scope: Scope) -> None:
        """Authenticate, authorize and audit the request. Raises Unauthenticated or PermissionDenied."""
        client = scope.get("client")
        address = (client or ("",))[0]
        metadata = [(name.decode("latin-1"), value.decode("latin-1")) for name, value in scope["headers"]]

        try:
            caller = self._identity.authenticate(peer_name(client), metadata)
        except Unauthenticated as error:
            audit.failed_proof(address, SAME_AS, error.details.get("cause", ""))
            raise

        outcome = "ok"
        try:
            caller.check("")
            check_role(self._access(), caller.principal, SAME_AS, {})
        except ClusterError as error:
            outcome = error.reason
            raise
        finally:
            audit.admin_call(caller.principal, address, SAME_AS, {}, outcome)
