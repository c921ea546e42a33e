"""Verification of tokens from external OpenID Connect issuers, such as Firebase, Auth0, Keycloak and Supabase.

The cluster metadata lists the trusted issuers, with their audiences and keys. If a token names a key that the cluster does not
know, the node fetches the issuer's latest keys (`KeySource`), and the caller retries shortly.

The agent is taken from `sub`, never from the email address, which can be reassigned.

Invariants:
- The key determines the signature algorithm, never the token.
- A token is accepted only for an issuer and an audience that an operator has named, or for that issuer's entry in `ALIASES`.
- Distinct subjects are distinct agents.
- A verified token is cached until it expires or any authority changes.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from hashlib import sha256
from typing import Any, Final, Protocol

import msgspec
from cryptography.hazmat.primitives.serialization import load_der_public_key

from cluster.errors import Unavailable
from cluster.foundation.access import Authority, Issuer
from cluster.foundation.decoding import UNDECODABLE
from cluster.foundation.security.key_sets import SHARED_SECRET
from cluster.foundation.security.tokens import REMEMBERED_MAX, SignatureVerifier, Token, check_times, principal_of, refuse
from cluster.ids import AGENT_BYTES_MAX

KINDS: Final = ("", "jwt", "at+jwt")
"""The accepted `typ` values. Issuers use the same keys for tokens that do not authenticate a user, such as `logout+jwt`."""
ASKED_AGAIN_S: Final = 60
"""The minimum interval between key refreshes that an unknown key triggers."""
CONFIRMED_S: Final = 3_600
"""The interval of routine key refreshes while an issuer's tokens are in use, which detect withdrawn keys."""
RETRY_MS: Final = 500
VALID_S_MAX: Final = 365 * 86_400
"""The maximum lifetime of a token, regardless of its `exp` claim."""
ALIASES: Final = {"accounts.google.com": "https://accounts.google.com"}
"""The other `iss` values that providers document for their own tokens, each with the issuer's URL."""
SUBJECT_CHARACTERS_MAX: Final = 255
"""The limit that OpenID Connect sets for `sub`."""
_DIGEST_PREFIX: Final = "moot-sha256-"
_DIGEST_AGENT: Final = re.compile(_DIGEST_PREFIX + "[0-9a-f]{64}")


class KeySource(Protocol):
    """A service that fetches a token issuer's latest signing keys and stores them in the cluster metadata."""

    def refresh(self, authority: Authority, after_s: float) -> bool:
        """Fetch the issuer's keys unless that was done within `after_s` seconds. Returns whether new keys may arrive soon."""
        ...


class _Claims(msgspec.Struct):
    """The claims that are read from an external issuer's token."""

    sub: str
    exp: float
    iat: float
    nbf: float = 0.0
    aud: str | list[str] = ""
    azp: object = ""
    token_use: object = ""
    """`azp` and `token_use` identify the provider of a token that has no audience."""


class IssuerTokenVerifier:
    """A caching verifier for tokens from external OpenID Connect issuers."""

    def __init__(self, keys: KeySource) -> None:
        self._keys = keys
        self._authorities: tuple[Authority, ...] = ()
        self._by_name: dict[str, Authority] = {}
        self._by_issuer: dict[str, list[tuple[Authority, Issuer]]] = {}
        self._known: dict[bytes, Token] = {}
        """Verified tokens, oldest first. They are keyed by SHA-256 to save memory, because they are long and numerous."""

    def know(self, authorities: tuple[Authority, ...]) -> None:
        """Update the trusted authorities from the cluster metadata."""
        if authorities == self._authorities:
            return
        self._authorities = authorities
        self._known = {}
        self._by_issuer = {}
        self._by_name = {each.name: each for each in authorities}
        for each in authorities:
            if each.issuer is not None:
                self._by_issuer.setdefault(each.issuer.url, []).append((each, each.issuer))

    def __bool__(self) -> bool:
        """Whether any issuer is configured."""
        return bool(self._by_issuer)

    def counts(self, token: Token) -> bool:
        """Whether a verified token's authority still has its issuer, its audience and the key that signed it."""
        authority = self._by_name.get(token.principal.authority)
        if authority is None or authority.issuer is None:
            return False
        issuer = authority.issuer
        is_published = any(key.id == token.key for key in issuer.keys)
        return is_published and token.issuer == issuer.url and token.audience in issuer.audiences

    def find_cached(self, token: str, now_s: float) -> Token | None:
        """Return the cached result for a token that was verified before and has not expired."""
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
        signatures: SignatureVerifier,
        address: str,
        now_s: float,
    ) -> Token:
        """Verify a token and return its identity.

        url: the token's issuer.
        header, payload: its decoded but unverified parts.
        address: the caller's address.

        Raises Unauthenticated, or Unavailable while the issuer's latest keys are being fetched.
        """
        candidates = self._by_issuer.get(ALIASES.get(url, url))
        if candidates is None:
            refuse(
                "issuer",
                f"issuer {url!r} is not trusted; add it with: moot authority add NAME --issuer URL --audience AUDIENCE",
            )

        if str(header.get("typ") or "").lower().removeprefix("application/") not in KINDS:
            refuse("malformed", "this token's type (typ) is not valid for authentication")
        try:
            claims = msgspec.json.decode(payload, type=_Claims)
        except UNDECODABLE:
            refuse("malformed", "this token must have valid sub, exp and iat claims")
        authority, issuer, audience = _for_audience(candidates, claims)
        from_s = max(claims.iat, claims.nbf)
        expires_s = min(claims.exp, claims.iat + VALID_S_MAX)

        if str(header.get("alg")).startswith("HS"):
            refuse("shared_secret", SHARED_SECRET)
        name = header.get("kid")
        key = next((each for each in issuer.keys if each.id == name), None)
        if key is None:
            check_times(from_s, expires_s, now_s)  # report expiry first, because an old token's key may have been retired
            if name and self._keys.refresh(authority, ASKED_AGAIN_S):
                raise Unavailable(f"the latest signing keys of {authority.name} are being fetched", retry_after_ms=RETRY_MS)
            refuse("key", f"this token is signed with a key that its issuer does not publish: {url}")

        signatures.check(token, _load_public_key(key.key), key.algorithm, address, now_s)
        check_times(from_s, expires_s, now_s)
        self._keys.refresh(authority, CONFIRMED_S)

        principal = principal_of(_agent_of(claims.sub, authority.name), authority.name)
        valid = Token(principal, int(expires_s), int(claims.iat), key=key.id, issuer=issuer.url, audience=audience)
        if len(self._known) >= REMEMBERED_MAX:
            del self._known[next(iter(self._known))]
        self._known[_digest(token)] = valid
        return valid


def _agent_of(subject: str, authority: str) -> str:
    """Return the subject, or its digest if it is valid but too long for a principal. Raises Unauthenticated."""
    if _DIGEST_AGENT.fullmatch(subject):
        refuse("malformed", f"a subject (sub) of the form {_DIGEST_PREFIX}DIGEST is reserved for users with long subjects")
    is_valid = len(subject) <= SUBJECT_CHARACTERS_MAX and subject.isprintable()
    if is_valid and len(f"{subject}@{authority}".encode()) > AGENT_BYTES_MAX:
        return _DIGEST_PREFIX + sha256(subject.encode()).hexdigest()
    return subject


def _for_audience(candidates: Iterable[tuple[Authority, Issuer]], claims: _Claims) -> tuple[Authority, Issuer, str]:
    """Return the first authority with an audience that the token names, and that audience. Raises Unauthenticated."""
    named = [claims.aud] if isinstance(claims.aud, str) else claims.aud
    wanted = []
    for authority, issuer in candidates:
        for audience in issuer.audiences:
            if audience in named:
                return authority, issuer, audience
            wanted.append(repr(audience))
    actual = ", ".join(repr(each) for each in named if each) or f"missing ({_how_to_name_one(claims)})"
    refuse("audience", f"this token's audience is {actual}, but this cluster requires {' or '.join(wanted)}")


def _how_to_name_one(claims: _Claims) -> str:
    """Return provider-specific advice for a token without an `aud` claim."""
    if isinstance(claims.azp, str) and "://" in claims.azp:
        return "Clerk: add the claim `aud` to the session token"
    if claims.token_use:
        return "Cognito: send the ID token"
    return "Keycloak: the client needs an audience mapper"


@lru_cache(1_024)
def _load_public_key(key: bytes) -> Any:
    return load_der_public_key(key)


def _digest(token: str) -> bytes:
    return sha256(token.encode()).digest()
