"""Deletes old history of documents, and keeps what the rest needs to be run.

Whoever wants an earlier state runs the commands up to there, and needs the document from before them. So when the beginning of
a history is deleted, the first row that stays gets the document's record behind its commands:

    1  2  3  4  5  6  7  8           a document in use. Row 1 is old
    1  2  3  4  5  6  7  8  9        row 1 has a copy of the stored record, which stands at 8: the history will begin there
    8  9  10  11  12                 row 8 is old, too. It has that copy now

A document that nobody uses keeps its last row alone. The stored record is the one behind it, and the row gets a copy before
that is replaced.

Each replica does this for itself. So histories may begin at different places, and are equal from there on. With an archive,
nothing is deleted before that has it (`cluster.core.archiving.history`).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec.structs import asdict, replace

from cluster.errors import StorageDamaged
from cluster.ids import DocumentId
from cluster.shard.model.document import STUB_FORMAT, LiveDocument, decode_head, decode_record
from cluster.shard.model.entries import CHAIN_MARK_BYTES, FirstRow, decode_first_row, decode_row, encode_row, row_time_ms
from cluster.shard.persistence.cache import DocumentCache
from cluster.storage.engine import Batch
from cluster.storage.history import HistoryStore, StoredCommands

MayGo = Callable[[StoredCommands], bool]
"""Says whether everything before a value of a history may be deleted now."""
ANYTHING: Final[MayGo] = lambda place: True  # noqa: E731 - it has a type


class OldHistory:
    """Cuts the histories of one shard's documents."""

    __slots__ = ("_cache", "_history")

    def __init__(self, cache: DocumentCache, history: HistoryStore) -> None:
        self._cache = cache
        self._history = history
        cache.on_wake = self._wake

    def cut(self, document: DocumentId, before_ms: int, batch: Batch, may_go: MayGo = ANYTHING) -> None:
        """Delete what is older than this, as far as the rest can be run without it. Raises StorageDamaged.

        A document whose replicas differ keeps everything, so that somebody can find out why.
        """
        first = self._history.first(document)
        if first is None or row_time_ms(first.body) >= before_ms or not self._cache.owns(document.space, document.key):
            return
        row, last = decode_first_row(first.body), self._history.last(document)
        assert last is not None, "there is a first one"
        unused = row_time_ms(last.body) < before_ms
        if unused and first == last and not row.record:
            return
        stored = self._cache.stored(document)
        if stored is None or decode_head(stored).frozen or (document.space, document.key) in self._cache.held:
            return
        if unused:
            live = self._cache.peek(document.space, document.key)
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
        """The row that was chosen as the next beginning, if that is old by now."""
        later = self._history.ending_at(document, _end_of(row.later))
        if later is not None and row_time_ms(later.body) >= before_ms:
            return None
        if later is not None and decode_row(later.body).after == decode_record(row.later).chain[:CHAIN_MARK_BYTES]:
            return later
        self._put(document, first, replace(row, later=b""), batch)  # what other replicas had has replaced it
        return None

    def _begin(self, document: DocumentId, place: StoredCommands, record: bytes, batch: Batch) -> None:
        self._history.cut_before(batch, document, place)
        self._put(document, place, FirstRow(**asdict(decode_row(place.body)), record=record), batch)

    def _wake(self, live: LiveDocument, batch: Batch) -> bool:
        """The stored record will be replaced. If the history begins with its last commands, keep a copy there.

        If no command has run, the document still rests. But if the archive has given it back, it gets its copy at once: when a
        command follows in the same turn, the disk does not have the record yet.
        """
        try:
            first, stored = self._history.first(live.id), self._cache.stored(live.id)
            if stored is not None and _end_of(stored) == (live.epoch, live.index):
                if live.pack or decode_head(stored).format != STUB_FORMAT:
                    return True
                stored = live.record()
            if first is not None and stored is not None and stands_at(stored, first):
                row = decode_first_row(first.body)
                if row.record == b"":
                    self._put(live.id, first, replace(row, record=stored), batch)
        except StorageDamaged:
            pass  # whoever reads it is told
        return False

    def _put(self, document: DocumentId, place: StoredCommands, row: FirstRow, batch: Batch) -> None:
        self._history.append(batch, document, place.epoch, place.first_index, place.count, encode_row(row))


def first_record(cache: DocumentCache, history: HistoryStore, document: DocumentId) -> bytes:
    """The record from which the kept history can be run. Empty if nothing was deleted, or if a snapshot has replaced it. Raises
    StorageDamaged.
    """
    first = history.first(document)
    record = None if first is None else decode_first_row(first.body).record
    if first is None or record != b"":
        return record or b""
    stored = cache.stored(document)
    return stored if stored is not None and stands_at(stored, first) else b""


def stands_at(record: bytes, place: StoredCommands) -> bool:
    """Whether a record is the document behind a row. That of a shelved document has no state."""
    return _end_of(record) == place.last and decode_head(record).format != STUB_FORMAT


def _end_of(record: bytes) -> tuple[int, int]:
    """The position of a record."""
    head = decode_head(record)
    return head.epoch, head.index
