"""Fault containment: decides whether a node survives an unexpected exception. See docs/internals/exceptions.md.

An exception during work for a replica halts that replica (`cluster.node.core.replicas.failures`). For a client stream, it fails
the stream (`Streams.fail`), and for a peer, it resets the connection. Any other exception propagates out of the node core, and
the driver stops the node.

Invariant: after an exception in node-wide state, the node core emits no more output, even if a caller caught the exception.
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

FaultBoundary = Callable[["ShardReplica"], AbstractContextManager[None]]
"""The type of `ReplicaFailures.work_for`, which confines an unexpected exception to one replica."""


class Reporter(Protocol):
    """Reports halted replicas to operators, along with exceptions that were confined to one replica or connection.

    It may re-raise an exception to stop the node.
    """

    def report_halt(self, shard: ShardId, cause: str, error: Exception | None) -> None:
        """Report a halted replica. `error` is the unexpected exception that caused the halt, if any."""
        ...

    def connection_failed(self, peer: NodeId | None, error: Exception) -> None:
        """Report an unexpected exception that failed the connection to `peer`, or a client stream if `peer` is None."""
        ...


class NodeWide:
    """A context manager for code that changes node-wide state. An exception in such code must stop the node.

    Such code may run in the middle of work for a single replica or connection, where an exception would otherwise stop only
    that replica or connection.

    error: the exception that escaped from such a block, if any.
    """

    def __init__(self) -> None:
        self.error: Exception | None = None

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        if isinstance(error, Exception):
            self.error = error


class Containment:
    """Decides whether an unexpected exception can be confined to one replica or connection, or must stop the node.

    reporter: receives the exceptions that were confined. It is None in simulations and tests, where any unexpected exception
    ends the run.
    """

    def __init__(self) -> None:
        self.reporter: Reporter | None = None
        self.node_wide = NodeWide()

    def admit(self, error: Exception) -> Reporter:
        """Return the reporter if `error` can be contained. Otherwise, re-raise it."""
        if self.reporter is None or self.node_wide.error is not None or isinstance(error, StorageError | StorageFull):
            raise error
        return self.reporter
