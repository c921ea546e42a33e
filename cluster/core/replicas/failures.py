"""Contains an unexpected exception in a replica: that replica stops, and the other shards of the node go on.

The state of such a replica is unknown, so it is treated as if it had crashed. Its incomplete writes and its unsent messages are
dropped, it forgets its documents, and clients that wait are told to ask again. A restart opens it from the disk.

Invariant: nothing that a replica does after the exception is written, and it takes no part in Raft.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from cluster.core.context import CoreContext
from cluster.ids import ShardId
from cluster.shard.health import HealthEvent
from cluster.shard.messages.ready import ITSELF, NOBODY
from cluster.shard.replica import ShardReplica
from cluster.storage import keys
from cluster.storage.engine import Batch


class ReplicaFailures:
    """The failed replicas of one node, and the reports of all its halts.

    forget: has the parts of the node drop what they hold for a replica, including its unsent messages.
    """

    def __init__(self, context: CoreContext, forget: Callable[[ShardReplica], None]) -> None:
        self._replicas = context.replicas
        self._turn = context.turn
        self._schedule = context.schedule
        self._containment = context.containment
        self._forget = forget
        self.failed: dict[ShardId, ShardReplica] = {}
        self._kept: dict[ShardId, int] = {}
        """For replicas that have failed in this turn, how many operations of its batch came before that."""
        self._reported: dict[ShardId, str] = {}

    @contextmanager
    def work_for(self, replica: ShardReplica) -> Iterator[None]:
        """Contain an exception in a block that changes only this replica. The code after the block runs in either case.

        The turn's batch must be consistent when the block begins: an exception drops only the writes that follow. The writes
        of a finished block stay, even if a block around it fails later.
        """
        self._turn.complete = len(self._turn.batch.operations)
        try:
            yield
        except Exception as error:
            self.contain(replica, error)
        self._turn.complete = len(self._turn.batch.operations)

    def contain(self, replica: ShardReplica, error: Exception) -> None:
        """Stop a replica that has raised, or raise the error if it concerns the node. The caller has set
        `ReadyBuilder.complete`
        before it called the replica. Only the first exception of a replica is reported: later ones follow from it.
        """
        reporter, turn = self._containment.admit(error), self._turn
        with self._containment.node_wide:  # a replica that is only half stopped may still acknowledge something
            if not replica.health.failed:
                cause = f"an error in Moot: {type(error).__name__}"  # its text may quote a document
                self._reported[replica.id] = cause
                reporter.halted(replica.id, cause, error)
                replica.health = replica.health.after(HealthEvent.EXCEPTION_RAISED, cause)
                self.failed[replica.id] = replica
                self._kept[replica.id] = turn.complete
                self._schedule.ready[replica.id] = None
            _drop_writes(turn.batch, lambda shard, place: place >= turn.complete)
            self._stop(replica)

    def _stop(self, replica: ShardReplica) -> None:
        turn = self._turn
        replica.resting = False
        replica.interval_changed, replica.child = False, None  # the writes of such a split were just dropped
        replica.snapshots_wanted = []
        replica.split_staging = replica.cache.on_change = None
        self._forget(replica)
        replica.cache.discard()
        replica.request_tracker.abandon(turn)
        turn.replies.pop(NOBODY, None)  # or the next replica would take them for its own
        turn.replies.pop(ITSELF, None)

    def drop_writes(self) -> None:
        """Take what failed replicas have written since then out of the turn's batch. Called before that is handed out."""
        self.failed = {shard: replica for shard, replica in self.failed.items() if self._replicas.get(shard) is replica}
        _drop_writes(self._turn.batch, lambda shard, place: shard in self.failed and place >= self._kept.get(shard, 0))
        self._kept.clear()

    def look_at(self, replica: ShardReplica) -> None:
        """Report a halt once. Replicas that differ have reports of their own, and one that waits for code has not halted."""
        health = replica.health
        cause = health.failed or health.log_lost or health.damaged or health.halted
        if not cause:
            self._reported.pop(replica.id, None)
        elif (reporter := self._containment.reporter) is not None and self._reported.get(replica.id) != cause:
            self._reported[replica.id] = cause
            reporter.halted(replica.id, cause, None)


def _drop_writes(batch: Batch, is_dropped: Callable[[ShardId, int], bool]) -> None:
    """Drop operations by their shard and their place in the batch. Those of the node, such as bundles, stay."""
    batch.operations[:] = [
        operation
        for place, operation in enumerate(batch.operations)
        if (shard := keys.shard_of(operation[0], operation[1])) is None or not is_dropped(shard, place)
    ]
