"""The identity providers for logins from web pages, and the Content Security Policy directives that they need."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Final

from cluster.access import Access, Login, origin_of

SOURCES_BYTES_MAX: Final = 1280
"""The space for addresses in a page's policy. It leaves a handler half of the 4 KiB of headers that nginx buffers."""


@dataclass(frozen=True, slots=True)
class LoginProvider:
    """An identity provider from which web pages can get tokens.

    client_id: the OAuth client ID that pages use.
    reach: the origins that pages must contact to log in.
    spaces: the spaces for which the provider's tokens are valid. Empty means all.
    """

    authority: str
    issuer: str
    audience: str
    client_id: str
    reach: tuple[str, ...]
    spaces: tuple[str, ...]


def providers(access: Access, logins: Iterable[Login]) -> list[LoginProvider]:
    """The login providers whose authorities are registered with an issuer."""
    found = []
    for login in logins:
        authority = access.authority(login.authority)
        if authority is not None and (issuer := authority.issuer) is not None:
            reach = tuple(dict.fromkeys((origin_of(issuer.url), *login.reach)))
            found.append(LoginProvider(login.authority, issuer.url, issuer.audience, login.client_id, reach, issuer.spaces))
    return found


def allowed(path: str, known: Iterable[LoginProvider], nodes: Sequence[str] = ()) -> bytes:
    """The Content Security Policy directives that let a page fail over to other nodes and reach its space's providers.

    path: the page's path.
    nodes: the WebSocket URLs of the nodes. As many are listed as fit into `SOURCES_BYTES_MAX`.
    """
    space = path.lstrip("/").partition("/")[0]
    origins = [origin for each in known if not each.spaces or space in each.spaces for origin in each.reach]
    room = SOURCES_BYTES_MAX - 2 * len(" ".join(origins))
    listed = nodes[: bisect_right(list(accumulate(len(node) + 1 for node in nodes)), room)]
    connect = f"; connect-src 'self' {' '.join([*listed, *origins])}" if listed or origins else ""
    frames = f"; frame-src 'self' {' '.join(origins)}" if origins else ""
    return (connect + frames).encode()
