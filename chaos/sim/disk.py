"""The disk of a simulated node: an in-memory storage engine with fault injection.

It gives the same guarantees as the real engine. A write is visible immediately, a synced write survives a crash, and a crash
preserves a prefix of the unsynced writes. RocksDB behaves this way because all column families share one checksummed
write-ahead log.

A power cut is harsher: the first write after that prefix is lost, but all later ones are on the disk, and the engine must
discard them. If a synced write is lost (`lose_a_synced_write`), the engine must report corruption and fail to open. Each write
records what was durable before it, and `cluster.shard.storage.wal.recovery` uses that to tell the cases apart, as it does for
real files.

An observer sees every batch, and `durable` returns the value that a key would have after a power failure. Checkers can
therefore compare every message with the actual contents of the disk.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator

from chaos.checkers.indexes import is_index_key
from chaos.checkers.violation import Violation
from cluster.errors import StorageDamaged, StorageError
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.memory import MemoryEngine
from cluster.shard.storage.wal import recovery as wal_recovery

OnWrite = Callable[["Disk", Batch], None]


class Disk(MemoryEngine):
    """A simulated disk: an in-memory storage engine that can lose unsynced writes, corrupt values and fail reads.

    seen: called with each batch before it is written.
    rotten: the original value of each corrupted key.
    rotten_indexes: the original of each corrupted index value. Unlike `rotten`, these excuse no failure.
    torn: why the disk cannot be opened; empty if it can.
    unreadable: a key in a corrupt block, at which every scan fails.
    """

    __slots__ = ("_durable_before", "_log_damaged", "_reads_fail", "rotten", "rotten_indexes", "seen", "torn", "unreadable")

    def __init__(self, seen: OnWrite) -> None:
        super().__init__()
        self.seen = seen
        self.rotten: dict[tuple[Family, bytes], bytes] = {}
        self.rotten_indexes: dict[bytes, bytes] = {}
        self.torn = ""
        self.unreadable: tuple[Family, bytes] | None = None
        self._reads_fail: frozenset[Family] = frozenset()
        self._durable_before: list[int] = []
        """For each unsynced batch: the number of the last one that was durable when it was written."""
        self._log_damaged = False

    def get(self, family: Family, key: bytes) -> bytes | None:
        self._check_read(family)
        return super().get(family, key)

    def scan(
        self, family: Family, start: bytes, end: bytes, *, limit: int | None = None, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        self._check_read(family)
        pairs = super().scan(family, start, end, limit=limit, reverse=reverse)
        return pairs if self.unreadable is None else self._until_unreadable(family, pairs)

    def _until_unreadable(self, family: Family, pairs: Iterator[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
        for pair in pairs:
            if (family, pair[0]) == self.unreadable:
                raise StorageDamaged("a block is corrupt (asked for by the simulation)")
            yield pair

    def write(self, batch: Batch) -> None:
        self._check()
        if self._refusal is None:
            self.seen(self, batch)
        super().write(batch)
        self._durable_before.append(self._undo_base - 1)

    def sync_through(self, batches: int) -> None:
        super().sync_through(batches)
        del self._durable_before[: len(self._durable_before) - self.unsynced_batches]

    def peek(self, family: Family, key: bytes) -> bytes | None:
        """The visible value of a key, regardless of faults."""
        return self._tables[family].values.get(key)

    def keys(self, family: Family) -> list[bytes]:
        """All keys of a family, in order."""
        return self._tables[family].keys

    def durable(self, family: Family, key: bytes) -> bytes | None:
        """The value that a key has after a power failure in the worst case."""
        for undo in self._undo:
            for undone_family, undone_key, before in undo:
                if undone_key == key and undone_family is family:
                    return before
        return self._tables[family].values.get(key)

    # -- faults ------------------------------------------------------------------------------------------------------

    def fail_reads(self, families: frozenset[Family]) -> None:
        """From now on reads of these families fail, and reads of all others work."""
        self._reads_fail = families

    def flip_bit(self, family: Family, place: random.Random, among: list[bytes] | None = None) -> bytes | None:
        """Flip one bit of one value. Returns its key, or None if there is none. among: the keys to choose from, if not all."""
        keys = self._tables[family].keys if among is None else among
        if not keys:
            return None
        key = keys[place.randrange(len(keys))]
        value = bytearray(self._tables[family].values[key])
        if not value:
            return None
        self.rotten.setdefault((family, key), bytes(value))
        value[place.randrange(len(value))] ^= 1 << place.randrange(8)
        self.corrupt(family, key, bytes(value))
        return key

    def corrupt_indexes(self, share: float, place: random.Random) -> bool:
        """Flip one bit in each of a share of the values in the indexes of aggregates. Returns whether any was flipped."""
        has_flipped = False
        for key in filter(is_index_key, self.keys(Family.WAITS)):
            if place.random() < share and self.flip_bit(Family.WAITS, place, [key]):
                self.rotten_indexes[self._tables[Family.WAITS].values[key]] = self.rotten.pop((Family.WAITS, key))
                has_flipped = True
        return has_flipped

    def misdirect(self, family: Family, place: random.Random) -> bytes | None:
        """Simulate a misdirected write: copy one value over another. Returns the overwritten key, or None if nothing changed.

        A corrupted value is never copied. It may be an old value of the target key, which no checksum can tell from a current
        one.
        """
        keys = self._tables[family].keys
        if len(keys) < 2:
            return None
        key, other = (keys[number] for number in place.sample(range(len(keys)), 2))
        value, belongs = self._tables[family].values[other], self._tables[family].values[key]
        if value == belongs or (family, other) in self.rotten:
            return None
        self.rotten.setdefault((family, key), belongs)
        self.corrupt(family, key, value)
        return key

    def lose(self, deletions: Batch) -> None:
        """Lose stored values. Observers do not see the batch, because the node has not written it."""
        super().write(deletions)
        self._durable_before.append(self._undo_base - 1)

    def lose_a_synced_write(self) -> None:
        """Make the next power cut also lose the newest synced write. It has no effect unless a later write exists."""
        self._log_damaged = bool(self._durable_before) and self._durable_before[-1] >= 0

    def copied(self) -> Disk:
        """A copy of this disk's current contents."""
        found = Disk(self.seen)
        found.rotten, found.torn = dict(self.rotten), self.torn
        found.rotten_indexes = dict(self.rotten_indexes)
        for family, table in self._tables.items():
            found._tables[family].keys, found._tables[family].values = list(table.keys), dict(table.values)
        return found

    def synced(self) -> Disk:
        """A copy of this disk without its unsynced batches."""
        found = self.copied()
        found._undo = list(self._undo)
        return found.after_crash(0)

    def after_writing(self, batch: Batch) -> Disk:
        """A copy of this disk with one more batch, which no observer sees."""
        found = self.copied()
        MemoryEngine.write(found, batch)
        return found

    def after_crash(self, keep: int, *, power_cut: bool = False) -> Disk:
        """The disk after a restart: everything synced, and the first `keep` unsynced batches.

        power_cut: the next batch is lost, but all later ones are on the disk. Raises Violation if the engine misclassifies
        this.
        """
        found = Disk(self.seen)
        found.rotten, found.torn = self.rotten, self.torn
        found.rotten_indexes = self.rotten_indexes
        if power_cut:
            self._judge_log(found, keep)
        found._tables = self.crash(keep)._tables
        return found

    def _judge_log(self, found: Disk, keep: int) -> None:
        behind = self._durable_before if self._log_damaged else self._durable_before[keep + 1 :]
        if not behind:
            return
        missing = behind[-1] if self._log_damaged else self._undo_base + keep
        if wal_recovery.was_synced(missing, behind[-1]):
            found.torn = "the write-ahead log lacks a synced write (asked for by the simulation)"
        if bool(found.torn) != self._log_damaged:
            wrong = (
                "the log opened although a synced write is missing"
                if self._log_damaged
                else "a power cut was mistaken for corruption"
            )
            raise Violation("storage", wrong)

    def _check_read(self, family: Family) -> None:
        if family in self._reads_fail:
            raise StorageError("input/output error (asked for by the simulation)")
