"""Finds handlers that documents will call, for alarms, asks and what they sent, because new code must not drop them.

Only the leader of a shard does this, when an operator deploys: it reads many records.

Invariant: every handler that a living document of the shard will call is found, unless there are too many documents. Then
`complete` is False, and no handler may be regarded as unused. Frozen documents are left out, because no index names them. If
one waits for a handler that is gone, its upgrade fails, and it keeps its code.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from cluster.documents.handlers.alarms import waits_of
from cluster.ids import DocumentId
from cluster.shard.model.document import decode_record
from cluster.shard.persistence.cache import DocumentCache
from cluster.storage.keys import document_of, due_of

LOOKED_AT_MAX = 10_000
PAGE = 256
_LAST_MS = (1 << 63) - 1


@dataclass(frozen=True, slots=True)
class Pending:
    """handlers: which of the wanted handlers are pending. complete: whether all documents were searched."""

    handlers: frozenset[str]
    complete: bool


def pending(cache: DocumentCache, space: str, wanted: frozenset[str]) -> Pending:
    """Which of the `wanted` handlers the documents of a space will call. Raises StorageDamaged."""
    found: set[str] = set()
    in_memory = set()
    for live in cache.living():
        if live.id.space == space:
            in_memory.add(live.id)
            if live.instance is not None and (live.due_ms is not None or live.sends):
                found |= wanted & waits_of(live.instance.dump()).handlers
    looked_at = 0
    for document in _waiting(cache):
        if found == wanted:
            break
        if document.space == space and document not in in_memory:
            if looked_at == LOOKED_AT_MAX:
                return Pending(frozenset(found), False)
            looked_at += 1
            body = cache.stored(document)
            found |= wanted & waits_of(decode_record(body).state).handlers if body is not None else frozenset()
    return Pending(frozenset(found), True)


def _waiting(cache: DocumentCache) -> Iterator[DocumentId]:
    """The documents whose stored records have alarms or asks, or something on its way."""
    names = [b""]
    while names:
        names = cache.due(names[-1], _LAST_MS, PAGE)
        yield from (due_of(name)[1] for name in names)
    names = [b""]
    while names:
        names = cache.sending(names[-1], PAGE)
        yield from map(document_of, names)
