"""Decides whether a node survives an unexpected exception. docs/internals/exceptions.md has the rules.

Work for one replica halts that replica (`cluster.core.replicas.failures`). Work for one client stream fails that stream
(`Streams.fail`), and work for one peer resets its lane. Any other exception leaves the pump, and its owner ends the node.

Invariant: after an exception in state that the whole node shares, the pump hands out nothing, even if a caller has caught it.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from types import TracebackType
from typing import TYPE_CHECKING, Protocol

from cluster.errors import StorageError, StorageFull
from cluster.ids import NodeId, ShardId

if TYPE_CHECKING:
    from cluster.shard.replica import ShardReplica

WorkFor = Callable[["ShardReplica"], AbstractContextManager[None]]
"""See `ReplicaFailures.work_for`."""


class Reporter(Protocol):
    """Tells operators of halts and of contained exceptions. It may raise the exception, which then ends the node."""

    def halted(self, shard: ShardId, cause: str, error: Exception | None) -> None:
        """A replica has halted. error: the unexpected exception, if that is the cause."""
        ...

    def connection_failed(self, peer: NodeId | None, error: Exception) -> None:
        """An unexpected exception has failed the connection to a peer, or a client stream if `peer` is None."""
        ...


class NodeWide:
    """Marks a block that changes shared state, although it may run within the work for one replica or connection.

    error: the exception that has left such a block.
    """

    def __init__(self) -> None:
        self.error: Exception | None = None

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        if isinstance(error, Exception):
            self.error = error


class Containment:
    """reporter: None in simulations and tests, where an unexpected exception must end the run. Nothing is contained then."""

    def __init__(self) -> None:
        self.reporter: Reporter | None = None
        self.node_wide = NodeWide()

    def admit(self, error: Exception) -> Reporter:
        """Return the reporter for an exception that may be contained. Raise any other."""
        if self.reporter is None or self.node_wide.error is not None or isinstance(error, StorageError | StorageFull):
            raise error
        return self.reporter
