"""Finds the handlers that pending alarms, asks, messages and failed commands will call, because new code must not remove them.

The search reads many checkpoints, so only a shard's leader runs it, and only for a deployment.

Invariant: the result includes every handler that a document waits for throughout the search. Frozen documents are skipped,
because no index lists them. If a document is waiting for a removed handler after all, its upgrade fails and it keeps its code.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.execution.unattended import needed_handler
from cluster.documents.handlers.alarms import waits_of
from cluster.ids import DocumentId
from cluster.shard.model.document import decode_record
from cluster.shard.model.failed_commands import FailedCommands
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.space_scan import SpaceScan
from cluster.shard.storage.keys import document_of, due_of

INDEXED_MAX: Final = 2_048
"""The number of index rows that are read at once. Beyond it, the search reads the whole space instead: the index is ordered by
time, so a document could move behind a cursor between two slices.
"""
_LAST_MS: Final = (1 << 63) - 1


class HandlerScan(SpaceScan):
    """An incremental search of one shard for the handlers that a space's documents will call. Raises StorageDamaged."""

    def __init__(self, cache: DocumentCache, space: str, wanted: frozenset[str], after: str = "") -> None:
        super().__init__(space, wanted, after)
        self._keys = _waiting_keys(cache, space)

    def _read(self, cache: DocumentCache) -> Iterator[tuple[str, bytes]]:
        if self._keys is None:
            return super()._read(cache)
        bodies = ((key, cache.read_checkpoint(DocumentId(self._space, key))) for key in self._keys if key > self.after)
        return ((key, body) for key, body in bodies if body is not None)

    def _examine(self, cache: DocumentCache, document: DocumentId, body: bytes) -> frozenset[str]:
        live = cache.peek(*document)
        if live is not None and isinstance(live.instance, DocumentInstance):
            if live.frozen:
                return frozenset()
            return live.instance.pending_handlers() | _needed_by(live.failed)

        record = decode_record(body)
        if record.frozen:
            return frozenset()
        return waits_of(record.state).handlers | _needed_by(record.failed)


def _needed_by(failed: FailedCommands) -> set[str]:
    return {needed_handler(each.call) for each in failed.kept} - {""}


def _waiting_keys(cache: DocumentCache, space: str) -> list[str] | None:
    """Return the sorted keys of the documents that may have pending work, or None if the shard has too many."""
    due = cache.due(b"", _LAST_MS, INDEXED_MAX)
    if len(due) == INDEXED_MAX:
        return None
    sending = cache.sending(b"", INDEXED_MAX - len(due))
    failing = cache.list_failing(b"", INDEXED_MAX - len(due) - len(sending))
    if len(due) + len(sending) + len(failing) >= INDEXED_MAX:
        return None
    names = [*(due_of(row)[1] for row in due), *map(document_of, [*sending, *failing])]
    names += [live.id for live in cache.ahead_of_checkpoints()]
    return sorted({name[1] for name in names if name[0] == space})
