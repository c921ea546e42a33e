"""The conversions that all HTTP requests to documents share: the headers that go in, and the response that comes out."""

from __future__ import annotations

from collections.abc import Generator, Mapping
from typing import Any, Final

import msgspec

from cluster.documents.http.requests import REQUEST_HEADERS
from cluster.documents.http.response_headers import response_of
from cluster.foundation.session.operations import Operation, Reply
from cluster.router.auth.token_identity import TOKEN_METADATA
from cluster.router.http.responses.compression import Compress
from cluster.router.http.responses.errors import HttpResponse

_SHOWN: Final = frozenset(REQUEST_HEADERS)
_decode = msgspec.json.decode

Steps = Generator[Operation | Compress, Any, HttpResponse]
"""A sans-I/O request handler: a generator that yields steps, receives the outcome of each, and returns the response."""


def shown_headers(headers: Mapping[str, str]) -> dict[str, str]:
    """The request headers that a handler may see."""
    return {name: value for name, value in headers.items() if name in _SHOWN}


def redirect(raw_path: bytes, query: bytes) -> HttpResponse:
    """Redirect to another URL of the same file."""
    location = b"/" + raw_path.lstrip(b"/") + (b"?" + query if query else b"")
    return 307, [(b"location", location), (b"content-length", b"0"), (b"cache-control", b"no-store")], b""


def _code_version_header(code: str, *, known: bool) -> tuple[bytes, bytes]:
    """Build the header that gives a page its code version, and whether the request carried credentials, as from a proxy.

    Server-Timing is the only response header that a page's own scripts can read.
    """
    return b"server-timing", b'moot;desc="%b"%b' % (code.encode(), b", moot-user" if known else b"")


def answer_of(reply: Reply, request_headers: Mapping[str, str], *, reads: bool) -> HttpResponse:
    """Convert a handler's reply to an HTTP response."""
    plain = _decode(reply.payload)
    status, headers, body = response_of(plain, request_headers.get("if-none-match", ""), reads=reads)
    lines = [(name.encode(), value.encode("ascii")) for name, value in headers.items()]
    if "code" in plain and (status == 304 or headers.get("content-type", "").startswith("text/html")):
        lines.append(_code_version_header(plain["code"], known=TOKEN_METADATA in request_headers))
    return status, [*lines, (b"moot-position", b"%d.%d" % (reply.epoch, reply.index))], body
