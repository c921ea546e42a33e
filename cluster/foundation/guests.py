"""Guests: visitors who have an identity of their own without signing in.

A guest's client picks a random secret and presents it as the token `guest:SECRET`. The principal is a hash of that token, so it
is self-certifying: any gateway can verify it without a key or a stored record, and only a preimage can impersonate it.

Invariant: the token goes no further than the gateway. Operations, logs and errors contain only the principal.
"""

from __future__ import annotations

import re
from hashlib import sha256
from typing import Final

from cluster.errors import PermissionDenied, Unauthenticated

GUEST_AUTHORITY: Final = "guest"
GUEST_TOKEN: Final = "guest:"
"""The prefix of a guest's token."""
GUEST_DENIED: Final = b'{"by":"guests"}'
"""The stored response to a guest whom a document's code does not admit."""

_TOKEN: Final = re.compile(f"{GUEST_TOKEN}[0-9a-f]{{64}}")
_PRINCIPAL: Final = re.compile(f"~[0-9a-f]{{32}}@{GUEST_AUTHORITY}")
"""Only this form is reserved, because a cluster may already have an authority named `guest`."""


def is_guest(principal: str) -> bool:
    """Whether a principal, as `agent@authority`, is a guest."""
    return principal.startswith("~") and _PRINCIPAL.fullmatch(principal) is not None


def guest_of(token: str) -> str:
    """Return the principal that a guest's token proves. Raises Unauthenticated."""
    if not _TOKEN.fullmatch(token):
        raise Unauthenticated(f"a guest token must be `{GUEST_TOKEN}` and 64 lower-case hexadecimal digits", cause="malformed")
    return guest_named(token)


def guest_named(name: str) -> str:
    """Derive a guest's principal from any string. Tests name their guests this way."""
    return f"~{sha256(name.encode()).hexdigest()[:32]}@{GUEST_AUTHORITY}"


def guest_in(adoption: bytes) -> str:
    """Return the guest that an adoption's payload names, or an empty string if a gateway cannot have built the payload."""
    guest = adoption.removeprefix(b'{"guest":"').removesuffix(b'"}').decode(errors="replace")
    return guest if is_guest(guest) else ""


def quota_holder(principal: str, space: str) -> str:
    """Return the name under which a principal's storage is counted.

    Guests share one name, because a visitor can create any number of them. It differs by space, so that the guests of one space
    cannot exhaust the quota of another's.
    """
    return f"the guest pool of {space}" if is_guest(principal) else principal


def not_admitted(space: str) -> PermissionDenied:
    """Return the error for a guest in a space that admits none."""
    advice = "log in, or deploy it with guests=True (in TypeScript, guests: true)"
    return PermissionDenied(f"the space {space[:63]!r} does not admit guests: {advice}", by="guests")
