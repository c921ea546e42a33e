"""The identity providers for logins from web pages."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from cluster.foundation.access import Access, Login, origin_of


@dataclass(frozen=True, slots=True)
class LoginProvider:
    """An identity provider from which web pages can get tokens.

    audience: the audience that pages request. It is the client ID if that is accepted, and otherwise the first one.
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
            audience = login.client_id if login.client_id in issuer.audiences else issuer.audience
            found.append(LoginProvider(login.authority, issuer.url, audience, login.client_id, reach, issuer.spaces))
    return found
