"""Signing and verification of the tokens with which users authenticate.

A token is a JWT (RFC 7519), signed with the Ed25519 key that all nodes of the cluster share:

    iss, aud     the cluster; tokens of other clusters are rejected, unless this one was restored from them with their key
    sub          the agent: `alice` in `alice@staff`
    authority    `staff`
    iat, exp     the validity period, in Unix seconds
    spaces       the spaces to which the token is restricted; omitted if it is valid for all spaces and for administration
    act          the delegate that issued the token, as `sub`, and the `iat` of its own token (RFC 8693); otherwise omitted

`cluster.router` checks whether the authority exists, whether the token was revoked, and what the principal may do. Tokens from
external issuers also arrive here, and are passed to `issuers.py`.

Invariants:
- The key determines the signature algorithm, never the token.
- Unauthenticated clients can cause little work: all cheap checks precede the signature check, and failed signature checks are
  rate-limited per address.
- Tokens never appear in errors or logs.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable
from hashlib import sha256
from typing import TYPE_CHECKING, Annotated, Any, Final, NoReturn

import jwt
import msgspec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from cluster.errors import InvalidName, InvalidRequest, TooLarge, Unauthenticated
from cluster.foundation.decoding import UNDECODABLE
from cluster.ids import Principal

if TYPE_CHECKING:
    from cluster.foundation.access import Authority
    from cluster.foundation.security.issuers import IssuerTokenVerifier

ALGORITHM: Final = "EdDSA"
KEY_ID_CHARACTERS: Final = 16
TOKEN_BYTES_MAX: Final = 16 * 1024
"""The maximum size of any token. Microsoft Entra includes up to 200 group IDs, which alone take 10,400 bytes."""
SIGNED_BYTES_MAX: Final = 4096
"""The maximum size of a token that the cluster signs."""
LEEWAY_S: Final = 10
"""The tolerated clock skew between machines."""
REMEMBERED_MAX: Final = 16_384
"""The capacity of the cache of verified tokens."""
FAILED_SIGNATURES_PER_SECOND: Final = 50
"""The limit per address. Beyond it, uncached tokens from that address are rejected without a signature check."""

_RENEW: Final = "get a new one with `moot token create`"
_SCHEME: Final = "moot://"
_DELEGATED: Final = "/delegated"
"""The audience suffix of a token with `act`. Releases before 0.5 would ignore that claim, so they must reject the token."""
OPAQUE_DOTS: Final = (0, 4)
"""The number of dots in an opaque token and in an encrypted one (JWE)."""


class Token(msgspec.Struct, frozen=True, gc=False):
    """The verified claims of an authentication token.

    expires_s, issued_s: times in Unix seconds.
    spaces: the spaces to which it is restricted, or empty if it is valid for the whole cluster.
    key: the ID of the signing key, which belongs to the cluster or an external issuer.
    delegate: if a delegate issued the token, that delegate's credentials, on which the token depends.
    issuer, audience: the configured URL and audience under which an external issuer's token was accepted; otherwise empty.
    """

    principal: Principal
    expires_s: int
    issued_s: int
    spaces: frozenset[str] = frozenset()
    key: str = ""
    delegate: Token | None = None
    issuer: str = ""
    audience: str = ""

    @property
    def refused_from_s(self) -> int:
        """The time from which every node rejects the token."""
        return self.expires_s + LEEWAY_S


_Seconds = Annotated[int, msgspec.Meta(ge=-(2**53), le=2**53)]
"""A bounded timestamp. Times are compared with the clock before the signature check, and huge ones could overflow a float."""


class _IssuerClaim(msgspec.Struct):
    """The issuer claim of a token, which selects how the token is verified."""

    iss: str = ""


class _Actor(msgspec.Struct):
    """The claim that names the delegate that issued a token."""

    sub: str
    iat: _Seconds


class _Claims(msgspec.Struct):
    """The claims of a token that the cluster has signed."""

    iss: str
    aud: str
    sub: str
    authority: str
    iat: _Seconds
    exp: _Seconds
    spaces: frozenset[str] = frozenset()
    act: _Actor | None = None


class TokenSigner:
    """A signer that issues user tokens with the cluster's key."""

    def __init__(self, key: Ed25519PrivateKey, cluster_id: str) -> None:
        self._cluster_id = cluster_id
        self.replace_key(key)

    def replace_key(self, key: Ed25519PrivateKey) -> None:
        """Sign with another key from now on."""
        self._key = key
        self._key_id = _key_id(key.public_key())

    def create(
        self, principal: str, ttl_s: int, now_s: int, spaces: Collection[str] = (), delegate: Token | None = None
    ) -> str:
        """Issue a token for `agent@authority` that lasts `ttl_s` seconds.

        delegate: the token of the delegate that requests it, if any.
        Raises InvalidName, or TooLarge for too many spaces.
        """
        who = Principal.parse(principal)
        claims: dict[str, Any] = {
            "iss": _issuer(self._cluster_id),
            "aud": self._cluster_id,
            "sub": who.agent,
            "authority": who.authority,
            "iat": now_s,
            "exp": now_s + ttl_s,
        }
        if spaces:
            claims["spaces"] = sorted(set(spaces))
        if delegate is not None:
            claims["aud"] += _DELEGATED
            claims["act"] = {"sub": str(delegate.principal), "iat": delegate.issued_s}

        token = jwt.encode(claims, self._key, ALGORITHM, {"kid": self._key_id})
        if len(token) > SIGNED_BYTES_MAX:
            raise TooLarge(f"a token for {len(spaces)} spaces would be too long", limit="token_bytes_max")
        return token


class SignatureVerifier:
    """A verifier of token signatures that rate-limits failed attempts per client address."""

    def __init__(self) -> None:
        self._signatures = jwt.PyJWS()
        self._second = 0
        self._failed: dict[str, int] = {}
        """The number of failed checks in the current second, by address."""

    def read(self, token: str) -> tuple[dict[str, Any], bytes] | None:
        """Return a token's unverified header and payload, or None if it is not a JWS."""
        try:
            parts = self._signatures.decode_complete(token, options={"verify_signature": False})
            return parts["header"], parts["payload"]
        except (jwt.InvalidTokenError, RecursionError):
            return None  # the cause could quote the token

    def check(self, token: str, key: Any, algorithm: str, address: str, now_s: float) -> None:
        """Verify a token's signature with a key and that key's algorithm, for a caller at `address`. Raises Unauthenticated."""
        second = int(now_s)
        if second != self._second:
            self._second = second
            self._failed.clear()
        failed = self._failed.get(address, 0)
        if failed >= FAILED_SIGNATURES_PER_SECOND:
            refuse("too_many_failures", "too many invalid tokens from this address; retry in a second")
        try:
            self._signatures.decode(token, key, [algorithm])
        except jwt.InvalidTokenError:
            self._failed[address] = failed + 1
        else:
            return
        refuse("signature", "invalid token signature: the token was altered or copied incompletely; get a new one")


class TokenVerifier:
    """A caching verifier for user tokens.

    keys: the cluster's public keys.
    issued: the verifier for tokens from external issuers, or None if the cluster accepts none.
    predecessors: returns the IDs of the clusters from which this one was restored.
    """

    def __init__(
        self,
        keys: Iterable[Ed25519PublicKey],
        cluster_id: str,
        issued: IssuerTokenVerifier | None = None,
        predecessors: Callable[[], Collection[str]] = tuple,
    ) -> None:
        self.replace_keys((key, math.inf) for key in keys)
        self._cluster_id = cluster_id
        self._issued = issued
        self._predecessors = predecessors
        self._signatures = SignatureVerifier()

    def replace_keys(self, keys: Iterable[tuple[Ed25519PublicKey, float]]) -> None:
        """Accept tokens from only these keys from now on, each until its given time in Unix seconds."""
        self._keys = {_key_id(key): (key, until_s) for key, until_s in keys}
        self._known: dict[str, Token] = {}
        """Verified tokens, oldest first.

        They are keyed by their text, because hashing would dominate the cost of a cache hit.
        """

    def counts(self, token: Token, now_s: float) -> bool:
        """Whether a verified token's key is still trusted, and its issuer and audience are still accepted."""
        if token.key in self._keys:
            return self._keys[token.key][1] > now_s
        return self._issued is not None and self._issued.counts(token)

    def know(self, authorities: tuple[Authority, ...]) -> None:
        """Update the trusted authorities from the cluster metadata."""
        if self._issued is not None:
            self._issued.know(authorities)

    def verify(self, token: str, address: str, now_s: float) -> Token:
        """Verify a token from a caller at `address`, and return its claims.

        Raises Unauthenticated, with the `cause` in its details, or Unavailable if the token cannot be verified yet.
        """
        known = self._known.get(token)
        if known is not None and now_s < known.expires_s:
            return known
        if len(token) > TOKEN_BYTES_MAX:
            refuse("malformed", f"a token must be at most {TOKEN_BYTES_MAX} characters long")
        if self._issued and (known := self._issued.find_cached(token, now_s)) is not None:
            return known

        header, payload = self._read(token)
        if self._issued and not (url := _issuer_of(payload)).startswith(_SCHEME):
            return self._issued.verify(token, url, header, payload, self._signatures, address, now_s)
        try:
            claims = msgspec.json.decode(payload, type=_Claims)
        except UNDECODABLE:
            _refuse_strange()
        self._check_claims(claims, now_s)

        key_id = str(header.get("kid"))
        key, until_s = self._keys.get(key_id, (None, 0.0))
        if header.get("alg") != ALGORITHM or until_s <= now_s:
            refuse("signature", f"this token is not signed with the cluster's current key; {_RENEW}")
        self._signatures.check(token, key, ALGORITHM, address, now_s)

        expires_s = int(min(claims.exp, until_s))
        delegate = (
            None if claims.act is None else Token(Principal.parse(claims.act.sub), expires_s, claims.act.iat, claims.spaces)
        )
        valid = Token(principal_of(claims.sub, claims.authority), expires_s, claims.iat, claims.spaces, key_id, delegate)
        if token not in self._known and len(self._known) >= REMEMBERED_MAX:
            del self._known[next(iter(self._known))]
        self._known[token] = valid
        return valid

    def read_claims(self, verified: str) -> dict[str, object]:
        """Return all claims of a token that `verify` has accepted. The caches omit them, because they can be large."""
        try:
            return msgspec.json.decode(self._read(verified)[1], type=dict[str, object])
        except UNDECODABLE:
            raise InvalidRequest("the claims of this token are not valid JSON") from None

    def _read(self, token: str) -> tuple[dict[str, Any], bytes]:
        if self._issued and token.count(".") in OPAQUE_DOTS:
            refuse(
                "opaque",
                "only the issuer can verify this opaque token. Auth0: pass your API identifier as `audience` at login. "
                "Others: send an access token that is a JWT, or the ID token",
            )
        return self._signatures.read(token) or _refuse_strange()

    def _check_claims(self, claims: _Claims, now_s: float) -> None:
        cluster = claims.iss.removeprefix(_SCHEME)
        is_known = cluster == self._cluster_id or cluster in self._predecessors()
        audience = cluster if claims.act is None else cluster + _DELEGATED
        if not is_known or claims.iss != _issuer(cluster) or claims.aud != audience:
            refuse("other_cluster", f"this token is for another cluster (this one is {self._cluster_id}); {_RENEW}")
        check_times(claims.iat, claims.exp, now_s, _RENEW)


def refuse(cause: str, message: str) -> NoReturn:
    """Raise Unauthenticated. The message must not quote the token."""
    raise Unauthenticated(message, cause=cause)


def check_times(from_s: float, expires_s: float, now_s: float, renew: str = "log in again") -> None:
    """Raise Unauthenticated unless the token is currently valid. `renew` is the advice to give for an expired token."""
    if expires_s + LEEWAY_S <= now_s:
        refuse("expired", f"this token expired {_duration(now_s - expires_s)} ago; {renew}")
    if from_s - LEEWAY_S > now_s:
        early = _duration(from_s - now_s)
        refuse("not_yet_valid", f"this token is not valid for another {early}: check the clocks of this node and the issuer")


def principal_of(agent: str, authority: str) -> Principal:
    """Return the principal that a token names. Raises Unauthenticated if the name is invalid."""
    try:
        return Principal.parse(f"{agent}@{authority}")
    except InvalidName as error:
        refuse("malformed", error.message)


def _refuse_strange() -> NoReturn:
    refuse("malformed", "this is not a Moot token, or it is incomplete")


def _issuer_of(payload: bytes) -> str:
    """Return the unverified issuer of a token."""
    try:
        return msgspec.json.decode(payload, type=_IssuerClaim).iss
    except UNDECODABLE:
        _refuse_strange()


def _issuer(cluster_id: str) -> str:
    return f"{_SCHEME}{cluster_id}"


def _key_id(key: Ed25519PublicKey) -> str:
    return sha256(key.public_bytes(Encoding.Raw, PublicFormat.Raw)).hexdigest()[:KEY_ID_CHARACTERS]


def _duration(seconds: float) -> str:
    whole = round(seconds)
    for size, unit in ((86_400, "d"), (3_600, "h"), (60, "min")):
        if whole >= 2 * size:
            return f"{whole // size} {unit}"
    return f"{whole} s"
