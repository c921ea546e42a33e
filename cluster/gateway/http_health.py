"""Health checks over HTTP, for containers, Kubernetes and load balancers: `/-/live` and `/-/ready`.

They ask this node, not the cluster, and need no proof of who asks. They are answered before anything else looks at a request,
because a prober addresses a node by whatever name or IP address it has.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from cluster.gateway.guard import App, Receive, Scope, Send
from cluster.http2.asgi import send_whole

LIVE: Final = "/-/live"
READY: Final = "/-/ready"
"""No space has the name `-`, so no document is hidden by these paths."""


class HealthPaths:
    """An ASGI application before another one. ready: see `cluster.gateway.backend.Backend`."""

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
        body = b"ok\n" if serves else b"this node does not reach the leaders that its clients need\n"
        headers = [
            (b"content-type", b"text/plain; charset=utf-8"),
            (b"content-length", b"%d" % len(body)),
            (b"cache-control", b"no-store"),
        ]
        await send_whole(send, 200 if serves else 503, headers, b"" if scope["method"] == "HEAD" else body)
