"""A resumable scan of the documents that one space has in a shard, for the checks of a deployment.

Invariant: a complete scan has found everything that it looked for, or has examined every document that existed throughout. The
position is a key, so it stays valid while documents change, and on the next leader. A scan that cannot examine a document
raises an error, and stays in front of that document.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator
from typing import ClassVar

from cluster.ids import DocumentId
from cluster.shard.persistence import slice_budget
from cluster.shard.persistence.cache import DocumentCache


class SpaceScan(ABC):
    """A search of a space's documents, in key order, for the names that they use. Call `advance` until `complete`.

    found: the `wanted` names that some document uses.
    after: the key of the last document that was examined.
    """

    row_cost: ClassVar[int] = 0
    byte_cost: ClassVar[int] = 1
    """The bytes that a slice pays for each checkpoint, and for each of its bytes."""

    def __init__(self, space: str, wanted: frozenset[str], after: str = "") -> None:
        self._space = space
        self._wanted = wanted
        self._is_at_end = False
        self._read_bytes = 0
        self.found: frozenset[str] = frozenset()
        self.after = after

    @property
    def complete(self) -> bool:
        """Whether no further document can add to `found`."""
        return self._is_at_end or self.found == self._wanted

    def advance(self, cache: DocumentCache) -> None:
        """Examine one slice of documents. Call this between turns. Raises ClusterError, and can then be retried."""
        budget = slice_budget.SliceBudget(lambda: self._read_bytes)
        checkpoints = self._read(cache)
        while not self.complete and budget.take_row():
            if (row := next(checkpoints, None)) is None:
                self._is_at_end = True
                return
            key, body = row
            cache.check_readable((self._space, key))
            self._read_bytes += self.row_cost + self.byte_cost * len(body)
            self.found |= self._wanted & self._examine(cache, DocumentId(self._space, key), body)
            self.after = key

    def _read(self, cache: DocumentCache) -> Iterator[tuple[str, bytes]]:
        """Lazily yield the keys and checkpoints that follow `after`, enough for one slice."""
        return cache.records.scan(cache.generation, self._space, "", self.after, slice_budget.ROWS_MAX)

    @abstractmethod
    def _examine(self, cache: DocumentCache, document: DocumentId, body: bytes) -> frozenset[str]:
        """Return the names that a document uses. If the document is in memory, its checkpoint may be stale."""
