"""A fast parser for the common HTTP/1.1 request, which arrives in one read and uses only conventional syntax.

The h11 library parses all other requests. The grammar accepted here is a small subset of h11's, so the two parsers never
disagree about a request.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from cluster.router.http.responses.errors import Headers

HEAD_BYTES_MAX: Final = 8 * 1024
"""The size limit of the request line and headers for the fast parser."""
_HEAD: Final = re.compile(
    rb"(GET|POST|PUT|PATCH|DELETE) (/[\x21-\x7e]*) HTTP/1\.1\r\n"
    rb"((?:[-!#$%&'*+.^_`|~0-9A-Za-z]+:[\t\x20-\x7e\x80-\xff]*\r\n)+)\r\n"
)
_END: Final = b"\r\n\r\n"
_UNUSUAL: Final = frozenset((b"expect", b"transfer-encoding", b"upgrade"))
_STAYS_OPEN: Final = {b"keep-alive": True, b"close": False}


class ParsedRequest(NamedTuple):
    """A complete HTTP/1.1 request, as parsed by the fast path.

    headers: the headers, with unique lower-case names.
    stays_open: whether the client wants to keep the connection alive.
    """

    method: str
    target: bytes
    headers: Headers
    body: bytes
    stays_open: bool


def whole_request(data: bytes) -> ParsedRequest | None:
    """Parse `data` if it is exactly one conventional request, or else return None."""
    end = data.find(_END, 0, HEAD_BYTES_MAX) + len(_END)
    head = _HEAD.fullmatch(data, 0, end)
    if head is None:
        return None

    method, target, lines = head.groups()
    headers = []
    for line in lines[:-2].split(b"\r\n"):
        name, _, value = line.partition(b":")
        headers.append((name.lower(), value.strip(b" \t")))

    named = dict(headers)
    stays_open = _STAYS_OPEN.get(named.get(b"connection", b"keep-alive").lower())
    if (
        stays_open is None
        or len(named) < len(headers)
        or b"host" not in named
        or named.get(b"content-length", b"0") != b"%d" % (len(data) - end)
        or not _UNUSUAL.isdisjoint(named)
    ):
        return None
    return ParsedRequest(method.decode(), target, headers, data[end:], stays_open)
