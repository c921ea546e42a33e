"""`Identity`, the argument of `@on.identify`, and a document's record of the claims that this handler has accepted.

The record lets a document skip repeated claims. It is a hidden state field, so it commits or rolls back with the handler's own
writes, and a refused user leaves nothing in it. It holds only digests, and grants nothing: without it, the handler runs again.
The digests can confirm a guess, so an erasure removes them. So does a repair, which may change what the handler has stored.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from hashlib import blake2b
from itertools import islice
from typing import Final

from cluster.documents.state import Dict, FieldSpec, Record, StateRoot, field_spec
from cluster.foundation.session.claims import decode_claims
from cluster.ids import Principal

IDENTITIES_FIELD: Final = "-identities"
IDENTITIES_MAX: Final = 10_000
"""The number of users whose claims a document remembers. They count toward the size of its state."""
EXPIRED_AT_ONCE: Final = 4
"""How many expired entries one command removes, so that its cost is bounded."""

Accepted = tuple[str, int, int]
"""The digest of a user's latest accepted claims, and the times of their issue and expiry."""


@dataclass(slots=True)  # a frozen dataclass could be a message's parameter, which any client can supply
class Identity:
    """The verified claims of a user's token, which an `@on.identify` handler receives. To keep them, store their fields.

    email: the user's address, or empty unless the identity provider has verified it.
    groups: all of the user's groups that the operator has selected, sorted.
    issued: when the token was issued.
    expires: when the token expires, which is after `ctx.now`.
    """

    email: str
    groups: tuple[str, ...]
    issued: datetime
    expires: datetime


def identity_fields() -> dict[str, FieldSpec]:
    """The hidden field of classes with the handler, which maps a digest of each user to `Accepted`, oldest first."""
    return {IDENTITIES_FIELD: field_spec(IDENTITIES_FIELD, dict[str, Accepted], owner=Record)}


def is_known(root: StateRoot, who: Principal, payload: bytes, now_ms: int) -> bool:
    """Whether the document has accepted these claims of a user, or newer ones, and neither have expired."""
    known: Dict[str, Accepted] = root.get(IDENTITIES_FIELD)
    user = _digest(str(who).encode())
    claims = decode_claims(payload)
    if user not in known:
        return False
    digest, issued_ms, expires_ms = known[user]
    return now_ms < min(expires_ms, claims.expires_ms) and (digest == _digest(payload) or claims.issued_ms < issued_ms)


def record(root: StateRoot, who: Principal, payload: bytes, now_ms: int) -> None:
    """Record a user's claims as part of the running command, and evict old ones."""
    known: Dict[str, Accepted] = root.get(IDENTITIES_FIELD)
    user = _digest(str(who).encode())
    claims = decode_claims(payload)
    known.pop(user, None)

    for oldest in list(islice(known, EXPIRED_AT_ONCE)):
        _, _, expires_ms = known[oldest]
        if len(known) >= IDENTITIES_MAX or expires_ms <= now_ms:
            del known[oldest]
    known[user] = (_digest(payload), claims.issued_ms, claims.expires_ms)


def forget(root: StateRoot) -> None:
    """Forget all claims, outside any command. The write is not tracked, so the caller must add the state to the hash chain."""
    if root.is_set(IDENTITIES_FIELD):
        root.take(IDENTITIES_FIELD, root.type_of(IDENTITIES_FIELD).admit({}))


def copy_claims(source: StateRoot, target: StateRoot) -> None:
    """Give a state the claims of another, if both have the field. Like `forget`, this is an untracked write."""
    if source.is_set(IDENTITIES_FIELD) and target.is_set(IDENTITIES_FIELD):
        known: Dict[str, Accepted] = source.get(IDENTITIES_FIELD)
        target.take(IDENTITIES_FIELD, target.type_of(IDENTITIES_FIELD).admit(dict(known.items())))


def _digest(data: bytes) -> str:
    return blake2b(data, digest_size=12).hexdigest()
