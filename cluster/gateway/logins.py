"""The identity providers for logins from web pages, and the Content Security Policy directives that they need."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from cluster.access import Access, Login, origin_of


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
    nodes: the WebSocket URLs of the nodes.
    """
    space = path.lstrip("/").partition("/")[0]
    origins = [origin for each in known if not each.spaces or space in each.spaces for origin in each.reach]
    connect = f"; connect-src 'self' {' '.join([*nodes, *origins])}" if nodes or origins else ""
    frames = f"; frame-src 'self' {' '.join(origins)}" if origins else ""
    return (connect + frames).encode()
