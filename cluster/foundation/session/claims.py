"""The message that carries a user's verified claims to a document's `@on.identify` handler.

Invariant: only a gateway writes its payload, from a token that it has verified. The token itself goes no further.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from cluster.errors import TooLarge

IDENTIFY_CHANNEL: Final = "-identify"
"""Not a valid handler name, so a gateway of an earlier release rejects it instead of forwarding a client's payload."""
CLAIMS_BYTES_MAX: Final = 2048


class Claims(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The payload of a message on IDENTIFY_CHANNEL. The fields are in canonical order."""

    email: str
    expires_ms: int
    groups: list[str]
    issued_ms: int


def encode_claims(email: str, groups: Sequence[str], issued_ms: int, expires_ms: int) -> bytes:
    """Return the canonical payload, in which the groups are sorted and distinct. Raises TooLarge."""
    payload = msgspec.json.encode(Claims(email, expires_ms, sorted(set(groups)), issued_ms))
    if len(payload) > CLAIMS_BYTES_MAX:
        raise TooLarge(
            f"the login's email and groups take {len(payload)} bytes, but at most {CLAIMS_BYTES_MAX} can reach a document: "
            "ask an operator to select fewer groups",
            limit="claims_bytes_max",
        )
    return payload
