"""Server code that both web UIs share: request limits, security headers, JSON errors and Server-Sent Events."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncGenerator, AsyncIterator
from types import FrameType
from typing import Any, Final

import uvicorn
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from cluster.errors import InvalidRequest
from cluster.router.http.guard import GuardRules

PAGE_RULES: Final = GuardRules(
    body_bytes_max=1024 * 1024,
    requests_max=64,
    json_only=True,
    headers=(
        (b"cache-control", b"no-store"),
        (
            b"content-security-policy",
            b"default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; "
            b"img-src 'self' data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
        ),
        (b"cross-origin-opener-policy", b"same-origin"),
        (b"cross-origin-resource-policy", b"same-origin"),
        (b"referrer-policy", b"no-referrer"),
        (b"x-accel-buffering", b"no"),  # otherwise nginx buffers the end of an event until more data arrives
        (b"x-content-type-options", b"nosniff"),
    ),
)


class PageServer(uvicorn.Server):
    """A uvicorn server that ends its event streams cleanly on shutdown.

    By default, uvicorn would cancel the streams and log an error for each.
    """

    def __init__(self, config: uvicorn.Config) -> None:
        super().__init__(config)
        self._loop = asyncio.get_running_loop()
        self._stop_requested = asyncio.Event()

    def handle_exit(self, sig: int, frame: FrameType | None) -> None:
        """Begin shutdown. uvicorn calls this from a signal handler."""
        super().handle_exit(sig, frame)
        self._loop.call_soon_threadsafe(self._stop_requested.set)

    async def until_stopped(self, events: AsyncGenerator[bytes]) -> AsyncIterator[bytes]:
        """Yield the events until the server begins to shut down."""
        stop_requested = asyncio.ensure_future(self._stop_requested.wait())
        coming: asyncio.Future[bytes] | None = None

        try:
            while True:
                coming = asyncio.ensure_future(anext(events))
                await asyncio.wait((stop_requested, coming), return_when=asyncio.FIRST_COMPLETED)
                if not coming.done():
                    return
                yield coming.result()
        finally:
            stop_requested.cancel()
            if coming is not None:
                coming.cancel()
                await asyncio.wait((coming,))
            await events.aclose()


async def handle_http_error(request: Request, error: Exception) -> Response:
    """Return the JSON error response for an unknown path or method."""
    assert isinstance(error, HTTPException)
    reason = {404: "NOT_FOUND", 405: "METHOD_NOT_ALLOWED"}.get(error.status_code, "INVALID_REQUEST")
    body = {"reason": reason, "message": error.detail, "details": {}}
    return JSONResponse({"error": body}, status_code=error.status_code, headers=error.headers)


async def handle_internal_error(request: Request, error: Exception) -> Response:
    """Return the JSON error response for an unexpected exception, which the server also logs."""
    body = {"reason": "INTERNAL", "message": f"{type(error).__name__}: {error}", "details": {}}
    return JSONResponse({"error": body}, status_code=500)


def one(request: Request, name: str) -> str:
    """Return a query parameter that must occur exactly once. Raises InvalidRequest."""
    values = request.query_params.getlist(name)
    if len(values) != 1:
        raise InvalidRequest(f"the query parameter {name!r} must be given exactly once")
    return values[0]


def one_number(request: Request, name: str) -> int:
    """Like `one`, for a natural number."""
    text = one(request, name)
    if not text.isascii() or not text.isdigit() or len(text) > 9:
        raise InvalidRequest(f"{name} must be a number, not {text!r}")
    return int(text)


def event(name: str, data: Any) -> bytes:
    return f"event: {name}\ndata: {json.dumps(data)}\n\n".encode()
