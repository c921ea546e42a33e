"""A bounded queue of operations that wait for their documents."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import Name
from cluster.shard.messages.ready import StreamKey
from cluster.shard.reads.waiting_watches import Waiting, WaitingWatches

WAITING_BYTES_MAX: Final = 16 * 1024 * 1024
"""The maximum total size of the payloads in one queue."""


class WaitingOperations:
    """Operations by document, in arrival order. A watch that is cancelled while it waits is not returned."""

    __slots__ = ("_bytes", "_count", "_count_max", "_waiting", "_watches")

    def __init__(self, watches: WaitingWatches, count_max: int) -> None:
        self._watches = watches
        self._count_max = count_max
        self._waiting: dict[Name, list[Waiting]] = {}
        self._count = 0
        self._bytes = 0

    def __len__(self) -> int:
        return self._count

    def __contains__(self, name: Name) -> bool:
        return name in self._waiting

    @property
    def full(self) -> bool:
        """Whether further operations must be rejected."""
        return self._count >= self._count_max or self._bytes >= WAITING_BYTES_MAX

    def add(self, stream: StreamKey, operation: Operation) -> None:
        """Queue an operation."""
        self._waiting.setdefault((operation.space, operation.key), []).append((stream, operation))
        self._count += 1
        self._bytes += len(operation.payload)
        if operation.kind == Kind.WATCH:
            self._watches.add(stream, operation)

    def release(self, names: Iterable[Name]) -> list[Waiting]:
        """Remove and return the operations that wait for these documents."""
        waiting = [each for name in names for each in self._waiting.pop(name, ())]
        self._count -= len(waiting)
        self._bytes -= sum(len(operation.payload) for _, operation in waiting)
        return self._watches.take(waiting)

    def release_all(self) -> list[Waiting]:
        """Remove and return all operations."""
        return self.release(list(self._waiting))
