"""Converts a handler's result to the HTTP status, headers and body that the client receives.

A handler can set only a few headers, and the rest are derived from its result. Reads get an ETag, so a client with a current
copy receives 304.
"""

from __future__ import annotations

from collections.abc import Mapping
from hashlib import blake2b
from typing import Any, Final

from cluster.documents.http.conditions import has_content
from cluster.documents.http.requests import body_of

TAG_BYTES: Final = 16
REVALIDATE: Final = "private, no-cache"
PRIVATE_FOREVER: Final = "private, max-age=31536000, immutable"
PUBLIC_FOREVER: Final = "public, max-age=31536000, immutable"
"""The values of Cache-Control for reads. The last two are for URLs that determine their content."""


def response_of(plain: Mapping[str, Any], if_none_match: str, *, reads: bool) -> tuple[int, dict[str, str], bytes]:
    """Return the status, the headers with lower-case names, and the body. plain: the document's result, as decoded JSON."""
    status: int = plain["status"]
    headers: dict[str, str] = dict(plain.get("headers", {}))
    body = body_of(plain)

    headers.setdefault("cache-control", REVALIDATE if reads else "no-store")
    if reads and status == 200:
        if not headers.get("etag"):
            headers["etag"] = '"' + blake2b(body, digest_size=TAG_BYTES, person=b"moot body").hexdigest() + '"'
        if has_content(if_none_match, headers["etag"]):
            return 304, headers, b""
    if status in (204, 304):
        return status, headers, b""

    if media_type := plain.get("media_type", ""):
        says_more = "text" not in plain or "charset" in media_type.lower() or not media_type.startswith("text/")
        headers["content-type"] = media_type if says_more else f"{media_type}; charset=utf-8"
    headers["content-length"] = str(len(body))
    return status, headers, body
