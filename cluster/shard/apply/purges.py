"""Purges documents: removes their checkpoints, index rows and histories, so that a shard no longer stores even their keys.

A purge runs no document code and has no position. Its entry contains only purges, and the floors that take the place of the
documents (`cluster.shard.model.purge_summary`). The leader decides what to purge (`cluster.node.core.retention.purger`).

Invariant: a purge is unconditional. A fuzzy snapshot or base may already lack the document, so its last commands can replay
against the wrong state. The purge then removes whatever they left, and all replicas agree again.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from cluster.foundation.session.table import created_ms
from cluster.ids import DocumentId, LogIndex, Principal
from cluster.raft.lineage import Lineage
from cluster.shard.model.document import DocumentCheckpoint, LiveDocument
from cluster.shard.model.entries import CommandKind, Entry, LogCommand, floors_of
from cluster.shard.model.epochs import epoch_after
from cluster.shard.model.purge_summary import (
    NO_FLOOR,
    Markers,
    PurgeBounds,
    marker_of,
    markers_key,
    merge_floors,
    merge_markers,
    without_spaces,
)
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.history import HistoryStore

PURGER: Final = str(Principal("purge", "moot"))
"""The principal that sends purges. Clients cannot impersonate it, because gateways reject the authority `moot`."""

_PURGE: Final = int(CommandKind.PURGE)


def command(document: DocumentId, *, is_erased: bool = False) -> LogCommand:
    """Build the command that purges a document. The payload is its marker, if it is to leave one."""
    marker = marker_of(document) if is_erased else b""
    return LogCommand(_PURGE, *document, "", marker, PURGER, b"", 0, 0, b"")


def markers_command(space: str, origin: str, markers: bytes) -> LogCommand:
    """Build the command that stores the markers of a fork or import. It has no key, and is alone in its entry."""
    return LogCommand(_PURGE, space, "", origin, markers, PURGER, b"", 0, 0, b"")


def floor_of(record: DocumentCheckpoint, lineage: Lineage, *, deleted: bool) -> PurgeBounds:
    """Return the floor that covers one document. `deleted` is whether its space was deleted."""
    sessions_ms = [created_ms(each.session) for each in record.sessions.sessions if each.last]  # keys carry no time
    newest_ms = max([record.sessions.forgotten_before_ms, *sessions_ms])
    return PurgeBounds(epoch_after(record, lineage), newest_ms, record.applied_through, deleted)


def is_purge(entry: Entry) -> bool:
    """Whether an entry purges documents."""
    return bool(entry.commands) and entry.commands[0].kind == _PURGE


def apply(entry: Entry, index: LogIndex, cache: DocumentCache, history: HistoryStore, batch: Batch) -> list[LiveDocument]:
    """Apply an entry of purges, and return the documents, which are now blank. Raises StorageDamaged."""
    note = cache.purged
    floors = floors_of(entry)
    if index <= note.through:
        return []
    first = entry.commands[0]
    if not first.key and note.is_full_of_copies(first.space):
        return []
    markers = merge_markers(note.erased, _markers_in(entry))
    if not first.key:
        cache.note_purged(replace(note, erased=without_spaces(markers, lambda space: cache.floor(space).deleted)), batch)
        return []

    assert not cache.unready.parked, "a parked document may lack a checkpoint, so replay would skip its creation"
    documents = [DocumentId(each.space, each.key) for each in entry.commands]
    cached = {document for document in documents if cache.peek(*document) is not None}  # the batch may hold rows of these
    blanks = [blank for document in documents if (blank := cache.purge(document, index, batch)) is not None]
    # Many range deletions would slow down reads, so the history of a deleted space is removed later, in one.
    deleted = {space for space, floor in floors.items() if floor.deleted}
    for blank in blanks:
        if blank.id.space not in deleted:
            delete = history.delete if blank.id in cached else history.delete_written
            delete(batch, blank.id)
    unswept = tuple(sorted({*note.unswept, *deleted}))
    erased = without_spaces(markers, lambda space: space in deleted)
    floors = merge_floors(note.floors, floors)
    cache.note_purged(replace(note, floors=floors, through=index, unswept=unswept, erased=erased), batch)
    return blanks


def _markers_in(entry: Entry) -> Markers:
    markers: Markers = {}
    for each in entry.commands:
        if each.payload:
            key = each.space if each.key else markers_key(each.space, each.channel)
            markers[key] = markers.get(key, b"") + each.payload
    return markers


def start_from_floor(live: LiveDocument, floors: Mapping[str, PurgeBounds]) -> None:
    """Prepare a document that was never created for an entry with these floors.

    The values are assigned, not raised, because only some replicas have kept the document in memory since an earlier entry.
    """
    floor = floors.get(live.id.space, NO_FLOOR)
    live.purged_epoch = floor.epoch
    if not live.applied_through:
        live.sessions.forgotten_before_ms = floor.sessions_ms
