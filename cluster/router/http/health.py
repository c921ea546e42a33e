"""HTTP health checks for containers, Kubernetes and load balancers: `/-/live` and `/-/ready`.

They report on this node, not the cluster, and need no authentication. They run before all other checks, because a prober may
address the node by any name or IP address.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from cluster.foundation.http2.server.asgi import send_whole
from cluster.router.http.guard import App, Receive, Scope, Send

LIVE: Final = "/-/live"
READY: Final = "/-/ready"
"""No space can be named `-`, so these paths do not shadow a document."""


class HealthPaths:
    """ASGI middleware that serves the liveness and readiness checks.

    ready: returns whether the node should receive new clients.
    """

    def __init__(self, app: App, ready: Callable[[], bool]) -> None:
        self._app = app
        self._ready = ready

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle one request."""
        path = scope.get("path")
        if scope["type"] != "http" or path not in (LIVE, READY) or scope["method"] not in ("GET", "HEAD"):
            await self._app(scope, receive, send)
            return
        serves = path == LIVE or self._ready()
        body = b"ok\n" if serves else b"this node is catching up, stopping, cut off, or closed after a restore; see its log\n"
        headers = [
            (b"content-type", b"text/plain; charset=utf-8"),
            (b"content-length", b"%d" % len(body)),
            (b"cache-control", b"no-store"),
        ]
        await send_whole(send, 200 if serves else 503, headers, body)
