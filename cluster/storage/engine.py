"""The interface of a storage engine: families of ordered keys, atomic batches, and `sync`.

`write` makes a batch visible, as a whole or not at all. It is durable when a `sync` that began after the write has returned.
After a crash the engine has the batches up to some point, at least all synced ones. A sync that fails is never retried: it
raises SyncFailed, and the engine refuses all further use.

Methods are synchronous. `sync` may run in another thread while the owner's thread goes on with `write`, `get` and `scan`.
"""

from __future__ import annotations

import enum
from collections.abc import Iterator
from typing import Protocol


class Family(enum.Enum):
    """The families of keys. The values are their names on disk."""

    __hash__ = object.__hash__
    """Hash by identity: enums hash their names, which is slower than the dictionary access itself."""

    META = "meta"
    LOG = "log"
    RECORDS = "records"
    HISTORY = "history"
    BUNDLES = "bundles"
    WAITS = "waits"


class Batch:
    """Changes that become visible together, applied in order. Reusable after `clear`."""

    __slots__ = ("bytes", "operations")

    def __init__(self) -> None:
        self.operations: list[tuple[Family, bytes, bytes | None, bytes | None]] = []
        self.bytes = 0

    def put(self, family: Family, key: bytes, value: bytes) -> None:
        self.operations.append((family, key, value, None))
        self.bytes += len(key) + len(value)

    def delete(self, family: Family, key: bytes) -> None:
        self.operations.append((family, key, None, None))
        self.bytes += len(key)

    def delete_range(self, family: Family, start: bytes, end: bytes) -> None:
        """Delete every key with start <= key < end."""
        self.operations.append((family, start, None, end))
        self.bytes += len(start) + len(end)

    def truncate(self, operations: int, size: int) -> None:
        """Drop the changes that were added since the batch had so many operations and bytes."""
        del self.operations[operations:]
        self.bytes = size

    def extend(self, other: Batch) -> None:
        self.operations.extend(other.operations)
        self.bytes += other.bytes

    def clear(self) -> None:
        self.operations.clear()
        self.bytes = 0

    def __bool__(self) -> bool:
        return bool(self.operations)


class Engine(Protocol):
    """One node's durable store."""

    def get(self, family: Family, key: bytes) -> bytes | None: ...

    def scan(
        self, family: Family, start: bytes, end: bytes, *, limit: int | None = None, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """Pairs with start <= key < end in key order. Sees every write that returned before the call."""
        ...

    def write(self, batch: Batch) -> None:
        """Make the batch visible atomically. Raises Overloaded (the engine stalls) or StorageFull (high-water mark of the
        disk), both without effect, or StorageError, after which the engine is unusable."""
        ...

    def sync(self) -> None:
        """Make every batch written before the call durable. Raises SyncFailed once, and for ever after."""
        ...

    def close(self) -> None: ...


SCAN_PAIRS = 64
"""How many pairs `scan_bytes` reads at a time, so that it reads little beyond its limit."""


def scan_bytes(engine: Engine, family: Family, start: bytes, end: bytes, limit_bytes: int) -> list[tuple[bytes, bytes]]:
    """The pairs with start <= key < end in order: at least one, and as many as fit in `limit_bytes`."""
    found: list[tuple[bytes, bytes]] = []
    size = 0
    while True:
        before = len(found)
        for pair in engine.scan(family, start, end, limit=SCAN_PAIRS):
            size += len(pair[0]) + len(pair[1])
            if found and size > limit_bytes:
                return found
            found.append(pair)
        if len(found) - before < SCAN_PAIRS:
            return found
        start = found[-1][0] + b"\0"
