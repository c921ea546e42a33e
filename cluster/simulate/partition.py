"""Keeps documents of a simulated cluster apart, as if their nodes could not reach each other.

What one of them wants from the other waits, and so does what is on its way. Once they are joined, it goes on in its order. What
is for a space whose code is still to be deployed waits too.
"""

from __future__ import annotations

import msgspec

from cluster.ids import DocumentId, Principal
from cluster.session.operations import Delta, Kind, Operation, Reply
from cluster.shard.model.entries import SUBSCRIBER
from cluster.shard.reads.subscribers import FollowOrder

Pair = frozenset[DocumentId]


class Partition:
    """Which documents are apart. See `cluster.core.clients.document_streams.Partition`.

    offered: spaces that get their code as soon as a document wants something there. wanted: those where that is so now.
    """

    def __init__(self) -> None:
        self.offered: set[str] = set()
        self.wanted: set[str] = set()
        self._apart: set[Pair] = set()
        self._alone: set[DocumentId] = set()
        self._about: dict[tuple[int, int], Pair] = {}
        """The two documents of each unfinished operation, by its stream and number."""
        self._watches: set[tuple[int, int]] = set()
        """Those that go on after their first answer."""
        self._waiting: list[tuple[int, Reply | Delta]] = []

    def part(self, one: DocumentId, other: DocumentId) -> None:
        """Nothing passes between them from now on."""
        self._apart.add(frozenset((one, other)))

    def isolate(self, document: DocumentId) -> None:
        """Nothing passes between a document and any other one from now on."""
        self._alone.add(document)

    def join(self, document: DocumentId) -> None:
        """Everything passes between a document and all others."""
        self._apart = {pair for pair in self._apart if document not in pair}
        self._alone.discard(document)

    def _is_apart(self, pair: Pair | None) -> bool:
        return pair is not None and (pair in self._apart or (len(pair) == 2 and not pair.isdisjoint(self._alone)))

    def leaving(self, stream: int, operations: list[Operation]) -> tuple[list[Operation], list[Operation]]:
        """What may leave now, and what waits."""
        for operation in operations:
            self._about[stream, operation.id] = frozenset((_sender(operation), DocumentId(operation.space, operation.key)))
            (self._watches.add if operation.kind == Kind.WATCH else self._watches.discard)((stream, operation.id))
        apart = [self._is_apart(self._about[stream, operation.id]) for operation in operations]
        self.wanted |= self.offered & {each.space for each, waits in zip(operations, apart, strict=True) if not waits}
        sorted_out = [(each, waits or each.space in self.offered) for each, waits in zip(operations, apart, strict=True)]
        return [each for each, waits in sorted_out if not waits], [each for each, waits in sorted_out if waits]

    def arriving(self, stream: int, events: list[Reply | Delta]) -> list[Reply | Delta]:
        """What may arrive now. The rest is kept."""
        passes = []
        for event in events:
            operation = stream, event.id if isinstance(event, Reply) else event.watch
            if self._is_apart(self._about.get(operation)):
                self._waiting.append((stream, event))
                continue
            passes.append(event)
            if event.failure is not None or operation not in self._watches:
                self._about.pop(operation, None)
                self._watches.discard(operation)
        return passes

    def take_waiting(self) -> list[tuple[int, list[Reply | Delta]]]:
        """What was kept, to be tried again."""
        waiting, self._waiting = self._waiting, []
        return [(stream, [event]) for stream, event in waiting]


def _sender(operation: Operation) -> DocumentId:
    """The document in whose name an operation is sent."""
    if operation.principal == SUBSCRIBER:
        return DocumentId.parse(msgspec.json.decode(operation.payload, type=FollowOrder).by)
    return DocumentId.parse(Principal.parse(operation.principal).agent.removeprefix("document:"))
