"""An in-memory storage engine for simulation and tests, which models exactly what a crash would leave on disk.

After `crash`, all synced batches remain, plus as many later ones as the caller chooses. Faults occur only on request, through
`fail_syncs`, `refuse_writes` and `corrupt`.

Invariant: undoing the unsynced batches, newest first, yields exactly the durable state.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterator

from cluster.errors import ClusterError, StorageError, SyncFailed
from cluster.shard.storage.engine import Batch, Family

Undo = list[tuple[Family, bytes, bytes | None]]


class _Table:
    """One in-memory column family: a dictionary of values, and a sorted list of their keys."""

    __slots__ = ("keys", "values")

    def __init__(self) -> None:
        self.keys: list[bytes] = []
        self.values: dict[bytes, bytes] = {}

    def put(self, key: bytes, value: bytes) -> bytes | None:
        before = self.values.get(key)
        self.values[key] = value
        if before is None:
            keys = self.keys
            if not keys or keys[-1] < key:
                keys.append(key)
            else:
                insort(keys, key)
        return before

    def delete(self, key: bytes) -> bytes | None:
        before = self.values.pop(key, None)
        if before is not None:
            del self.keys[bisect_left(self.keys, key)]
        return before

    def delete_range(self, start: bytes, end: bytes) -> list[tuple[bytes, bytes]]:
        low = bisect_left(self.keys, start)
        high = bisect_left(self.keys, end)
        removed = [(key, self.values.pop(key)) for key in self.keys[low:high]]
        if removed:
            del self.keys[low:high]
        return removed


class MemoryEngine:
    """An in-memory implementation of the storage `Engine`, with crash and fault injection. Not thread-safe."""

    __slots__ = ("_closed", "_refusal", "_sync_fails", "_tables", "_undo", "_undo_base")

    def __init__(self) -> None:
        self._tables = {family: _Table() for family in Family}
        self._undo: list[Undo] = []
        self._undo_base = 0
        self._closed: StorageError | None = None
        self._sync_fails = False
        self._refusal: ClusterError | None = None

    @property
    def batches_written(self) -> int:
        """The number of batches written so far, which can be passed to `sync_through`."""
        return self._undo_base + len(self._undo)

    @property
    def unsynced_batches(self) -> int:
        """The number of batches that a crash could lose."""
        return len(self._undo)

    def get(self, family: Family, key: bytes) -> bytes | None:
        self._check()
        return self._tables[family].values.get(key)

    def scan(
        self, family: Family, start: bytes, end: bytes, *, limit: int | None = None, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """Implement `Engine.scan`. Later writes do not affect the result."""
        self._check()
        assert limit is None or limit >= 0
        table = self._tables[family]
        low = bisect_left(table.keys, start)
        high = bisect_left(table.keys, end)
        if limit is not None and high - low > limit:
            low, high = (high - limit, high) if reverse else (low, low + limit)
        keys = table.keys[low:high]
        if reverse:
            keys.reverse()
        values = table.values
        return iter([(key, values[key]) for key in keys])

    def scan_keys(self, family: Family, start: bytes, end: bytes, *, limit: int, reverse: bool = False) -> list[bytes]:
        """Implement `Engine.scan_keys`."""
        return [key for key, _ in self.scan(family, start, end, limit=limit, reverse=reverse)]

    def write(self, batch: Batch) -> None:
        """Implement `Engine.write`. Raises the error set by `refuse_writes`, if any."""
        self._check()
        if self._refusal is not None:
            raise self._refusal
        undo: Undo = []
        tables = self._tables
        for family, key, value, end in batch.operations:
            table = tables[family]
            if value is not None:
                undo.append((family, key, table.put(key, value)))
            elif end is None:
                undo.append((family, key, table.delete(key)))
            else:
                undo.extend((family, removed, before) for removed, before in table.delete_range(key, end))
        self._undo.append(undo)

    def sync(self) -> None:
        """Make all batches written so far durable."""
        self.sync_through(self.batches_written)

    def sync_through(self, batches: int) -> None:
        """Make the first `batches` batches durable, like a sync that started after them and completes now."""
        self._check()
        assert batches <= self.batches_written
        if self._sync_fails:
            self._closed = SyncFailed("sync failed (injected fault)")
            raise self._closed
        if batches > self._undo_base:
            del self._undo[: batches - self._undo_base]
            self._undo_base = batches

    def checkpoint(self) -> MemoryEngine:
        """Return an independent, durable copy with every batch written so far."""
        copy = MemoryEngine()
        for family, table in self._tables.items():
            copy._tables[family].keys = table.keys.copy()
            copy._tables[family].values = table.values.copy()
        return copy

    def close(self) -> None:
        """Reject further use. Unlike a crash, closing does not lose unsynced batches."""
        if self._closed is None:
            self._closed = StorageError("the engine is closed")

    def crash(self, keep: int = 0) -> MemoryEngine:
        """Close this engine, and return the one that a restart would find: all synced batches and `keep` unsynced ones."""
        assert keep >= 0
        for undo in reversed(self._undo[keep:]):
            for family, key, before in reversed(undo):
                if before is None:
                    self._tables[family].delete(key)
                else:
                    self._tables[family].put(key, before)
        found = MemoryEngine()
        found._tables, self._tables = self._tables, found._tables
        self._closed = StorageError("the engine crashed")
        return found

    def fail_syncs(self) -> None:
        """Make every later sync fail, as on a broken disk."""
        self._sync_fails = True

    def refuse_writes(self, refusal: ClusterError | None) -> None:
        """Make writes raise `refusal` (Overloaded, StorageFull), or accept them again if it is None."""
        self._refusal = refusal

    def corrupt(self, family: Family, key: bytes, value: bytes) -> None:
        """Overwrite a stored value durably to simulate disk corruption. The key must exist."""
        assert key in self._tables[family].values
        self._tables[family].values[key] = value

    def _check(self) -> None:
        if self._closed is not None:
            raise self._closed
