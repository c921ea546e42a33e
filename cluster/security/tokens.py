"""Signs and checks the tokens by which users prove who they are.

A token is a JWT (RFC 7519), signed with Ed25519 by the key that all nodes of the cluster share:

    iss, aud     the cluster: a token of another one is worth nothing here
    sub          the agent: `alice` of `alice@staff`
    authority    `staff`
    iat, exp     from when until when, Unix seconds
    spaces       whose documents it is for; left out if it is for all, and for administration

Whether the cluster has that authority, whether the token was revoked, and what the principal may do, is decided in
`cluster.gateway`. Tokens of other issuers come here too, and are checked by `issuers.py`.

Invariants
- The key decides how a signature is checked, never the token.
- What a stranger sends costs little: everything that needs no signature is checked first, and the signatures of one address
  that failed have a limit.
- No error and no log shows a token.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable
from hashlib import sha256
from typing import TYPE_CHECKING, Annotated, Any, Final, NoReturn

import jwt
import msgspec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from cluster.decoding import UNDECODABLE
from cluster.errors import InvalidName, TooLarge, Unauthenticated
from cluster.ids import Principal

if TYPE_CHECKING:
    from cluster.access import Authority
    from cluster.security.issuers import IssuedTokens

ALGORITHM: Final = "EdDSA"
KEY_ID_CHARACTERS: Final = 16
TOKEN_BYTES_MAX: Final = 8192
"""Other issuers write all groups and roles of a user into a token."""
SIGNED_BYTES_MAX: Final = 4096
"""Of a token that the cluster signs."""
LEEWAY_S: Final = 10
"""By how much the clocks of two machines may differ."""
REMEMBERED_MAX: Final = 16_384
"""Tokens whose check is cached."""
FAILED_SIGNATURES_PER_SECOND: Final = 50
"""Of one address. Further unknown tokens from there are refused without a look at their signature."""

_RENEW: Final = "get a new one: moot token create"
_SCHEME: Final = "moot://"
OPAQUE_DOTS: Final = (0, 4)
"""How many dots a token has that is a random text, or encrypted (JWE)."""


class Token(msgspec.Struct, frozen=True, gc=False):
    """What a valid token says. expires_s, issued_s: Unix seconds. spaces: none if it is for the whole cluster. key: the id of
    the key that signed it, as the cluster or another issuer has it.
    """

    principal: Principal
    expires_s: int
    issued_s: int
    spaces: frozenset[str] = frozenset()
    key: str = ""

    @property
    def refused_from_s(self) -> int:
        """When no node takes it any more."""
        return self.expires_s + LEEWAY_S


_Seconds = Annotated[int, msgspec.Meta(ge=-(2**53), le=2**53)]
"""Times are compared with the clock before the signature is checked, and larger numbers may fit no float."""


class _Issued(msgspec.Struct):
    iss: str = ""


class _Claims(msgspec.Struct):
    iss: str
    aud: str
    sub: str
    authority: str
    iat: _Seconds
    exp: _Seconds
    spaces: frozenset[str] = frozenset()


class TokenSigner:
    """Signs tokens with the cluster's key."""

    def __init__(self, key: Ed25519PrivateKey, cluster_id: str) -> None:
        self._cluster_id = cluster_id
        self.replace_key(key)

    def replace_key(self, key: Ed25519PrivateKey) -> None:
        """Sign with another key from now on."""
        self._key = key
        self._key_id = _key_id(key.public_key())

    def create(self, principal: str, ttl_s: int, now_s: int, spaces: Collection[str] = ()) -> str:
        """A token for `agent@authority`, valid for `ttl_s` seconds. Raises InvalidName, and TooLarge for too many spaces."""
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
        token = jwt.encode(claims, self._key, ALGORITHM, {"kid": self._key_id})
        if len(token) > SIGNED_BYTES_MAX:
            raise TooLarge(f"a token for {len(spaces)} spaces would be too long", limit="token_bytes_max")
        return token


class Signatures:
    """Checks signatures. One address can make this node compute few that are wrong."""

    def __init__(self) -> None:
        self._signatures = jwt.PyJWS()
        self._second = 0
        self._failed: dict[str, int] = {}
        """Failed signatures of this second, by address."""

    def read(self, token: str) -> tuple[dict[str, Any], bytes] | None:
        """The header and the payload of a token, which prove nothing yet; None if it is not signed text (JWS)."""
        try:
            parts = self._signatures.decode_complete(token, options={"verify_signature": False})
            return parts["header"], parts["payload"]
        except (jwt.InvalidTokenError, RecursionError):
            return None  # the cause could quote the token

    def check(self, token: str, key: Any, algorithm: str, address: str, now_s: float) -> None:
        """algorithm: that of the key. address: of the caller. Raises Unauthenticated."""
        second = int(now_s)
        if second != self._second:
            self._second = second
            self._failed.clear()
        failed = self._failed.get(address, 0)
        if failed >= FAILED_SIGNATURES_PER_SECOND:
            refuse("too_many_failures", "too many forged tokens come from this address; try again in a second")
        try:
            self._signatures.decode(token, key, [algorithm])
        except jwt.InvalidTokenError:
            self._failed[address] = failed + 1
        else:
            return
        refuse("signature", "the signature of this token is wrong: it was altered, or cut when it was copied; get a new one")


class TokenVerifier:
    """Checks tokens. keys: the cluster's public keys. issued: the tokens of other issuers; None if the cluster takes none."""

    def __init__(self, keys: Iterable[Ed25519PublicKey], cluster_id: str, issued: IssuedTokens | None = None) -> None:
        self.replace_keys((key, math.inf) for key in keys)
        self._cluster_id = cluster_id
        self._issued = issued
        self._signatures = Signatures()

    def replace_keys(self, keys: Iterable[tuple[Ed25519PublicKey, float]]) -> None:
        """Take the tokens of these keys from now on, and no others. Each key counts until a time, Unix seconds."""
        self._keys = {_key_id(key): (key, until_s) for key, until_s in keys}
        self._known: dict[str, Token] = {}
        """Valid tokens by their text, the oldest first. Their SHA-256 would take longer than all the rest of a call's check."""

    def counts(self, token: Token, now_s: float) -> bool:
        """Whether the key that signed a valid token still counts."""
        if token.key in self._keys:
            return self._keys[token.key][1] > now_s
        return self._issued is not None and self._issued.counts(token)

    def know(self, authorities: tuple[Authority, ...]) -> None:
        """Take over new decisions about authorities."""
        if self._issued is not None:
            self._issued.know(authorities)

    def verify(self, token: str, address: str, now_s: float) -> Token:
        """What a token proves. address: of the caller. Raises Unauthenticated; `cause` in its details names what is wrong.
        Raises Unavailable if that is not known at the moment.
        """
        known = self._known.get(token)
        if known is not None and now_s < known.expires_s:
            return known
        if len(token) > TOKEN_BYTES_MAX:
            refuse("malformed", f"a token has at most {TOKEN_BYTES_MAX} characters")
        if self._issued and (known := self._issued.remembered(token, now_s)) is not None:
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
            refuse("signature", f"this token is not signed with the key that the cluster has now; {_RENEW}")
        self._signatures.check(token, key, ALGORITHM, address, now_s)
        expires_s = int(min(claims.exp, until_s))
        valid = Token(principal_of(claims.sub, claims.authority), expires_s, claims.iat, claims.spaces, key_id)
        if token not in self._known and len(self._known) >= REMEMBERED_MAX:
            del self._known[next(iter(self._known))]
        self._known[token] = valid
        return valid

    def _read(self, token: str) -> tuple[dict[str, Any], bytes]:
        if self._issued and token.count(".") in OPAQUE_DOTS:
            refuse(
                "opaque",
                "only its issuer can read this token. Auth0: name the identifier of your API as `audience` when people log in. "
                "Others: send an access token that is a JWT, or the ID token",
            )
        return self._signatures.read(token) or _refuse_strange()

    def _check_claims(self, claims: _Claims, now_s: float) -> None:
        if claims.iss != _issuer(self._cluster_id) or claims.aud != self._cluster_id:
            refuse("other_cluster", f"this token is for another cluster than this one, {self._cluster_id}; {_RENEW}")
        check_times(claims.iat, claims.exp, now_s, _RENEW)


def refuse(cause: str, message: str) -> NoReturn:
    """Raise Unauthenticated. The message must not quote the token."""
    raise Unauthenticated(message, cause=cause)


def check_times(from_s: float, expires_s: float, now_s: float, renew: str = "log in again") -> None:
    """Raises Unauthenticated for a token that is not valid now. renew: what helps."""
    if expires_s + LEEWAY_S <= now_s:
        refuse("expired", f"this token expired {_duration(now_s - expires_s)} ago; {renew}")
    if from_s - LEEWAY_S > now_s:
        early = _duration(from_s - now_s)
        refuse("not_yet_valid", f"this token is valid in {early} only: the clock of this node or of its signer is wrong")


def principal_of(agent: str, authority: str) -> Principal:
    """Whom a token names. Raises Unauthenticated for a text that is no name."""
    try:
        return Principal.parse(f"{agent}@{authority}")
    except InvalidName as error:
        refuse("malformed", error.message)


def _refuse_strange() -> NoReturn:
    refuse("malformed", "this is not a token of a Moot cluster, or a part of it is missing")


def _issuer_of(payload: bytes) -> str:
    """Who says that it has signed a token."""
    try:
        return msgspec.json.decode(payload, type=_Issued).iss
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
