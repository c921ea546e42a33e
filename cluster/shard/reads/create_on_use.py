"""Creates documents on first use if their class requests it: `class X(Document, on_missing="create")`.

If the first use is a message, the leader places a creation before it in the same entry. A read or watch waits until a creation
is applied and then runs normally, or receives the creation's failure. Only reads by the same principal share a creation,
because the gate or the constructor may refuse one principal and accept the next. A message that is costly to decode
waits in the same way. It is validated first, but only if a trial of the creation admits its sender.

The creation is an ordinary logged CREATE by the requesting principal, on `MISSING_CHANNEL`. The constructor runs, and the
document is created only if the gate then admits the principal. If two creations are proposed, the second finds that the
document already exists.

Invariant: every waiting read receives exactly one reply. Only keys that never existed are created this way, never deleted
documents.
"""

from __future__ import annotations

from cluster.documents.runtime import ADDED_CHANNEL, MISSING_CHANNEL
from cluster.errors import DocumentExists, Overloaded, UnknownDocument
from cluster.foundation.empty import NO_ENTRIES
from cluster.foundation.session.claims import IDENTIFY_CHANNEL
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Failure, Kind, Operation, Reply
from cluster.ids import ShardId
from cluster.shard.messages.ready import StreamKey
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.shard.waiting.watches import Waiting, WaitingWatches

MISSING_MAX = 4096
"""The maximum number of reads and watches per shard that wait for a creation."""

NO_PARAMETERS = b"{}"


def may_create(operation: Operation) -> bool:
    """Return whether a command is a message that counts as a first use."""
    return operation.kind == Kind.SEND and operation.channel not in (ADDED_CHANNEL, IDENTIFY_CHANNEL) and not operation.pin


def creation(space: str, key: str, principal: str, code_hash: bytes) -> LogCommand:
    """Return the command that creates a document on its first use by `principal`."""
    return LogCommand(CommandKind.CREATE, space, key, MISSING_CHANNEL, NO_PARAMETERS, principal, b"", 0, 0, code_hash)


def _failure_for(operation: Operation, failure: Failure | None) -> Failure | None:
    """Return what a creation's failure means for an operation. A message fails as if it had been logged behind the creation."""
    if failure is None or failure.retryable or operation.kind != Kind.SEND:
        return failure
    return failure_of(UnknownDocument(f"{operation.space}/{operation.key} was never created"))


class Creations:
    """A shard leader's queue of reads and watches that wait for their document to be created on first use."""

    __slots__ = ("_by_name", "_count", "_last", "_waiting", "_watches")

    def __init__(self, watches: WaitingWatches, shard: ShardId) -> None:
        self._waiting: dict[int, list[Waiting]] = NO_ENTRIES
        self._by_name: dict[tuple[str, str, str], int] = NO_ENTRIES
        """Creations in flight, by space, key and principal."""
        self._count = 0
        self._last = shard << 32
        """The ID of the last creation. It includes the shard ID, because all shards address these replies to `NOBODY`."""
        self._watches = watches

    def __len__(self) -> int:
        return self._count

    def wait(self, stream: StreamKey, operation: Operation) -> Operation | None:
        """Queue a read until its document is created. Raises Overloaded.

        Returns the operation that creates the document, or None if a creation by the same principal is already in flight.
        """
        if self._count >= MISSING_MAX:
            raise Overloaded("too many reads are waiting for documents to be created", retry_after_ms=50, bound="missing_max")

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

    def on_concluded(self, replies: list[Reply]) -> list[tuple[Waiting, Failure | None]]:
        """Handle replies to creations. Returns the reads that waited for them, each with its failure, or None if it can run."""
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
            found += [(read, _failure_for(read[1], failure)) for read in self._watches.take(waiting)]
        return found

    def refuse_all(self) -> list[Waiting]:
        """Remove and return all reads, because leadership ended."""
        reads = [read for waiting in self._waiting.values() for read in waiting]
        self._waiting = NO_ENTRIES
        self._by_name = NO_ENTRIES
        self._count = 0
        return self._watches.take(reads)
