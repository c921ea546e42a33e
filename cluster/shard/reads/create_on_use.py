"""The leader creates documents on first use, if their class asks for it: `class X(Document, on_missing="create")`.

If a message comes first, the leader puts a creation before it, in the same entry. A read or a watch waits until a creation is
applied, and then runs like any other. If nothing was created, it gets the failure of the creation. Only reads of one principal
share a creation: the gate or the constructor may refuse one and take the next.

The creation is an ordinary logged CREATE by the principal that came, on MISSING_CHANNEL. The constructor runs. Unless the gate
then admits the principal, no document is created. If two creations are proposed, the second one finds the document there.

Invariant: every read that waits here is answered exactly once. A deleted document is not created like this, only a key that
never existed.
"""

from __future__ import annotations

from cluster.documents.runtime import MISSING_CHANNEL
from cluster.empty import NO_ENTRIES
from cluster.errors import DocumentExists, Overloaded
from cluster.ids import ShardId
from cluster.session.operations import Failure, Kind, Operation, Reply
from cluster.shard.messages.ready import StreamKey
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.shard.reads.waiting_watches import Waiting, WaitingWatches

MISSING_MAX = 4096
"""Reads and watches of a shard that wait for a creation."""

NO_PARAMETERS = b"{}"


def creation(space: str, key: str, principal: str, code_hash: bytes) -> LogCommand:
    """The command that creates a document for `principal`, who used it first."""
    return LogCommand(CommandKind.CREATE, space, key, MISSING_CHANNEL, NO_PARAMETERS, principal, b"", 0, 0, code_hash)


class Creations:
    """Reads and watches at one shard's leader that wait until their document is created."""

    __slots__ = ("_by_name", "_count", "_last", "_waiting", "_watches")

    def __init__(self, watches: WaitingWatches, shard: ShardId) -> None:
        self._waiting: dict[int, list[Waiting]] = NO_ENTRIES
        self._by_name: dict[tuple[str, str, str], int] = NO_ENTRIES
        """Creations in flight, by space, key and principal."""
        self._count = 0
        self._last = shard << 32
        """The number of the last creation. Other shards have others: in a turn, the answers of all go to NOBODY."""
        self._watches = watches

    def __len__(self) -> int:
        return self._count

    def wait(self, stream: StreamKey, operation: Operation) -> Operation | None:
        """Let a read wait. Returns the operation that creates the document, or None if one of the same principal is in
        flight. Raises Overloaded.
        """
        if self._count >= MISSING_MAX:
            raise Overloaded("too many reads wait for documents to be made", retry_after_ms=50, bound="missing_max")
        self._count += 1
        if operation.kind == Kind.WATCH:
            self._watches.add(stream, operation)
        name = (operation.space, operation.key, operation.principal)
        known = self._by_name.get(name)
        if known is not None:
            self._waiting[known].append((stream, operation))
            return None
        if not self._waiting:
            self._waiting = {}
            self._by_name = {}
        self._last += 1
        self._waiting[self._last] = [(stream, operation)]
        self._by_name[name] = self._last
        return Operation(self._last, Kind.CREATE.value, *name, MISSING_CHANNEL, NO_PARAMETERS, cause=operation.cause)

    def concluded(self, replies: list[Reply]) -> list[tuple[Waiting, Failure | None]]:
        """Creations were answered. Takes the reads that waited for them, each with the failure, or None if it can run now."""
        found: list[tuple[Waiting, Failure | None]] = []
        for reply in replies:
            waiting = self._waiting.pop(reply.id, None)
            if waiting is None:
                continue
            self._count -= len(waiting)
            first = waiting[0][1]
            del self._by_name[(first.space, first.key, first.principal)]
            failure = reply.failure
            if failure is not None and failure.reason == DocumentExists.reason:
                failure = None  # another client created it first
            found += [(read, failure) for read in self._watches.take(waiting)]
        return found

    def refuse_all(self) -> list[Waiting]:
        """Take all reads, because leadership ended."""
        reads = [read for waiting in self._waiting.values() for read in waiting]
        self._waiting = NO_ENTRIES
        self._by_name = NO_ENTRIES
        self._count = 0
        return self._watches.take(reads)
