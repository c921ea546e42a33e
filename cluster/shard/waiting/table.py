"""The table of a replica's waiting operations, by obstacle and document.

Invariant: a watch or a live query in the table is also in its index of watches, so that its client can cancel it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Iterable
from operator import attrgetter
from typing import Final, Generic, TypeVar

from cluster.errors.obstacles import Obstacle
from cluster.foundation.empty import NO_ENTRIES, NO_ITEMS
from cluster.foundation.session.operations import Operation
from cluster.ids import Name
from cluster.shard.messages.ready import StreamKey
from cluster.shard.waiting.watches import Waiting, WaitingWatches

WAITING_BYTES_MAX: Final = 16 * 1024 * 1024
"""The maximum total size of the payloads that wait for one of a leader's tasks."""

Use = tuple[str, str, str]
"""A document as one principal uses it: (space, key, principal)."""
K = TypeVar("K", bound=Hashable)

_NAME_OF: Final = attrgetter("space", "key")
_USE_OF: Final = attrgetter("space", "key", "principal")


class WaitingOperations(Generic[K]):
    """The operations that wait because of one obstacle, by document, in arrival order.

    A watch that is cancelled while it waits counts until it is removed, but is not released.

    name_of: returns what an operation waits for, which is its document's `Name` or a `Use` of it.
    """

    __slots__ = ("_by_document", "_bytes", "_count", "_name_of", "_watches")

    def __init__(self, watches: WaitingWatches, name_of: Callable[[Operation], K]) -> None:
        self._watches = watches
        self._name_of = name_of
        self._by_document: dict[K, list[Waiting]] = NO_ENTRIES
        self._count = 0
        self._bytes = 0

    def __len__(self) -> int:
        return self._count

    def __contains__(self, name: K) -> bool:
        return name in self._by_document

    @property
    def documents(self) -> Collection[K]:
        """The documents that operations wait for, oldest first."""
        return self._by_document.keys()

    def count_of(self, name: K) -> int:
        """Return the number of operations that wait for a document."""
        return len(self._by_document.get(name, ()))

    def is_full(self, count_max: int) -> bool:
        """Return whether further operations must be rejected."""
        return self._count >= count_max or self._bytes >= WAITING_BYTES_MAX

    def add(self, stream: StreamKey, operation: Operation, *, first: bool = False) -> None:
        """Queue an operation behind the others of its document, or before them."""
        self._by_document = self._by_document or {}
        queue = self._by_document.setdefault(self._name_of(operation), [])
        queue.insert(0 if first else len(queue), (stream, operation))
        self._count += 1
        self._bytes += len(operation.payload)
        if operation.stays:
            self._watches.add(stream, operation)

    def move_out(self, names: Iterable[K]) -> list[Waiting]:
        """Remove and return the operations of these documents, for another queue. Their watches can still be cancelled."""
        return self._uncount([each for name in names for each in self._by_document.pop(name, ())])

    def release(self, names: Iterable[K]) -> list[Waiting]:
        """Remove and return the operations that wait for these documents."""
        return self._watches.take(self.move_out(names))

    def release_all(self) -> list[Waiting]:
        """Remove and return all operations."""
        return self.release(list(self._by_document))

    def release_next(self, name: K) -> list[Waiting]:
        """Remove and return a document's oldest operation, if it has one."""
        queue = self._by_document.get(name)
        found = NO_ITEMS
        while queue and not found:
            found = self._watches.take(self._uncount([queue.pop(0)]))
        if not queue:
            self._by_document.pop(name, None)
        return found

    def _uncount(self, removed: list[Waiting]) -> list[Waiting]:
        self._count -= len(removed)
        self._bytes -= sum(len(operation.payload) for _, operation in removed)
        return removed


class WaitingTable:
    """The operations that wait on one replica. Whatever removes an obstacle bounds its row, and releases its operations.

    uncreated: the row of `Obstacle.CREATION`. A creation may refuse one principal and admit the next, so each waits separately.
    """

    __slots__ = ("_rows", "uncreated", "watches")

    def __init__(self) -> None:
        self.watches = WaitingWatches()
        self.uncreated: WaitingOperations[Use] = WaitingOperations(self.watches, _USE_OF)
        self._rows: dict[Obstacle, WaitingOperations[Name]] = NO_ENTRIES

    def row(self, obstacle: Obstacle) -> WaitingOperations[Name]:
        """Return the operations that wait because of an obstacle."""
        if obstacle not in self._rows:
            self._rows = {**self._rows, obstacle: WaitingOperations(self.watches, _NAME_OF)}
        return self._rows[obstacle]
