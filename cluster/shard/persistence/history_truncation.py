"""Truncates the histories of documents, while keeping the remainder replayable.

Reconstructing an earlier state means replaying commands from a starting state. When the start of a history is deleted, the
first remaining row therefore receives a copy of the checkpoint as of that row:

    1  2  3  4  5  6  7  8           an active document whose row 1 has expired
    1  2  3  4  5  6  7  8  9        row 1 holds a copy of the checkpoint at row 8, where the history will start next
    8  9  10  11  12                 row 8 has expired too, so it becomes the first row and takes over the copy

An idle document keeps only its last row. The stored checkpoint matches that row, so the row receives a copy only when the
checkpoint is about to be replaced.

Each replica truncates independently, so histories may start at different rows but are identical from there on. With an archive,
nothing is deleted before it is archived (`cluster.node.core.archiving.history`).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from cluster.errors import StorageDamaged
from cluster.ids import DocumentId
from cluster.shard.model.document import STUB_FORMAT, LiveDocument, decode_head, decode_record
from cluster.shard.model.entries import (
    CHAIN_MARK_BYTES,
    FirstRow,
    as_first_row,
    decode_first_row,
    decode_row,
    encode_row,
    row_time_ms,
)
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.history import HistoryStore, StoredCommands

MayDelete = Callable[[StoredCommands], bool]
"""A predicate for whether all history before a given row may be deleted now."""
ANYTHING: Final[MayDelete] = lambda place: True  # noqa: E731 - it has a type


class HistoryTruncator:
    """Truncates expired history for one shard's documents, keeping the checkpoints needed to replay the remainder."""

    __slots__ = ("_cache", "_history")

    def __init__(self, cache: DocumentCache, history: HistoryStore) -> None:
        self._cache = cache
        self._history = history
        cache.report_wakes(self._wake)

    def cut(self, document: DocumentId, before_ms: int, batch: Batch, may_go: MayDelete = ANYTHING) -> None:
        """Delete the rows older than `before_ms`, as far as the remainder stays replayable. Raises StorageDamaged.

        A diverged document keeps its whole history, so that operators can investigate.
        """
        first = self._history.first(document)
        if first is None or row_time_ms(first.body) >= before_ms or not self._cache.owns(document.space, document.key):
            return

        row = decode_first_row(first.body)
        last = self._history.last(document)
        assert last is not None, "the history is not empty"
        unused = row_time_ms(last.body) < before_ms
        if unused and first == last and not row.record:
            return

        stored = self._cache.read_checkpoint(document)
        if stored is None or decode_head(stored).frozen or self._cache.unready.is_occupied(document):
            return

        if unused:
            live = self._cache.peek(*document)
            saved = _end_of(stored) == last.last and (live is None or not live.first_unsaved)
            if saved and may_go(last):
                self._begin(document, last, b"", batch)
                if live is not None:
                    live.rested = True
        elif row.later:
            later = self._later(document, first, row, before_ms, batch)
            if later is not None and may_go(later):
                self._begin(document, later, row.later, batch)
        else:
            later = self._history.ending_at(document, _end_of(stored))
            worthwhile = later is not None and self._history.has_more_before(document, later, len(stored))
            if worthwhile and decode_head(stored).format != STUB_FORMAT:
                self._put(document, first, replace(row, later=stored), batch)

    def _later(
        self, document: DocumentId, first: StoredCommands, row: FirstRow, before_ms: int, batch: Batch
    ) -> StoredCommands | None:
        """Return the row that was chosen to become the first, if it has expired by now."""
        later = self._history.ending_at(document, _end_of(row.later))
        if later is not None and row_time_ms(later.body) >= before_ms:
            return None
        if later is not None and decode_row(later.body).after == decode_record(row.later).chain[:CHAIN_MARK_BYTES]:
            return later
        self._put(document, first, replace(row, later=b""), batch)  # a repair has replaced the chosen row
        return None

    def _begin(self, document: DocumentId, boundary: StoredCommands, record: bytes, batch: Batch) -> None:
        self._history.cut_before(batch, document, boundary)
        self._put(document, boundary, as_first_row(decode_row(boundary.body), record=record), batch)

    def _wake(self, live: LiveDocument, batch: Batch) -> bool:
        """Copy the stored checkpoint into the first row before it is replaced, if the history depends on it.

        Return whether the document is still `rested`, which it is if no command has run. A document that was just reloaded from
        the archive gets its copy immediately, because its checkpoint would not be on disk yet if a command followed in the same
        turn.
        """
        try:
            first = self._history.first(live.id)
            stored = self._cache.read_checkpoint(live.id)
            if stored is not None and _end_of(stored) == (live.epoch, live.index):
                if live.pack or decode_head(stored).format != STUB_FORMAT:
                    return True
                stored = live.record()
            if first is not None and stored is not None and stands_at(stored, first):
                row = decode_first_row(first.body)
                if row.record == b"":
                    self._put(live.id, first, replace(row, record=stored), batch)
        except StorageDamaged:
            pass  # a later read of that history reports the corruption
        return False

    def _put(self, document: DocumentId, boundary: StoredCommands, row: FirstRow, batch: Batch) -> None:
        self._history.append(batch, document, boundary.epoch, boundary.first_index, boundary.count, encode_row(row))


def first_record(cache: DocumentCache, history: HistoryStore, document: DocumentId) -> bytes:
    """Return the checkpoint from which the retained history can be replayed. Raises StorageDamaged.

    It is empty if nothing was deleted, or if a snapshot has replaced that checkpoint.
    """
    first = history.first(document)
    record = None if first is None else decode_first_row(first.body).record
    if first is None or record != b"":
        return record or b""
    stored = cache.read_checkpoint(document)
    return stored if stored is not None and stands_at(stored, first) else b""


def stands_at(record: bytes, boundary: StoredCommands) -> bool:
    """Whether a checkpoint holds the document's state immediately after a row. A cold document's stub holds no state."""
    return _end_of(record) == boundary.last and decode_head(record).format != STUB_FORMAT


def _end_of(record: bytes) -> tuple[int, int]:
    """Return the position of a checkpoint."""
    head = decode_head(record)
    return head.epoch, head.index
