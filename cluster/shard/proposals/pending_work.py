"""Scans a shard's documents that have pending work, in small batches so that other work can run in between.

A new leader uses this to find its background work. An on-disk index, which is written together with the checkpoints, lists the
documents. Documents with unsaved changes are in memory, and are returned first.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

from cluster.errors import StorageDamaged
from cluster.errors.obstacles import Obstacle
from cluster.ids import Name
from cluster.shard.model.document import LiveDocument
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.damage import Damage, look_up
from cluster.shard.storage.keys import document_of

AT_ONCE: Final = 64
"""The number of documents per batch, if they fit in a slice. With the pause between batches, it sets the pace of a scan."""

LATER_MS: Final = 250.0
"""The delay before a repeated scan, for example after the code of some documents was missing."""

_NEVER: Final = math.inf

Index = Callable[[bytes, int], list[bytes]]
"""A function that reads the next document names from an on-disk index, given the previous name and a limit."""


def names_any(index: Index) -> bool:
    """Whether an index lists any document. Call this before the turn writes anything.

    An unreadable index counts as non-empty, so that a scan finds the corruption.
    """
    try:
        return bool(index(b"", 1))
    except StorageDamaged:
        return True


class PendingWorkScanner:
    """An incremental scan over the documents that have one kind of pending work.

    first: returns the documents to visit before those in the index.
    due_ms: when `take` next has work. Negative infinity means immediately, and infinity means that the scan has finished.
    """

    __slots__ = ("_again", "_busy", "_cache", "_cursor", "_damage", "_first", "_index", "_names", "due_ms")

    def __init__(
        self,
        cache: DocumentCache,
        damage: Damage,
        index: Index,
        first: Callable[[], list[Name]],
        due_ms: float = -_NEVER,
    ) -> None:
        self._cache = cache
        self._damage = damage
        self._index = index
        self._first = first
        self._names: list[Name] = []
        """The documents to visit before more of the index is read."""
        self._busy: list[Name] = []
        """The documents that were busy when they were visited. They are visited again after the index."""
        self._cursor: bytes | None = None
        """The last name that was read from the index, or None before the scan starts."""
        self._again = False
        """Whether to start over when the scan finishes."""
        self.due_ms = due_ms

    def take(self, now_ms: float, pause_ms: float = 0.0) -> list[LiveDocument]:
        """Return the next batch of documents. The following batch is due after `pause_ms`.

        Call this before the turn writes anything, so that the index covers all saved documents.
        """
        documents: list[LiveDocument] = []
        if now_ms < self.due_ms:
            return documents

        self.due_ms = now_ms + pause_ms if pause_ms else -_NEVER
        if not self._names:
            self._read_on(now_ms)

        budget = self._cache.begin_slice()
        while self._names and len(documents) < AT_ONCE and budget.take_row():
            name = self._names.pop()
            live = look_up(self._cache, name, self._damage)
            if live is Obstacle.DAMAGED:
                break
            if live is Obstacle.BUSY:
                self._busy.append(name)
            elif isinstance(live, Obstacle):
                self._again |= live.is_transient
            elif live is not None:
                documents.append(live)
        return documents

    def _read_on(self, now_ms: float) -> None:
        """Read the next batch of names."""
        if self._cursor is None:
            self._cursor = b""
            self._names = [*self._cache.unreadable_names(), *self._first()]
            if self._names:
                return

        try:
            stored = self._index(self._cursor, AT_ONCE)
        except StorageDamaged as error:
            self._damage.unreadable = error.message
            self.due_ms = now_ms + LATER_MS
            return

        if stored:
            self._cursor = stored[-1]
            self._names = [document_of(name) for name in reversed(stored)]
        elif self._busy:
            self._names = self._busy
            self._busy = []
            self.due_ms = now_ms + LATER_MS
        elif self._again:
            self._cursor = None
            self._again = False
            self.due_ms = now_ms + LATER_MS
        else:
            self.due_ms = _NEVER

    def again(self, now_ms: float) -> None:
        """Schedule another full scan, because documents that were already visited have pending work."""
        if self.due_ms < _NEVER:
            self._again = True
        else:
            self._cursor = None
            self.due_ms = now_ms + LATER_MS
