"""Error responses to operations that a replica rejects without executing them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.errors import ClusterError, NotLeader, StorageDamaged, StorageError, Unavailable
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Failure, Operation, Reply
from cluster.shard.messages.ready import ReadyBuilder, StreamKey

if TYPE_CHECKING:
    from cluster.shard.replica import ShardReplica

UNREADABLE = Unavailable("this replica cannot read its stored state; retry to reach another replica", retry_after_ms=100)
"""The client's error for an unreadable checkpoint. It has no details, because another replica can serve the retry."""


def not_leader(replica: ShardReplica) -> ClusterError:
    """Return the error of a replica that does not serve as the leader."""
    if cause := replica.health.halted or replica.health.failed:
        return Unavailable(f"shard {replica.id} is halted on this node: {cause}", retry_after_ms=500)
    message = f"node {replica.node} is not the leader of shard {replica.id}"
    return NotLeader(message, leader=replica.leader_node or "", shard=replica.id)


def silent_gateway() -> Unavailable:
    """Return the error that ends a watch whose gateway is unresponsive. The gateway reopens the watch when it reconnects."""
    return Unavailable("the gateway's node is not responding to heartbeats", retry_after_ms=20)


def held_error() -> Unavailable:
    """Return the error for a document that is held, either because its replicas have diverged or because it is parked."""
    return Unavailable(
        "the document is parked, or is being compared between its replicas",
        retry_after_ms=20,
    )


def failure_for_clients(error: ClusterError) -> Failure:
    """Convert an error to the failure that clients receive.

    Corruption is reported as a retryable error, because another node can serve the request. A storage engine failure is
    re-raised, because it must stop the node.
    """
    if isinstance(error, StorageDamaged):
        return failure_of(UNREADABLE)
    if isinstance(error, StorageError):
        raise error
    return failure_of(error)


def refuse(stream: StreamKey, operation: Operation, error: ClusterError, turn: ReadyBuilder) -> None:
    """Respond to an operation with `error`, as converted by `failure_for_clients`."""
    turn.reply(stream, Reply(operation.id, failure=failure_for_clients(error)))


def refuse_all(asked: list[tuple[StreamKey, list[Operation]]], error: ClusterError, turn: ReadyBuilder) -> None:
    """Respond to each of these operations with `error`."""
    failure = failure_for_clients(error)
    for stream, operations in asked:
        for operation in operations:
            turn.reply(stream, Reply(operation.id, failure=failure))


def redirect(reads: list[tuple[StreamKey, Operation]], leader: str, turn: ReadyBuilder) -> None:
    """Respond to these reads with NotLeader. `leader` is empty if the leader is unknown."""
    for stream, operation in reads:
        refuse(stream, operation, NotLeader("this replica is not the leader", leader=leader), turn)
