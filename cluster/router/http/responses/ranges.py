"""HTTP range requests (RFC 9110, section 14). Audio and video players use them, and some cannot play without them.

A request for multiple ranges gets the whole file, as the standard allows.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from cluster.documents.http.conditions import satisfies_if_match
from cluster.router.http.responses.errors import Headers, HttpResponse

_ONE_RANGE: Final = re.compile(r"bytes=[ \t]*([0-9]{0,18})-([0-9]{0,18})[ \t]*", re.ASCII | re.IGNORECASE)


def failed_precondition(status: int, headers: Headers, if_match: str | None) -> HttpResponse | None:
    """Return the 412 response that replaces a successful one whose ETag fails If-Match, or else None.

    A client that resumes a download sends this header, so that it never joins parts of different versions.
    """
    if status not in (200, 304) or satisfies_if_match(if_match, dict(headers).get(b"etag", b"").decode("latin-1")):
        return None
    return 412, [(b"content-length", b"0"), (b"cache-control", b"no-store")], b""


def in_part(answer: HttpResponse, request_headers: Mapping[str, str]) -> HttpResponse:
    """Apply the request's Range header to a complete response. A response with a status other than 200 is unchanged."""
    status, headers, body = answer
    if status != 200:
        return answer
    status, headers, extent = extent_of(headers, len(body), request_headers)
    return status, headers, body if len(extent) == len(body) else body[extent.start : extent.stop]


def extent_of(headers: Headers, size: int, request_headers: Mapping[str, str]) -> tuple[int, Headers, range]:
    """Like `in_part`, for a body that is not in memory. Returns the status, the headers and the byte range to send."""
    headers = [*headers, (b"accept-ranges", b"bytes")]
    found = _ONE_RANGE.fullmatch(request_headers.get("range", "").strip())
    first, last = found.groups() if found is not None else ("", "")
    is_none = not (first or last) or (first and last and int(last) < int(first))
    if is_none or not _is_same(headers, request_headers.get("if-range")):
        return 200, headers, range(size)
    start = int(first) if first else max(size - int(last), 0)
    stop = min(int(last) + 1, size) if first and last else size
    if start >= size:
        error_headers = [(b"content-range", b"bytes */%d" % size), (b"content-length", b"0"), (b"cache-control", b"no-store")]
        return 416, error_headers, range(0)
    kept = [(name, value) for name, value in headers if name != b"content-length"]
    kept += [(b"content-range", b"bytes %d-%d/%d" % (start, stop - 1, size)), (b"content-length", b"%d" % (stop - start))]
    return 206, kept, range(start, stop)


def _is_same(headers: Headers, condition: str | None) -> bool:
    """Whether the If-Range condition holds. A weak entity tag never matches."""
    if condition is None:
        return True
    validators = {value.decode("latin-1") for name, value in headers if name in (b"etag", b"last-modified")}
    return condition.strip() in validators and not condition.strip().startswith("W/")
