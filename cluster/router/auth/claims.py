"""Writes the payload of `identify`, the message that tells a document a user's email address and groups.

Invariant: in a secure cluster, the payload comes from the sender's own valid token, never from the request. A path that does
not call this module rejects the channel, whose name is invalid.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec

from cluster.errors import InvalidRequest, PermissionDenied
from cluster.foundation.decoding import UNDECODABLE
from cluster.foundation.guests import is_guest
from cluster.foundation.session.claims import CLAIMS_BYTES_MAX, encode_claims, normalize_email

NAMED_CLAIMS_MS: Final = 86_400_000
"""The lifetime of claims in a plain cluster, which has no tokens to renew. It outlasts a day of development."""


class _Named(msgspec.Struct, forbid_unknown_fields=True):
    """The claims that a caller names."""

    email: str = ""
    groups: tuple[str, ...] = ()


def write_claims(sent: bytes, principal: str, verified: Callable[[], bytes] | None, now_ms: int) -> bytes:
    """Return the payload that replaces the one that a client sent. Raises ClusterError.

    verified: returns the claims of the caller's token. None in a plain cluster, which trusts the caller.
    """
    if is_guest(principal):
        raise PermissionDenied("a guest cannot identify: log in first")
    try:
        named = msgspec.json.decode(sent[: 2 * CLAIMS_BYTES_MAX] or b"{}", type=_Named)
    except UNDECODABLE:
        raise InvalidRequest(f"identify accepts only `email` and a list of `groups`, within {CLAIMS_BYTES_MAX} bytes") from None

    if verified is None:
        return encode_claims(normalize_email(named.email), named.groups, now_ms, now_ms + NAMED_CLAIMS_MS)
    if named != _Named():
        raise InvalidRequest("this cluster is secure, so claims come from the token: call identify without arguments")
    return verified()
