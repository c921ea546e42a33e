"""A cursor over the history rows of a whole shard. A sequential read is cheaper than a seek for each document."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from cluster.errors import StorageDamaged
from cluster.ids import DocumentId, ShardId
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Engine, Family, scan_lazily
from cluster.shard.storage.scan_budget import ScanBudget


class HistoryCursor:
    """A position in a shard's history, valid for one slice. It charges the budget for every row that it reads.

    start: the key from which the next slice continues.
    """

    __slots__ = ("_budget", "_engine", "_pair", "_pairs", "_prefix", "_shard", "start")

    def __init__(self, engine: Engine, shard: ShardId, start: bytes, budget: ScanBudget) -> None:
        self._engine = engine
        self._shard = shard
        self._prefix = keys.history_shard(shard)
        self._budget = budget
        self._seek(start or self._prefix)

    def document(self) -> DocumentId | None:
        """Return the document of the current row, or None at the end. Raises StorageDamaged at a corrupt block."""
        key, _ = self._peek()
        if not key:
            return None
        return keys.history_document_of(key[len(self._prefix) :])

    def take(self, batch: Batch) -> tuple[bytes, bytes]:
        """Delete the current row, and return its key and body. Raises StorageDamaged if the deleted row was corrupt."""
        key, value = self._advance()
        batch.delete(Family.HISTORY, key)
        return key, keys.unseal(Family.HISTORY, key, value)

    def skip(self, document: DocumentId) -> None:
        """Move past a document's remaining rows, of which at most two are read. A single row needs no seek."""
        end = keys.after_prefix(keys.history_document(self._shard, document))
        with suppress(StorageDamaged):  # the seek may get past the corrupt block
            if b"" < self._peek()[0] < end:
                self._advance()
            if not self._budget.is_spent and self._peek()[0] >= end:
                return
        self._seek(end)

    def seek(self, document: DocumentId, epoch: int, index: int) -> None:
        """Move to the first row that starts at this position or later."""
        self._seek(keys.history_entry(keys.history_document(self._shard, document), epoch, index))

    def _seek(self, start: bytes) -> None:
        self.start = start
        self._pair: tuple[bytes, bytes] | None = None
        self._pairs: Iterator[tuple[bytes, bytes]] = scan_lazily(self._engine, Family.HISTORY, start, self._prefix + b"\xff")

    def _peek(self) -> tuple[bytes, bytes]:
        if self._pair is None:
            self._pair = next(self._pairs, (b"", b""))
            key, value = self._pair
            self._budget.charge(len(key) + len(value))
        return self._pair

    def _advance(self) -> tuple[bytes, bytes]:
        pair = self._peek()
        self.start = pair[0] + b"\0"
        self._pair = None
        return pair
