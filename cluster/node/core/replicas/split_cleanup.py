"""Applies the rule of `cluster.node.core.replicas.custody` to a running replica that must drop a hash range.

A replica drops a range without handing it to a local child if a snapshot skips the split, if it was no voter at the split, or
if the child stops or splits before it has inherited the command history.

Invariant: the replica stops answering for the range, and drops it only once it is covered, or in a local retired copy.
"""

from __future__ import annotations

from dataclasses import dataclass

from cluster.ids import ReplicaId, ShardId
from cluster.node.core.context import CoreContext
from cluster.node.core.replicas.custody import Custody
from cluster.node.core.replicas.labels import labels_of, within
from cluster.node.core.replicas.registry import ReplicaRegistry
from cluster.node.core.replicas.retired_store import CopyRelocator
from cluster.node.core.replicas.witnesses import Witnesses
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.messages.copies import Label
from cluster.shard.replica import ShardReplica

PATIENT_ROUNDS = 15
"""The housekeeping rounds for which a replica awaits witnesses that may be starting, before it is copied aside."""

RETRY_ROUNDS = 60
"""The housekeeping rounds after which a copy that has filled the disk is tried again."""


@dataclass(slots=True)
class _PendingDrop:
    """A replica that is waiting to drop the data with these labels.

    rounds: the housekeeping rounds for which it has waited. Negative if the disk was full while it held a copy.
    """

    replica: ReplicaId
    labels: list[Label]
    rounds: int = 0


class SplitCleanupGuard:
    """The component that decides when a replica may drop a range, and copies the replica aside if no witnesses respond."""

    def __init__(
        self, context: CoreContext, held: ReplicaRegistry, aside: CopyRelocator, custody: Custody, witnesses: Witnesses
    ) -> None:
        self._context = context
        self._held = held
        self._aside = aside
        self._custody = custody
        self._witnesses = witnesses
        self._waiting: dict[ShardId, _PendingDrop] = {}
        held.guard_narrowing(self.may_drop)

    def may_drop(self, replica: ShardReplica, start: int) -> bool:
        """Return whether a replica may drop its data from hash `start` onward. If not, start to make that safe."""
        labels = within(labels_of(replica), start, HASH_SPACE)
        waiting = self._waiting.setdefault(replica.id, _PendingDrop(replica.replica, labels))
        waiting.labels = labels
        self._held.narrowing[replica.id] = min(start, replica.cache.interval[1])
        self._witnesses.ask(labels)
        return self._is_safe(replica, waiting)

    def _is_safe(self, replica: ShardReplica, waiting: _PendingDrop) -> bool:
        labels = waiting.labels
        is_full = self._aside.lacks_room or waiting.rounds < 0
        return self._aside.has_copy(replica, labels) or self._custody.is_covered(labels, is_blocking=is_full)

    def end_round(self) -> None:
        """Copy aside the replicas that have waited in vain. Called by housekeeping, before it discards the responses."""
        for shard, waiting in list(self._waiting.items()):
            replica = self._context.replicas.get(shard)
            if self._aside.lacks_room and (self._aside.is_moving(shard) or self._aside.storage_ids_of(shard)):
                waiting.rounds = -RETRY_ROUNDS
            if replica is None and self._held.records[shard].replica == waiting.replica:
                if shard in self._held.suspended and self._aside.lacks_room:
                    self._aside.cancel(shard)  # the replica resumes, and witnesses need no disk space
            elif replica is None or replica.replica != waiting.replica or not _is_dropping(replica, waiting.labels):
                del self._waiting[shard], self._held.narrowing[shard]
            elif not self._is_safe(replica, waiting):
                waiting.rounds += 1
                is_patient = not replica.leads and self._may_be_covered(waiting.labels)  # a shard waits for its leader
                is_due = waiting.rounds > (PATIENT_ROUNDS if is_patient else 0)
                if is_due and not (replica.health.no_room or self._held.is_in_handover(shard)):
                    self._aside.copy_aside(replica, labels_of(replica), "it had to drop a hash range")

    def begin_round(self) -> None:
        """Add the waiting replicas to the queries of a new round."""
        self._witnesses.ask([label for waiting in self._waiting.values() for label in waiting.labels])

    def _may_be_covered(self, labels: list[Label]) -> bool:
        """Whether enough replicas of the labels' hashes are running to make waiting worthwhile."""
        context = self._context
        wanted = context.metadata.current.placement.replication_factor
        return all(
            sum(placement.node in context.connected for placement in shard.replicas) >= wanted
            or (shard.start > label.log_start and shard.shard in context.replicas)
            for shard, label in self._witnesses.parts(labels)
        )


def _is_dropping(replica: ShardReplica, labels: list[Label]) -> bool:
    """Whether a replica is still at the split, the snapshot or the handover that drops the labels."""
    if not labels or replica.health.failed:
        return False
    if labels[0].start >= replica.cache.interval[1]:
        return replica.stored.leaving is not None and replica.stored.leaving.waits
    is_at_split = replica.split_staging is not None and replica.split_staging.awaited
    return is_at_split or (replica.stored.partial is not None and not replica.leads)
