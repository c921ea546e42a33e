"""Maps the URLs at a space's own host name to the ordinary paths of that space.

    /-/...                 unchanged: the browser client, logins and sessions
    /SPACE/KEY/PATH        unchanged for the host's own space: the HTTP interface of its documents
    /assets/app.js         the static file `static/assets/app.js`
    /, /room/ABCD          the public page, whose script handles the route

The host name serves as the document key of the page and its files, so a rollout plan selects one version for all of them.

Invariant: the resulting path names no other space. No other space's code therefore runs in the host's origin, and the host's
pages cannot use credentials that a proxy adds to reach another space.
"""

from __future__ import annotations

from collections.abc import Mapping, MutableMapping
from typing import Any, Final
from urllib.parse import unquote

from cluster.documents.http.requests import READ_METHODS
from cluster.documents.http.static_files import MEDIA_TYPES, STATIC
from cluster.errors import UnknownRoute

HOSTED_FILE: Final = "moot.hosted_file"
"""A key in the ASGI scope of a request that was mapped to a public file. Its value is the original path."""
_STATIC: Final = STATIC.encode()
_PAGE_DESTINATIONS: Final = (b"document", b"empty")
"""The Sec-Fetch-Dest values of requests that may be for the page. A service worker sends `empty`."""


def route(scope: MutableMapping[str, Any], host: str, space: str) -> None:
    """Rewrite the path of a request to a space's host name, in place. Idempotent. Raises UnknownRoute."""
    segments: list[bytes] = scope["raw_path"].split(b"/")[1:] or [b""]
    reads, own = scope["method"] in READ_METHODS, space.encode()
    if HOSTED_FILE in scope or segments[0] == b"-" or (segments[0] == own and (any(segments[2:]) or not reads)):
        return
    if not reads:
        raise UnknownRoute(f"{host} accepts {scope['method'][:32]} only under /{space}/KEY/")
    if not _is_asset(segments, dict(scope["headers"])):
        segments, scope["query_string"] = [b""], b""  # only the page's script interprets the query
    elif segments[0] != _STATIC:
        segments.insert(0, _STATIC)
    path = b"/".join([b"", own, host.encode(), *segments])
    scope.update({HOSTED_FILE: scope["path"], "raw_path": path, "path": unquote(path.decode("latin-1"))})


def _is_asset(segments: list[bytes], headers: Mapping[bytes, bytes]) -> bool:
    """Whether a request is for a static file rather than a client-side route. A route may have a dot: /users/ann.lee."""
    if segments[0] in (_STATIC, b".well-known") or headers.get(b"sec-fetch-dest", b"empty") not in _PAGE_DESTINATIONS:
        return True
    _, dot, extension = segments[-1].decode("latin-1").rpartition(".")
    return bool(dot) and (extension.lower() in MEDIA_TYPES or b"text/html" not in headers.get(b"accept", b""))
