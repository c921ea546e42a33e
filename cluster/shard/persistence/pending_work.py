"""Goes through the documents of a shard for which something waits, a few at a time, so that other work comes between.

A new leader does this for what it has to do unasked. An index on disk names the documents, because it is written with their
records. Those whose records are not written yet are in memory, and come first.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

from cluster.errors import CodeMissing, StaleRoute, StorageDamaged
from cluster.ids import Name
from cluster.shard.model.document import LiveDocument
from cluster.shard.persistence.cache import DocumentCache
from cluster.storage.keys import document_of

AT_ONCE: Final = 64
"""Documents that are looked at together; fewer if they are large."""

LATER_MS: Final = 250.0
"""When to go through all documents once more, for example because the code of some was missing."""

_NEVER: Final = math.inf

Index = Callable[[bytes, int], list[bytes]]
"""The names of the next documents after one, from the records on disk, and at most so many."""


def names_any(index: Index) -> bool:
    """Whether an index names any document. Call it before the turn writes anything. True if it cannot be read: a walk finds the
    damage.
    """
    try:
        return bool(index(b"", 1))
    except StorageDamaged:
        return True


class PendingWorkScanner:
    """first: documents that come before those of the index.

    due_ms: when `take` has something to do; negative infinity for at once, infinity when all documents were looked at.
    """

    __slots__ = ("_again", "_cache", "_cursor", "_first", "_index", "_names", "due_ms")

    def __init__(
        self,
        cache: DocumentCache,
        index: Index,
        first: Callable[[], list[Name]],
        due_ms: float = -_NEVER,
    ) -> None:
        self._cache = cache
        self._index = index
        self._first = first
        self._names: list[Name] = []
        """Documents that are looked at before the index is read on."""
        self._cursor: bytes | None = None
        """The last name that was read. None before the beginning."""
        self._again = False
        """Whether to begin again at the end."""
        self.due_ms = due_ms

    def take(self, now_ms: float, pause_ms: float = 0.0) -> list[LiveDocument]:
        """The next documents. Those after them come when `pause_ms` have passed. Call it before the turn writes anything: the
        index then covers everything that was saved.
        """
        found: list[LiveDocument] = []
        if now_ms < self.due_ms:
            return found
        self.due_ms = now_ms + pause_ms if pause_ms else -_NEVER
        if not self._names:
            self._read_on(now_ms)
        enough = self._cache.loads_enough()
        while self._names and len(found) < AT_ONCE and not enough():
            name = self._names.pop()
            try:
                live = self._cache.find_or_halt(*name)
            except CodeMissing:
                self._again = True
            except StaleRoute:
                pass  # it left with a split, and its new shard does this
            except StorageDamaged as error:
                self._cache.unreadable = error.message
                break
            else:
                if live is not None:
                    found.append(live)
        return found

    def _read_on(self, now_ms: float) -> None:
        """Find the next names."""
        if self._cursor is None:
            self._cursor, self._names = b"", self._first()
            if self._names:
                return
        try:
            stored = self._index(self._cursor, AT_ONCE)
        except StorageDamaged as error:
            self._cache.unreadable, self.due_ms = error.message, now_ms + LATER_MS
            return
        if stored:
            self._cursor = stored[-1]
            self._names = [document_of(name) for name in reversed(stored)]
        elif self._again:
            self._cursor, self._again, self.due_ms = None, False, now_ms + LATER_MS
        else:
            self.due_ms = _NEVER

    def again(self, now_ms: float) -> None:
        """Something waits in documents that were looked at. Go through all of them once more."""
        if self.due_ms < _NEVER:
            self._again = True
        else:
            self._cursor, self.due_ms = None, now_ms + LATER_MS
