"""Checks the tokens of OpenID Connect issuers, with which people log in elsewhere: at Firebase, Auth0, Keycloak, Supabase.

The decisions about access say which issuers count, for which audience, and with which keys. A token names its key. If the
cluster does not know that key, a node asks the issuer for its newest ones (`KeySource`), and the caller may come again soon.

The agent is `sub`, and never the address for mail: that changes hands.

Invariants
- The key decides how a signature is checked, never the token.
- What was checked is remembered until the token expires or anything about authorities changes.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import lru_cache
from hashlib import sha256
from typing import Any, Final, Protocol

import msgspec
from cryptography.hazmat.primitives.serialization import load_der_public_key

from cluster.access import Authority, Issuer
from cluster.decoding import UNDECODABLE
from cluster.errors import Unavailable
from cluster.security.key_sets import SHARED_SECRET
from cluster.security.tokens import REMEMBERED_MAX, Signatures, Token, check_times, principal_of, refuse

KINDS: Final = ("", "jwt", "at+jwt")
"""Of tokens that prove who somebody is. Issuers sign others with the same keys, such as `logout+jwt`."""
ASKED_AGAIN_S: Final = 60
"""So often is an issuer asked because of a key that the cluster does not know."""
CONFIRMED_S: Final = 3_600
"""So often is it asked in any case, while its tokens are used: it may have withdrawn a key."""
RETRY_MS: Final = 500
VALID_S_MAX: Final = 365 * 86_400
"""No token counts for longer, whatever it says."""


class KeySource(Protocol):
    """Brings the newest keys of issuers into the cluster's decisions."""

    def refresh(self, authority: Authority, after_s: float) -> bool:
        """Ask the issuer, unless that was done in the last `after_s` seconds. Returns whether there may be newer keys soon."""
        ...


class _Claims(msgspec.Struct):
    sub: str
    exp: float
    iat: float
    nbf: float = 0.0
    aud: str | list[str] = ""
    azp: object = ""
    token_use: object = ""
    """By these two, tokens without an audience show whose they are."""


class IssuedTokens:
    """The tokens that count besides those of the cluster."""

    def __init__(self, keys: KeySource) -> None:
        self._keys = keys
        self._authorities: tuple[Authority, ...] = ()
        self._by_name: dict[str, Authority] = {}
        self._by_issuer: dict[str, list[tuple[Authority, Issuer]]] = {}
        self._known: dict[bytes, Token] = {}
        """Valid tokens by their SHA-256, the oldest first. They are long, and their users are many."""
        self._published: set[tuple[str, str]] = set()
        """The ids of all keys, with their authorities."""

    def know(self, authorities: tuple[Authority, ...]) -> None:
        """Take over new decisions."""
        if authorities == self._authorities:
            return
        self._authorities, self._known, self._by_issuer = authorities, {}, {}
        self._by_name = {each.name: each for each in authorities}
        self._published = set()
        for each in authorities:
            if each.issuer is not None:
                self._by_issuer.setdefault(each.issuer.url, []).append((each, each.issuer))
                self._published.update((each.name, key.id) for key in each.issuer.keys)

    def __bool__(self) -> bool:
        """Whether there is any issuer."""
        return bool(self._by_issuer)

    def counts(self, token: Token) -> bool:
        """Whether the issuer still publishes the key that signed a valid token."""
        return (token.principal.authority, token.key) in self._published

    def remembered(self, token: str, now_s: float) -> Token | None:
        """What a token proves, if it was checked before."""
        known = self._known.get(_digest(token)) if self._known else None
        if known is None or now_s >= known.expires_s:
            return None
        self._keys.refresh(self._by_name[known.principal.authority], CONFIRMED_S)
        return known

    def verify(
        self,
        token: str,
        url: str,
        header: Mapping[str, Any],
        payload: bytes,
        signatures: Signatures,
        address: str,
        now_s: float,
    ) -> Token:
        """What a token proves. url: its issuer. header, payload: its other parts, which nobody has checked. address: of the
        caller.

        Raises Unauthenticated, and Unavailable while the issuer is asked for its newest keys.
        """
        candidates = self._by_issuer.get(url)
        if candidates is None:
            refuse(
                "issuer", f"this cluster takes no tokens of {url!r}: moot authority add NAME --issuer URL --audience AUDIENCE"
            )
        if str(header.get("typ") or "").lower().removeprefix("application/") not in KINDS:
            refuse("malformed", "this is no token for logging in, but one for another purpose")
        try:
            claims = msgspec.json.decode(payload, type=_Claims)
        except UNDECODABLE:
            refuse("malformed", "this token does not say for whom it is (sub) and how long it is valid (exp, iat)")
        authority, issuer = _for_audience(candidates, claims)
        from_s, expires_s = max(claims.iat, claims.nbf), min(claims.exp, claims.iat + VALID_S_MAX)
        if str(header.get("alg")).startswith("HS"):
            refuse("shared_secret", SHARED_SECRET)
        name = header.get("kid")
        key = next((each for each in issuer.keys if each.id == name), None)
        if key is None:
            check_times(from_s, expires_s, now_s)  # the key of an old token may be gone for good
            if name and self._keys.refresh(authority, ASKED_AGAIN_S):
                raise Unavailable(f"the newest keys of {authority.name} are being fetched", retry_after_ms=RETRY_MS)
            refuse("key", f"this token is signed with a key that its issuer does not publish: {url}")
        signatures.check(token, _loaded(key.key), key.algorithm, address, now_s)
        check_times(from_s, expires_s, now_s)
        self._keys.refresh(authority, CONFIRMED_S)
        valid = Token(principal_of(claims.sub, authority.name), int(expires_s), int(claims.iat), key=key.id)
        if len(self._known) >= REMEMBERED_MAX:
            del self._known[next(iter(self._known))]
        self._known[_digest(token)] = valid
        return valid


def _for_audience(candidates: Iterable[tuple[Authority, Issuer]], claims: _Claims) -> tuple[Authority, Issuer]:
    """The authority whose audience a token names. Raises Unauthenticated."""
    named = [claims.aud] if isinstance(claims.aud, str) else claims.aud
    wanted = []
    for authority, issuer in candidates:
        if issuer.audience in named:
            return authority, issuer
        wanted.append(repr(issuer.audience))
    told = ", ".join(repr(each) for each in named if each) or f"nobody ({_how_to_name_one(claims)})"
    refuse("audience", f"this token is for {told}, and this cluster takes those for {' or '.join(wanted)}")


def _how_to_name_one(claims: _Claims) -> str:
    """What helps at a provider whose tokens have no `aud`."""
    if isinstance(claims.azp, str) and "://" in claims.azp:
        return "Clerk: add the claim `aud` to the session token"
    if claims.token_use:
        return "Cognito: send the ID token"
    return "Keycloak: the client needs an audience mapper"


@lru_cache(1_024)
def _loaded(key: bytes) -> Any:
    return load_der_public_key(key)


def _digest(token: str) -> bytes:
    return sha256(token.encode()).digest()
