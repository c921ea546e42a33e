"""The signature schemes of webhooks: Standard Webhooks, Stripe and GitHub. This module performs no I/O.

Invariant: errors quote neither a key nor a signature, and a body is parsed only after it is authenticated.
"""

from __future__ import annotations

import base64
import hmac
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from itertools import product
from typing import Final, NamedTuple

import msgspec
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

from cluster.errors import InvalidPayload, Unauthenticated
from cluster.foundation.decoding import UNDECODABLE

TOLERANCE_S: Final = 300
"""How far a signed timestamp may be from the gateway's clock. The providers' own libraries use the same value."""
TIMESTAMP_DIGITS_MAX: Final = 16
ED25519_SIGNATURES_MAX: Final = 4
"""How many of a delivery's Ed25519 signatures are checked. Each costs one hash of the body per public key."""
_STANDARD_PREFIX: Final = re.compile(r"(?:v1a?,)?(whsec_|whpk_|)")
"""Supabase displays its secrets with the version of the signature in front."""

Key = bytes | Ed25519PublicKey
"""An HMAC-SHA256 key, or a public key."""


class VerifiedDelivery(NamedTuple):
    """An authentic delivery.

    id: the same for all redeliveries of an event.
    event: the event type, if the provider sends it outside the body.
    is_id_signed: whether the signature covers the ID.
    """

    id: str
    event: str = ""
    is_id_signed: bool = True


class Scheme(NamedTuple):
    """A provider's way of signing deliveries.

    key_of: converts a secret, as the provider displays it, to a key. Raises ValueError.
    verify: takes the keys, headers, body and Unix time in seconds. Raises Unauthenticated or InvalidPayload.
    """

    key_of: Callable[[str], Key]
    verify: Callable[[Sequence[Key], Mapping[str, str], bytes, float], VerifiedDelivery]


def verification_error(cause: str, why: str) -> Unauthenticated:
    """Return the error for a delivery that is not authentic. cause: one word for programs and the audit log."""
    return Unauthenticated(f"cannot verify the webhook: {why}", webhook=cause)


def _standard_key(secret: str) -> Key:
    _, prefix, encoded = _STANDARD_PREFIX.split(secret, maxsplit=1)
    key = base64.b64decode(encoded + "=" * (-len(encoded) % 4), validate=True)
    return Ed25519PublicKey.from_public_bytes(key) if prefix == "whpk_" else key


def _standard(keys: Sequence[Key], headers: Mapping[str, str], body: bytes, now_s: float) -> VerifiedDelivery:
    prefix = "svix" if "svix-id" in headers and "webhook-id" not in headers else "webhook"  # Svix predates the standard
    id, timestamp, signatures = (_header(headers, f"{prefix}-{name}") for name in ("id", "timestamp", "signature"))
    signed = f"{id}.{timestamp}.".encode("latin-1") + body
    if not _has_ed25519_signature(keys, signed, signatures.split()):
        _check_signatures(keys, signed, signatures.split(), lambda mac: f"v1,{base64.b64encode(mac).decode()}")
    _check_timestamp(timestamp, now_s)
    return VerifiedDelivery(id)


def _stripe(keys: Sequence[Key], headers: Mapping[str, str], body: bytes, now_s: float) -> VerifiedDelivery:
    items = [item.strip() for item in _header(headers, "stripe-signature").split(",")]
    timestamp = next((item.removeprefix("t=") for item in items if item.startswith("t=")), "")
    _check_signatures(keys, f"{timestamp}.".encode("latin-1") + body, items, lambda mac: f"v1={mac.hex()}")
    _check_timestamp(timestamp, now_s)
    try:
        id = msgspec.json.decode(msgspec.json.decode(body, type=dict[str, msgspec.Raw])["id"], type=str)
    except (*UNDECODABLE, KeyError):
        id = ""
    if not id:
        raise InvalidPayload("a Stripe event must be a JSON object with an `id`")
    return VerifiedDelivery(id)


def _github(keys: Sequence[Key], headers: Mapping[str, str], body: bytes, now_s: float) -> VerifiedDelivery:
    _check_signatures(keys, body, [_header(headers, "x-hub-signature-256")], lambda mac: f"sha256={mac.hex()}")
    return VerifiedDelivery(_header(headers, "x-github-delivery"), headers.get("x-github-event", ""), is_id_signed=False)


SCHEMES: Final = {
    "standard": Scheme(_standard_key, _standard),
    "stripe": Scheme(str.encode, _stripe),
    "github": Scheme(str.encode, _github),
}


def _header(headers: Mapping[str, str], name: str) -> str:
    if not headers.get(name):
        raise verification_error("header", f"the header {name} is missing")
    return headers[name]


def _check_signatures(keys: Sequence[Key], signed: bytes, signatures: Sequence[str], spell: Callable[[bytes], str]) -> None:
    """Require that some signature matches some HMAC key. During a rotation, there may be several of each."""
    expected = [spell(hmac.digest(key, signed, "sha256")) for key in keys if isinstance(key, bytes)]
    if not any(hmac.compare_digest(signature, other) for signature in signatures if signature.isascii() for other in expected):
        raise verification_error("signature", "the signature does not match")


def _has_ed25519_signature(keys: Sequence[Key], signed: bytes, candidates: Sequence[str]) -> bool:
    signatures = [each.removeprefix("v1a,") for each in candidates if each.startswith("v1a,")][:ED25519_SIGNATURES_MAX]
    for key, signature in product([key for key in keys if not isinstance(key, bytes)], signatures):
        with suppress(InvalidSignature, ValueError):
            key.verify(base64.b64decode(signature, validate=True), signed)
            return True
    return False


def _check_timestamp(text: str, now_s: float) -> None:
    is_number = text.isascii() and text.isdecimal() and len(text) <= TIMESTAMP_DIGITS_MAX
    if not is_number or abs(int(text) - now_s) > TOLERANCE_S:
        raise verification_error("timestamp", f"its timestamp is not within {TOLERANCE_S} seconds of this node's clock")
