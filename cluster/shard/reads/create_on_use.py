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
from cluster.foundation.session.claims import IDENTIFY_CHANNEL
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Failure, Kind, Operation, Reply
from cluster.ids import ShardId
from cluster.shard.messages.ready import StreamKey
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.shard.waiting.table import Use, WaitingTable
from cluster.shard.waiting.watches import Waiting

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


class Creations(dict[int, Use]):
    """A shard leader's creations in flight, by operation ID. Their replies release the operations that wait."""

    __slots__ = ("_last", "_waiting")

    def __init__(self, table: WaitingTable, shard: ShardId) -> None:
        self._waiting = table.uncreated
        self._last = shard << 32
        """The ID of the last creation. It includes the shard ID, because all shards address these replies to `NOBODY`."""

    def wait(self, stream: StreamKey, operation: Operation) -> Operation | None:
        """Queue a read until its document is created. Raises Overloaded.

        Returns the operation that creates the document, or None if a creation by the same principal is already in flight.
        """
        if len(self._waiting) >= MISSING_MAX:
            raise Overloaded("too many reads are waiting for documents to be created", retry_after_ms=50, bound="missing_max")

        use = (operation.space, operation.key, operation.principal)
        is_requested = use in self._waiting
        self._waiting.add(stream, operation)
        if is_requested:
            return None
        self._last += 1
        self[self._last] = use
        return Operation(self._last, Kind.CREATE.value, *use, MISSING_CHANNEL, NO_PARAMETERS, cause=operation.cause)

    def on_concluded(self, replies: list[Reply]) -> list[tuple[Waiting, Failure | None]]:
        """Handle replies to creations. Returns the reads that waited for them, each with its failure, or None if it can run."""
        found: list[tuple[Waiting, Failure | None]] = []
        for reply in replies:
            use = self.pop(reply.id, None)
            if use is None:
                continue
            failure = reply.failure
            if failure is not None and failure.reason == DocumentExists.reason:
                failure = None  # another client created it first
            found += [(read, _failure_for(read[1], failure)) for read in self._waiting.release([use])]
        return found

    def refuse_all(self) -> list[Waiting]:
        """Remove and return all reads, because leadership ended."""
        self.clear()
        return self._waiting.release_all()
