"""The `/-/login` endpoint, which lists the identity providers for web pages and serves as their redirect URI.

    {"secure": true, "providers": [{"authority": "acme", "issuer": "https://login.example", "client_id": ..., "audience": ...}]}

In a plain cluster, `secure` is false and any name is accepted. Providers allow only a few redirect URIs, while every document
has its own URL. All pages therefore share this one, and put their path in `state` after a nonce: `x7Gk/kanban/main/`.

Invariant: this endpoint never redirects to another site.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final
from urllib.parse import parse_qs, quote

import msgspec

from cluster.foundation.http2.server.asgi import send_whole
from cluster.router.auth.token_identity import TokenIdentity
from cluster.router.http.client_files import shared_with
from cluster.router.http.guard import App, Receive, Scope, Send, Site

if TYPE_CHECKING:
    from cluster.router.calls import Identity
    from cluster.router.sessions.session import Dependencies

PATH: Final = "/-/login"
PUBLIC_FIELDS: Final = ("authority", "issuer", "client_id", "audience")


class LoginPath:
    """ASGI middleware that serves `/-/login` and passes all other requests on."""

    def __init__(self, app: App, site: Site, identity: Identity, dependencies: Callable[[], Dependencies]) -> None:
        self._app = app
        self._site = site
        self._secure = isinstance(identity, TokenIdentity)
        self._dependencies = dependencies

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle one request."""
        if scope["type"] != "http" or scope["path"] != PATH or scope["method"] != "GET":
            await self._app(scope, receive, send)
            return

        headers = [
            (b"cache-control", b"no-store"),
            (b"referrer-policy", b"no-referrer"),
            (b"x-content-type-options", b"nosniff"),
        ]
        if page := page_of(scope["query_string"]):
            headers += [(b"location", page), (b"content-length", b"0")]
            await send_whole(send, 303, headers)
            return

        dependencies = self._dependencies()
        providers = [{name: getattr(each, name) for name in PUBLIC_FIELDS} for each in dependencies.logins if each.client_id]
        shared = shared_with(dict(scope["headers"]), self._site, dependencies.sites)
        if shared is None:
            await self._app(scope, receive, send)
            return

        body = msgspec.json.encode({"secure": self._secure, "providers": providers})
        headers += [
            *shared,
            (b"vary", b"origin"),
            (b"content-type", b"application/json"),
            (b"content-length", b"%d" % len(body)),
        ]
        await send_whole(send, 200, headers, body)


def page_of(query_string: bytes) -> bytes:
    """The page URL to which a provider's callback is forwarded, with its query string. Empty if this is not a callback."""
    _, slash, path = parse_qs(query_string.decode("latin-1")).get("state", [""])[0].partition("/")
    if not slash:
        return b""
    # Browsers treat `//host` and `/\\host` as another site.
    return b"/%b?%b" % (quote(path.lstrip("/\\"), safe="/%").encode(), query_string)
