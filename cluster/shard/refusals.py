"""Answers to operations that a replica does not run."""

from __future__ import annotations

from cluster.errors import ClusterError, NotLeader, StorageDamaged, StorageError, Unavailable
from cluster.session.failures import failure_of
from cluster.session.operations import Failure, Operation, Reply
from cluster.shard.messages.ready import ReadyBuilder, StreamKey

UNREADABLE = Unavailable("this replica cannot read its state and leaves it to another", retry_after_ms=100)
"""The answer to a client when a record cannot be read. Another replica can answer, so the client needs no details."""


def silent_gateway() -> Unavailable:
    """The end of a watch whose gateway is not heard. The gateway opens it again when it is back."""
    return Unavailable("nothing is heard of the gateway's node", retry_after_ms=20)


def compared() -> Unavailable:
    """The answer to a client about a document that is held: its replicas differ, or it is parked."""
    return Unavailable(
        "the document is parked, or is being compared with its other replicas",
        retry_after_ms=20,
    )


def failure_for_clients(error: ClusterError) -> Failure:
    """How clients are told of an error. Damage is no concern of theirs: another node can answer. Raises the error again if the
    storage engine failed, because the node must stop then.
    """
    if isinstance(error, StorageDamaged):
        return failure_of(UNREADABLE)
    if isinstance(error, StorageError):
        raise error
    return failure_of(error)


def refuse(stream: StreamKey, operation: Operation, error: ClusterError, turn: ReadyBuilder) -> None:
    """Answer an operation with `error`. See `failure_for_clients`."""
    turn.reply(stream, Reply(operation.id, failure=failure_for_clients(error)))


def refuse_all(asked: list[tuple[StreamKey, list[Operation]]], error: ClusterError, turn: ReadyBuilder) -> None:
    """The same for all of these operations."""
    failure = failure_for_clients(error)
    for stream, operations in asked:
        for operation in operations:
            turn.reply(stream, Reply(operation.id, failure=failure))


def redirect(reads: list[tuple[StreamKey, Operation]], leader: str, turn: ReadyBuilder) -> None:
    """Answer these reads with NotLeader. leader: empty if it is not known."""
    for stream, operation in reads:
        refuse(stream, operation, NotLeader("this replica does not lead", leader=leader), turn)
