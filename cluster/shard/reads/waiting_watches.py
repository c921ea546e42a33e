"""Watches that wait to be opened: until leadership is confirmed, or their document is created, upgraded or told of them. And
questions that will wait for another answer (`Operation.stays`).

A watch that is cancelled stays in its queue, and is dropped when it leaves the queue. So cancelling one takes the same time
however many wait.
"""

from __future__ import annotations

from collections.abc import Iterable

from cluster.empty import NO_ENTRIES
from cluster.ids import NodeId
from cluster.session.operations import Kind, Operation
from cluster.shard.messages.ready import StreamKey

Waiting = tuple[StreamKey, Operation]


class WaitingWatches:
    """The watches in all queues of one shard, without those that are cancelled."""

    __slots__ = ("_by_stream",)

    def __init__(self) -> None:
        self._by_stream: dict[StreamKey, dict[int, Operation]] = NO_ENTRIES

    @property
    def streams(self) -> Iterable[StreamKey]:
        """The streams that these watches belong to."""
        return self._by_stream.keys()

    def add(self, stream: StreamKey, operation: Operation) -> None:
        """A watch begins to wait. If the gateway sent it before, the earlier one is cancelled."""
        if not self._by_stream:
            self._by_stream = {}
        self._by_stream.setdefault(stream, {})[operation.id] = operation

    def cancel(self, stream: StreamKey, watch: int) -> Operation | None:
        """Remove a watch. Returns it, if it waited."""
        watches = self._by_stream.get(stream)
        if watches is None:
            return None
        operation = watches.pop(watch, None)
        if not watches:
            del self._by_stream[stream]
        return operation

    def cancel_stream(self, stream: StreamKey) -> list[Operation]:
        """Remove all watches of a stream. Returns them."""
        return list(self._by_stream.pop(stream, NO_ENTRIES).values())

    def cancel_watches_of(self, node: NodeId) -> list[Waiting]:
        """Remove the watches of a node's streams, but not their questions. Returns them."""
        streams = [(stream, asked) for stream, asked in self._by_stream.items() if stream[0] == node]
        watches = [(stream, each) for stream, asked in streams for each in asked.values() if each.kind == Kind.WATCH]
        for stream, operation in watches:
            self.cancel(stream, operation.id)
        return watches

    def take(self, reads: list[Waiting]) -> list[Waiting]:
        """These reads leave a queue. Returns them without the watches that were cancelled."""
        taken = []
        for stream, operation in reads:
            if operation.stays:
                if self._by_stream.get(stream, NO_ENTRIES).get(operation.id) is not operation:
                    continue
                self.cancel(stream, operation.id)
            taken.append((stream, operation))
        return taken
