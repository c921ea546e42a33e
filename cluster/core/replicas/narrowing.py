"""Delays the deletion of a split-off range from a replica until that range has another copy.

A replica deletes the range without handing it to a local child if a snapshot skips the split, if it was no voter at the split,
or if a local child exists already but is narrower. By then the split-off shards may have lost all their replicas.

Invariant: such a deletion waits until the split-off shards confirm their copies, or else until the replica is copied aside as a
reserve (`cluster.core.replicas.reserves`).
"""

from __future__ import annotations

from dataclasses import dataclass

from cluster.core.context import CoreContext
from cluster.core.replicas.aside import ReservesAside
from cluster.core.replicas.held import HeldReplicas
from cluster.core.replicas.reserves import NARROWED, Reserves, is_empty, is_faulty, log_end, reserve_of
from cluster.core.replicas.second_copies import SecondCopies
from cluster.core.replicas.unapplied import unapplied_splits
from cluster.ids import LogIndex, ReplicaId, ShardId, Term
from cluster.shard.replica import ShardReplica
from cluster.shard.salvage import Salvage
from cluster.shard.split import awaits_release
from cluster.shardmap.map import Shard

CONFIRM_ROUNDS = 2
"""The number of housekeeping rounds for which a replica awaits confirmations before it is copied aside."""

STARTING_ROUNDS = 15
"""The additional rounds for which a split awaits a child that may be starting. It confirms only once it has its history."""

RETRY_ROUNDS = 60
"""The number of housekeeping rounds after which a copy that has filled the disk is tried again."""


@dataclass(slots=True)
class _Waiting:
    """A replica that is waiting to delete its hashes from `end` onward.

    rounds: the housekeeping rounds that remain before the replica is copied aside.
    starting_rounds: what remains of `STARTING_ROUNDS`.
    copied: the term and index of its last entry when it was copied. A corrupt copy cannot tell.
    """

    replica: ReplicaId
    end: int
    rounds: int = CONFIRM_ROUNDS
    starting_rounds: int = STARTING_ROUNDS
    copied: tuple[Term, LogIndex] | None = None


class Narrowing:
    """The guard that decides when a replica may delete a split-off range, and copies the replica aside if necessary."""

    def __init__(
        self, context: CoreContext, held: HeldReplicas, aside: ReservesAside, reserves: Reserves, second_copies: SecondCopies
    ) -> None:
        self._replicas = context.replicas
        self._router = context.router
        self._held = held
        self._aside = aside
        self._reserves = reserves
        self._second_copies = second_copies
        self._waiting: dict[ShardId, _Waiting] = {}
        held.guard_narrowing(self.may_narrow)

    def may_narrow(self, replica: ShardReplica, end: int) -> bool:
        """Return whether a replica may delete its hashes from `end` onward. If not, start to make that safe."""
        if is_empty(replica):
            return True
        waiting = self._waiting.setdefault(replica.id, _Waiting(replica.replica, end))
        waiting.end = end
        self._second_copies.ask_also(self._split_off(replica.id, end))
        return self._has_other_copy(replica, waiting)

    def make_reserves(self) -> None:
        """Copy aside the replicas that have waited in vain. Called in each housekeeping round, before its queries."""
        for shard, waiting in list(self._waiting.items()):
            self._make_reserve(shard, waiting)

    def ask(self) -> None:
        """Add the split-off shards to the queries of a new housekeeping round."""
        for shard, waiting in self._waiting.items():
            self._second_copies.ask_also(self._split_off(shard, waiting.end))

    def _split_off(self, shard: ShardId, end: int) -> tuple[Shard, ...]:
        return self._router.map.starting_in(end, self._held.records[shard].shard.end)

    def _has_other_copy(self, replica: ShardReplica, waiting: _Waiting) -> bool:
        """Whether the hashes to delete are in the split-off shards, or in a reserve that has all their entries."""
        record = self._held.records[replica.id]
        if self._reserves.is_spare_from(reserve_of(record, replica, replica.raft.term, NARROWED), waiting.end):
            return True
        copied = self._aside.salvage(replica.id)
        if copied is None or (aside := self._held.aside[replica.id].reserve).shard.end < record.shard.end:
            return False
        is_own = (aside.lost, aside.shard.end) == (record.replica, record.shard.end)
        if is_own and is_faulty(replica):  # a faulty copy displaces no earlier one
            return True
        needed = _last_entry_for(replica, waiting.end)
        if is_own and waiting.copied is not None and waiting.copied >= needed:
            return True
        return isinstance(copied, Salvage) and (copied.last_term, copied.last_index) >= needed

    def _make_reserve(self, shard: ShardId, waiting: _Waiting) -> None:
        record, replica, aside = self._held.records[shard], self._replicas.get(shard), self._held.aside.get(shard)
        if replica is None and record.replica == waiting.replica:
            if self._aside.is_stalled(shard) and aside is not None and aside.reserve.why == NARROWED:
                self._aside.erase(shard)  # the replica resumes, and a confirmation needs no disk space
                waiting.rounds, waiting.copied = RETRY_ROUNDS, None
        elif replica is None or replica.replica != waiting.replica or not _is_waiting(replica, waiting.end):
            del self._waiting[shard]
        elif self._has_other_copy(replica, waiting):
            return
        elif waiting.starting_rounds and self._may_be_starting(replica, waiting.end):
            waiting.starting_rounds -= 1
        else:
            waiting.rounds -= 1
            if waiting.rounds <= 0 and self._may_copy(replica):
                waiting.copied = log_end(replica)
                self._aside.copy_aside(reserve_of(record, replica, replica.raft.term, NARROWED))

    def _may_be_starting(self, replica: ShardReplica, end: int) -> bool:
        """Whether a replica is at a split whose child is reachable, or is not in the map yet.

        A child with one voter is not waited for. Its second replica may be destined for this node, which accepts it only after
        the split.
        """
        children = self._split_off(replica.id, end)
        may_confirm = all(len(each.replicas) > 1 and self._second_copies.has_majority(each) for each in children)
        return awaits_release(replica) and may_confirm

    def _may_copy(self, replica: ShardReplica) -> bool:
        """Whether a replica can be copied aside now. It displaces only an earlier copy of itself that it supersedes."""
        if replica.health.no_room or self._reserves.is_in_handover(replica.id):
            return False
        aside = self._held.aside.get(replica.id)
        if aside is None:
            return True
        is_earlier = aside.reserve.lost == replica.replica and not is_faulty(replica)
        return is_earlier and not self._reserves.is_aside_needed(replica.id, replica.cache.interval[1])


def _is_waiting(replica: ShardReplica, end: int) -> bool:
    """Whether a replica is at a split or has begun to receive a snapshot, and still has hashes from `end` onward."""
    is_at_split = replica.split_staging is not None and replica.split_staging.awaited
    is_receiving = replica.stored.partial is not None and not replica.leads
    return (is_at_split or is_receiving) and not replica.health.failed and end < replica.cache.interval[1]


def _last_entry_for(replica: ShardReplica, end: int) -> tuple[Term, LogIndex]:
    """Return the term and index of a replica's last entry that can affect its hashes from `end` onward.

    A replica that is not applying still appends, so a copy may never reach the end of its log.
    """
    raft = replica.raft
    for split in unapplied_splits(replica):
        if split.at <= end and split.line == raft.configuration.lineage.line:
            return raft.term_of(split.index), split.index
    return log_end(replica)
