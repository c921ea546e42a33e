"""The message that carries a user's verified claims to a document's `@on.identify` handler.

Send it without a sequence number. Only then can the leader answer a repetition without logging it, and a user whom the gate
does not admit yet is never told of a gap in its sequence, so it could not close one.

Invariant: only a gateway writes its payload, from a token that it has verified. The token itself goes no further.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final

import msgspec

from cluster.errors import InvalidPayload, TooLarge
from cluster.foundation.decoding import UNDECODABLE

IDENTIFY_CHANNEL: Final = "-identify"
"""Not a valid handler name, so it cannot collide with a document's own channels."""
CLAIMS_BYTES_MAX: Final = 2048
_TIME_MS_MAX: Final = 253_402_300_799_000
"""The end of the year 9999, after which documents cannot represent a time."""

_Time = Annotated[int, msgspec.Meta(ge=0, le=_TIME_MS_MAX)]


class Claims(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The payload of a message on IDENTIFY_CHANNEL. The fields are in canonical order."""

    email: str
    expires_ms: _Time
    groups: list[str]
    issued_ms: _Time


def normalize_email(email: str) -> str:
    """Lowercase only ASCII letters. Unicode's rules would turn the Kelvin sign into `k`, and so merge two mailboxes."""
    return email.encode().lower().decode()


def encode_claims(email: str, groups: Sequence[str], issued_ms: int, expires_ms: int) -> bytes:
    """Return the canonical payload, in which the groups are sorted and distinct. Raises TooLarge."""
    issued_ms, expires_ms = (max(0, min(each, _TIME_MS_MAX)) for each in (issued_ms, expires_ms))
    payload = msgspec.json.encode(Claims(email, expires_ms, sorted(set(groups)), issued_ms))
    if len(payload) > CLAIMS_BYTES_MAX:
        raise TooLarge(
            f"the login's email and groups take {len(payload)} bytes, but at most {CLAIMS_BYTES_MAX} can reach a document: "
            "ask an operator to select fewer groups",
            limit="claims_bytes_max",
        )
    return payload


def decode_claims(payload: bytes) -> Claims:
    """Decode a payload. Raises InvalidPayload."""
    try:
        return msgspec.json.decode(payload, type=Claims)
    except UNDECODABLE as error:
        raise InvalidPayload(f"invalid claims: {error}") from None
