"""Serves the browser client: `/-/moot.js`, which pages import, and its type declarations.

The client is one minified file, because it blocks page load. Features that few pages need are separate files, loaded on demand:
`/-/login.js`, `/-/files.js` and `/-/offline.js`. `make client` builds them from the modules in `static/moot`. Those modules and
their source maps are served too, for the browser's debugger.

Browsers revalidate the files on every load, unless the page pins a version with `?v=`.

Browsers also request a favicon from every site. They get an empty response, because an error would show in the console.
A space with a host name can have its own favicon.
"""

from __future__ import annotations

import gzip
from collections.abc import Callable, Container, Mapping
from functools import cache
from hashlib import blake2b
from importlib import resources
from typing import Final

from cluster.documents.http.conditions import has_content
from cluster.foundation.http2.server.asgi import send_whole
from cluster.router.http.guard import App, Receive, Scope, Send, Site
from cluster.router.http.responses.compression import accepts_gzip
from cluster.router.http.responses.errors import Headers
from cluster.router.http.responses.ranges import failed_precondition

PREFIX: Final = "/-/"
ICON: Final = "/favicon.ico"
WORKER: Final = "/-/service_worker.js"
"""The service worker that caches pages for offline use. Its scope is wider than its directory, which needs a header."""
_TAG_BYTES: Final = 8


class ClientFiles:
    """ASGI middleware that serves the browser client's files and passes all other requests on.

    Pages from allowed origins may also load the files.
    """

    def __init__(self, app: App, site: Site, others: Callable[[], Container[str]] = tuple) -> None:
        self._app = app
        self._site = site
        self._others = others

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle one request."""
        path: str = scope.get("path", "")
        if path == ICON and not self._site.resolve_host(scope["headers"]):
            await send_whole(send, 204, [(b"cache-control", b"public, max-age=86400")])
            return

        is_served = path.startswith(PREFIX) and scope.get("method") in ("GET", "HEAD") and path in files()
        request_headers = dict(scope.get("headers", ()))
        shared = shared_with(request_headers, self._site, self._others()) if is_served else None
        if shared is None:
            await self._app(scope, receive, send)
            return

        packed = accepts_gzip(_header(scope, b"accept-encoding"))
        body, version = _build_body(path, packed)
        tag = f'"{version}-gzip"' if packed else f'"{version}"'
        forever = scope.get("query_string", b"").removesuffix(b"-gzip") == b"v=" + version.encode()
        status = 304 if has_content(_header(scope, b"if-none-match"), tag) else 200

        headers = [
            (b"content-type", b"text/javascript; charset=utf-8"),
            (b"etag", tag.encode()),
            (b"cache-control", b"public, max-age=31536000, immutable" if forever else b"no-cache"),
        ]
        headers += [(b"x-content-type-options", b"nosniff"), (b"vary", b"accept-encoding, origin")]
        if packed:
            headers.append((b"content-encoding", b"gzip"))
        if path == WORKER:
            headers.append((b"service-worker-allowed", b"/"))
        if status == 200:
            headers.append((b"content-length", b"%d" % len(body)))

        if failed := failed_precondition(status, headers, _header(scope, b"if-match") or None):
            status, headers, body = failed
        await send_whole(send, status, [*headers, *shared], b"" if status == 304 else body)


def _header(scope: Scope, wanted: bytes) -> str:
    """The value of a list-valued request header, which may span several lines."""
    return b", ".join(value for name, value in scope["headers"] if name == wanted).decode("latin-1")


def shared_with(request_headers: Mapping[bytes, bytes], site: Site, others: Container[str]) -> Headers | None:
    """Return the CORS headers for a public resource, or None if the request comes from an origin that is not allowed."""
    if request_headers.get(b"sec-fetch-site", b"none") in (b"none", b"same-origin"):
        return []
    origin = request_headers.get(b"origin", b"")
    if not site.is_listed(origin) and origin.decode("latin-1") not in others:
        return None
    return [(b"access-control-allow-origin", origin)]


@cache
def files() -> dict[str, bytes]:
    """The served files, by URL path."""
    folder = resources.files("cluster.router") / "static"
    modules = folder / "moot"
    found = {f"{PREFIX}moot/{module.name}": module.read_bytes() for module in modules.iterdir()}
    for built in folder.iterdir():
        name, dot, kind = built.name.partition(".min.js")
        if dot:
            found[f"{PREFIX}{built.name if kind else f'{name}.js'}"] = built.read_bytes()
    found[f"{PREFIX}moot.d.ts"] = (modules / "moot.d.ts").read_bytes()
    return found


@cache
def _build_body(path: str, packed: bool) -> tuple[bytes, str]:
    """Return a file's response body and its version, which is a content hash."""
    content = files()[path]
    return gzip.compress(content, mtime=0) if packed else content, blake2b(content, digest_size=_TAG_BYTES).hexdigest()
