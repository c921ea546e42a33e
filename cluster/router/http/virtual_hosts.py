"""Maps the URLs at a space's own host name to the ordinary paths of that space.

    /-/...                 unchanged: the browser client, logins and sessions
    /SPACE/KEY/PATH        unchanged for the host's own space: the HTTP interface of its documents
    /assets/app.js         the static file `static/assets/app.js`
    /docs/                 the static file `static/docs/index.html`, if it exists
    /about                 the static file `static/about.html`, if it exists
    /, /room/ABCD          the public page, whose script handles the route

The host name serves as the document key of the page and its files, so a rollout plan selects one version for all of them.

Invariant: the resulting path names no other space. No other space's code therefore runs in the host's origin, and the host's
pages cannot use credentials that a proxy adds to reach another space.
"""

from __future__ import annotations

from collections.abc import Mapping, MutableMapping
from typing import Any, Final, NamedTuple
from urllib.parse import unquote

from cluster.documents.http.static_files import STATIC, WELL_KNOWN, media_type_of
from cluster.errors import UnknownRoute

HOSTED_FILE: Final = "moot.hosted_file"
"""A key in the ASGI scope of a request that was mapped to a public file. Its value is the `OriginalUrl` of the request."""
_STATIC: Final = STATIC.encode()
_PAGE_DESTINATIONS: Final = (b"document", b"empty")
"""The Sec-Fetch-Dest values of requests that may be for the page. A service worker sends `empty`."""
_SUBRESOURCES: Final = ("application/wasm", "audio/", "font/", "image/", "model/", "text/css", "text/javascript", "video/")
"""The media types of the files that pages load."""


class OriginalUrl(NamedTuple):
    """The URL of a request before it was rewritten."""

    path: str
    raw_path: bytes
    query_string: bytes


def route(scope: MutableMapping[str, Any], host: str, space: str) -> None:
    """Rewrite the path of a request to a space's host name, in place. Idempotent. Raises UnknownRoute."""
    segments: list[bytes] = scope["raw_path"].split(b"/")[1:] or [b""]
    reads = scope["method"] in ("GET", "HEAD")
    own = space.encode()
    if HOSTED_FILE in scope or segments[0] == b"-" or (segments[0] == own and (any(segments[2:]) or not reads)):
        return
    if not reads:
        raise UnknownRoute(f"{host} accepts {scope['method'][:32]} only under /{space}/KEY/")
    target = OriginalUrl(scope["path"], scope["raw_path"], scope["query_string"])
    if not _is_asset(segments, dict(scope["headers"])):
        # Only the page's script interprets the query.
        segments = [b""]
        scope["query_string"] = b""
    elif segments[0] != _STATIC:
        segments.insert(0, _STATIC)
    path = b"/".join([b"", own, host.encode(), *segments])
    scope.update({HOSTED_FILE: target, "raw_path": path, "path": unquote(path.decode("latin-1"))})


def _is_asset(segments: list[bytes], headers: Mapping[bytes, bytes]) -> bool:
    """Whether a request can only be for a static file, and not for a client-side route such as /notes/todo.md."""
    destination = headers.get(b"sec-fetch-dest", b"empty")
    if segments[0] in (_STATIC, WELL_KNOWN.encode()) or destination not in _PAGE_DESTINATIONS:
        return True
    name = segments[-1].decode("latin-1")
    if destination == b"document" or "." not in name:
        return False
    return b"text/html" not in headers.get(b"accept", b"") or media_type_of(name).startswith(_SUBRESOURCES)
