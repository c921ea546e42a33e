"""Finds the handlers that pending alarms, asks and outgoing messages will call, because new code must not remove them.

The search reads many checkpoints, so only a shard's leader runs it, and only for a deployment.

Invariant: the result includes every handler that an existing document of the shard will call, unless there are too many
documents. In that case `complete` is False, and no handler may be considered unused. Frozen documents are skipped, because no
index lists them. If one is waiting for a removed handler, its upgrade fails and it keeps its code.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from cluster.documents.handlers.alarms import waits_of
from cluster.ids import DocumentId
from cluster.shard.model.document import decode_record
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.storage.keys import document_of, due_of

LOOKED_AT_MAX = 10_000
PAGE = 256
_LAST_MS = (1 << 63) - 1


@dataclass(frozen=True, slots=True)
class HandlerScan:
    """The result of searching a shard for handlers that a pending alarm or ask will call.

    handlers: the requested handlers that have pending calls.
    complete: whether all documents were searched.
    """

    handlers: frozenset[str]
    complete: bool


def pending(cache: DocumentCache, space: str, wanted: frozenset[str]) -> HandlerScan:
    """Return those `wanted` handlers that the documents of a space will call. Raises StorageDamaged."""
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
                return HandlerScan(frozenset(found), False)
            looked_at += 1
            body = cache.stored(document)
            found |= wanted & waits_of(decode_record(body).state).handlers if body is not None else frozenset()
    return HandlerScan(frozenset(found), True)


def _waiting(cache: DocumentCache) -> Iterator[DocumentId]:
    """Yield the documents whose checkpoints have alarms, asks or undelivered messages."""
    names = [b""]
    while names:
        names = cache.due(names[-1], _LAST_MS, PAGE)
        yield from (due_of(name)[1] for name in names)
    names = [b""]
    while names:
        names = cache.sending(names[-1], PAGE)
        yield from map(document_of, names)
