"""Tracks the watches that are not yet open, so that they can be cancelled.

A watch may wait for leadership confirmation, for its document to be created or upgraded, or for its connect command. Queries
that may become live queries (`Operation.stays`) are tracked too.

Cancellation is lazy: a cancelled watch stays in its queue and is dropped when it is dequeued. Cancelling therefore takes
constant time.
"""

from __future__ import annotations

from collections.abc import Iterable

from cluster.foundation.empty import NO_ENTRIES
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import NodeId
from cluster.shard.messages.ready import StreamKey

Waiting = tuple[StreamKey, Operation]


class WaitingWatches:
    """An index of the watches that wait in any of a shard's queues and have not been cancelled."""

    __slots__ = ("_by_stream",)

    def __init__(self) -> None:
        self._by_stream: dict[StreamKey, dict[int, Operation]] = NO_ENTRIES

    @property
    def streams(self) -> Iterable[StreamKey]:
        """The streams that these watches belong to."""
        return self._by_stream.keys()

    def add(self, stream: StreamKey, operation: Operation) -> None:
        """Register a waiting watch. This cancels any earlier copy that the gateway sent."""
        if not self._by_stream:
            self._by_stream = {}
        self._by_stream.setdefault(stream, {})[operation.id] = operation

    def cancel(self, stream: StreamKey, watch: int) -> Operation | None:
        """Cancel a watch, and return it if it was waiting."""
        watches = self._by_stream.get(stream)
        if watches is None:
            return None
        operation = watches.pop(watch, None)
        if not watches:
            del self._by_stream[stream]
        return operation

    def cancel_stream(self, stream: StreamKey) -> list[Operation]:
        """Cancel and return all watches of a stream."""
        return list(self._by_stream.pop(stream, NO_ENTRIES).values())

    def cancel_watches_of(self, node: NodeId) -> list[Waiting]:
        """Cancel and return the watches of a node's streams, but not their queries."""
        streams = [(stream, asked) for stream, asked in self._by_stream.items() if stream[0] == node]
        watches = [(stream, each) for stream, asked in streams for each in asked.values() if each.kind == Kind.WATCH]
        for stream, operation in watches:
            self.cancel(stream, operation.id)
        return watches

    def take(self, reads: list[Waiting]) -> list[Waiting]:
        """Unregister reads that are leaving a queue, and return them without the cancelled watches."""
        taken = []
        for stream, operation in reads:
            if operation.stays:
                if self._by_stream.get(stream, NO_ENTRIES).get(operation.id) is not operation:
                    continue
                self.cancel(stream, operation.id)
            taken.append((stream, operation))
        return taken
