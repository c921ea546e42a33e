"""A parser for the JWK Set (RFC 7517) in which a token issuer publishes its keys.

Invariant: the result contains only public keys for signature verification, each with one algorithm. Symmetric keys are never
accepted, because any party that can verify tokens with one can also forge them.
"""

from __future__ import annotations

from typing import Any, Final

import msgspec
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from jwt import PyJWK
from jwt.exceptions import PyJWTError

from cluster.errors import InvalidRequest
from cluster.foundation.access import SigningKey
from cluster.foundation.decoding import UNDECODABLE

KEY_SET_BYTES_MAX: Final = 65_536
RSA_BITS_MIN: Final = 2_048
SHARED_SECRET: Final = (
    "this issuer signs with a shared secret (HS256), which would let any verifier forge tokens; "
    "configure it to use a key pair. Supabase: Project Settings, JWT Keys, migrate to JWT signing keys and rotate them"
)
_NO_KEY: Final = (
    "the JWK Set contains no key that can verify signatures; such a key has a `kid`, no `use` other than sig, and the `kty` "
    f"EC, OKP or RSA (at least {RSA_BITS_MIN} bits)"
)


class _KeySet(msgspec.Struct):
    """The JSON structure of a JWK Set."""

    keys: list[dict[str, Any]]


def read_key_set(data: bytes | str) -> tuple[SigningKey, ...]:
    """Return the signature keys, sorted by ID. Keys for other purposes or of unknown types are skipped.

    Raises InvalidRequest if there are none, or if the set contains private keys.
    """
    try:
        given = msgspec.json.decode(data, type=_KeySet).keys
    except UNDECODABLE:
        raise InvalidRequest('invalid JWK Set: expected the form {"keys": [...]}') from None
    if any("d" in each for each in given):
        raise InvalidRequest("the JWK Set contains private keys, which can sign tokens; provide only the public keys")
    usable = {key.id: key for each in given if (key := _signing_key(each)) is not None}
    if not usable:
        shared = all(each.get("kty") == "oct" for each in given)
        raise InvalidRequest(SHARED_SECRET if shared else _NO_KEY)
    return tuple(usable[name] for name in sorted(usable))


def _signing_key(given: dict[str, Any]) -> SigningKey | None:
    name = given.get("kid")
    if not name or not isinstance(name, str) or given.get("use", "sig") != "sig" or given.get("kty") == "oct":
        return None
    try:
        found = PyJWK(given)
    except (PyJWTError, NotImplementedError, TypeError):
        return None  # an unsupported type, such as an encryption key, or no usable algorithm
    if isinstance(found.key, RSAPublicKey) and found.key.key_size < RSA_BITS_MIN:
        return None
    return SigningKey(name, found.algorithm_name, found.key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo))
