"""Adds the Date header to HTTP responses (RFC 9110, section 6.6.1).

uvicorn sets it only from its polling loop, which is disabled here, and does not serve HTTP/2.
"""

from __future__ import annotations

import time
from email.utils import formatdate
from functools import lru_cache

from cluster.router.http.guard import App, Message, Receive, Scope, Send


class DateMiddleware:
    """ASGI middleware that adds the Date header to every response."""

    def __init__(self, app: App) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle one request."""

        async def sending(message: Message) -> None:
            if message["type"] == "http.response.start":
                message["headers"] = [*message.get("headers", ()), (b"date", date())]
            await send(message)

        await self._app(scope, receive, sending)


def date() -> bytes:
    """The current time, formatted for the Date header."""
    return _format_date(int(time.time()))


@lru_cache(maxsize=1)
def _format_date(seconds: int) -> bytes:
    return formatdate(seconds, usegmt=True).encode()
