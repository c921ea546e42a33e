"""Contains an unexpected exception in a replica: that replica stops, and the node's other shards continue.

The replica's state is unknown, so it is treated as if it had crashed. Its incomplete writes and unsent messages are dropped,
its cached documents are discarded, and waiting clients receive a retryable error. A restart opens it again from disk.

Invariant: nothing that a replica does after the exception is written, and it no longer participates in Raft.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from cluster.ids import ShardId
from cluster.node.core.context import CoreContext
from cluster.shard.health import HealthEvent
from cluster.shard.messages.ready import ITSELF, NOBODY
from cluster.shard.replica import ShardReplica
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch


class ReplicaFailures:
    """The fault boundary around a node's replicas. It stops any replica that raises an exception, and reports every halt.

    forget: makes the node's other components drop their state for a replica, including its unsent messages.
    """

    def __init__(self, context: CoreContext, forget: Callable[[ShardReplica], None]) -> None:
        self._replicas = context.replicas
        self._turn = context.turn
        self._schedule = context.schedule
        self._containment = context.containment
        self._forget = forget
        self.failed: dict[ShardId, ShardReplica] = {}
        self._kept: dict[ShardId, int] = {}
        """For each replica that failed in this turn, the number of batch operations that preceded the failure."""
        self._reported: dict[ShardId, str] = {}

    @contextmanager
    def work_for(self, replica: ShardReplica) -> Iterator[None]:
        """Contain any exception in a block that changes only this replica. The code after the block runs in either case.

        The turn's batch must be consistent when the block starts, because an exception drops only the later writes. The writes
        of a finished block are kept, even if an enclosing block fails later.
        """
        self._turn.complete = len(self._turn.batch.operations)
        try:
            yield
        except Exception as error:
            self.contain(replica, error)
        self._turn.complete = len(self._turn.batch.operations)

    def contain(self, replica: ShardReplica, error: Exception) -> None:
        """Stop a replica that raised `error`, or raise it again if it concerns the whole node.

        The caller must have set `ReadyBuilder.complete` before it called the replica. Only a replica's first exception is
        reported, because later ones are its consequences.
        """
        reporter = self._containment.admit(error)
        turn = self._turn
        with self._containment.node_wide:  # a half-stopped replica might still acknowledge something
            if not replica.health.failed:
                cause = f"an error in Moot: {type(error).__name__}"  # the error's text may quote a document
                self._reported[replica.id] = cause
                reporter.report_halt(replica.id, cause, error)
                replica.note_health(HealthEvent.EXCEPTION_RAISED, cause)
                self.failed[replica.id] = replica
                self._kept[replica.id] = turn.complete
                self._schedule.ready[replica.id] = None
            _drop_writes(turn.batch, lambda shard, index: index >= turn.complete)
            self._stop(replica)

    def _stop(self, replica: ShardReplica) -> None:
        turn = self._turn
        replica.drop_unwritten_work()
        self._forget(replica)
        replica.cache.discard()
        replica.request_tracker.abandon(turn)
        turn.replies.pop(NOBODY, None)  # otherwise the next replica would treat them as its own
        turn.replies.pop(ITSELF, None)

    def drop_writes(self) -> None:
        """Remove from the turn's batch everything that replicas wrote after they failed. Called before the batch is emitted."""
        self.failed = {shard: replica for shard, replica in self.failed.items() if self._replicas.get(shard) is replica}
        _drop_writes(self._turn.batch, lambda shard, index: shard in self.failed and index >= self._kept.get(shard, 0))
        self._kept.clear()

    def look_at(self, replica: ShardReplica) -> None:
        """Report a halt once. Divergence is reported separately, and waiting for code is not a halt."""
        health = replica.health
        cause = health.failed or health.log_lost or health.damaged or health.halted
        if not cause:
            self._reported.pop(replica.id, None)
        elif (reporter := self._containment.reporter) is not None and self._reported.get(replica.id) != cause:
            self._reported[replica.id] = cause
            reporter.report_halt(replica.id, cause, None)


def _drop_writes(batch: Batch, is_dropped: Callable[[ShardId, int], bool]) -> None:
    """Drop batch operations by shard and position. Node-level operations, such as bundle writes, are kept."""
    batch.view = None
    batch.operations[:] = [
        operation
        for index, operation in enumerate(batch.operations)
        if (shard := keys.shard_of(operation[0], operation[1])) is None or not is_dropped(shard, index)
    ]
