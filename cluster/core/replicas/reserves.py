"""Keeps the replicas that were removed from their shards, as long as they may be the last copies of some documents.

A recovery makes its source the only voter, which removes all other survivors. If they erased their data, losing the source
would lose everything. Each of them therefore stops and keeps its data on disk as a *reserve*, which does not participate in the
shard. Surveys report a reserve like a replica whose log is lost, and a later recovery can continue from it
(`cluster.shard.salvage`).

A replica that an ordinary move has replaced becomes a reserve too, unless a leader with a quorum vouches for its whole range.
While its node was down, the shard may have lost its majority, or split off a child that is lost by now.

A replica with a corrupt or diverged document may be the only other copy of the remaining documents, so it is kept too. It is
marked as damaged: no recovery continues from it, and one that would delete it needs `--give-up`.

If the node is invited to the shard again, the reserve is set aside for the new replica (`cluster.core.replicas.aside`).

A recovery also deletes a part of its source, if that predates a split whose child continues from another source. The source
is first copied aside as a reserve, even if the child is healthy: a halt can delay the deletion until the child is lost.

A snapshot, or a split that creates no child here, can need such a copy too (`cluster.core.replicas.narrowing`).

Invariant: a reserve is kept until the documents of its range and their command history have a second copy: either the voters
confirm that for all of it (`cluster.core.replicas.second_copies`), or this node's new replica has everything up to the
recovery. A shard that has only one voter by design needs no second copy. History is given up once all voters report that they
cannot get it, because a reserve serves none.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from msgspec.structs import replace

from cluster.core.context import CoreContext
from cluster.core.node_metadata import Held, Phase
from cluster.core.replicas.aside import ReservesAside
from cluster.core.replicas.held import HeldReplicas, halted_at, is_unsettled
from cluster.core.replicas.second_copies import SecondCopies
from cluster.core.replicas.unapplied import unapplied_splits
from cluster.ids import LogIndex, ReplicaId, ShardId, Term
from cluster.placement.recovery_sources import recovered_replica, skips_terms
from cluster.raft.configuration import members_of
from cluster.shard.persistence.split_data import NO_HEIR, SplitStaging
from cluster.shard.replica import ShardReplica
from cluster.shard.salvage import Salvage
from cluster.shardmap.map import Shard

NO_REPLICA = ReplicaId(0)
_RECOVERED = "it was removed by a recovery"
_REPLACED = "it was removed from its shard"
NARROWED = "a snapshot has replaced it"
"""These reasons are stored in `Held.why`, and select the rules for a reserve. Do not reword them."""


class Reserves:
    """The policy that decides which replicas a node keeps on disk after their removal, and for how long."""

    def __init__(self, context: CoreContext, held: HeldReplicas, aside: ReservesAside, second_copies: SecondCopies) -> None:
        self._replicas = context.replicas
        self._router = context.router
        self._barred = context.barred
        self._liveness = context.liveness
        self._turn = context.turn
        self._held = held
        self._aside = aside
        self._second_copies = second_copies

    def keep(self, shard: ShardId, term: Term, *, is_vouched_for: bool) -> bool:
        """Turn a running or lost replica that was removed by `term` into a reserve, if one is needed.

        Returns whether the data must be kept. Otherwise nothing changes. During a history handover the replica keeps running,
        and a later notice of its removal stops it.

        is_vouched_for: whether a leader with a quorum has the replica's whole range. This does not count after a recovery.
        """
        record, replica = self._held.records[shard], self._replicas.get(shard)
        own = record.term if replica is None else replica.raft.term
        is_recovered = skips_terms(own, term)
        if is_vouched_for and not is_recovered:
            return False
        if replica is not None and self.is_in_handover(shard):
            return True
        reserve = reserve_of(record, replica, max(own, term), _RECOVERED if is_recovered else _REPLACED)
        if self._is_replicated(reserve):
            return False
        if replica is not None:
            if is_empty(replica):
                return False
            if fault := replica.health.damaged or replica.health.diverged:
                replica.stored.note_damage(fault, self._turn.batch)  # otherwise a salvage could hide the fault
            replica.checkpoint(self._turn)
            self._held.stop(shard)
        self._held.save(reserve)
        self._liveness.floor_term(shard, reserve.term)
        self._liveness.accept(shard)
        return True

    def keep_lost_aside(self, shard: ShardId, term: Term) -> None:
        """Start to set aside the data of a lost replica. Its loss stays recorded, so that the leader goes on replacing it."""
        self._aside.set_aside(shard, reserve_of(self._held.lost[shard], None, term, _REPLACED))

    def has_quorum(self, leader: ShardReplica) -> bool:
        """See `SecondCopies.has_quorum`."""
        return self._second_copies.has_quorum(leader)

    def is_in_handover(self, shard: ShardId) -> bool:
        """Whether a local replica is handing history over to its child, or is that child.

        A stopped parent hands nothing over, and a parent deletes the history of a stopped child.
        """
        return any(
            self._held.records[child].replica != NO_REPLICA
            for parent in (self._replicas[shard], *self._held.parents_of(shard))
            if (leaving := parent.stored.leaving) is not None and (child := leaving.heir.shard) != NO_HEIR
            if child in self._held.records and not (leaving.waits or parent.health.damaged or parent.health.failed)
        )

    def keep_lost(self, shard: ShardId) -> None:
        """Turn a lost replica whose place a split needs into a reserve, unless other voters still count on its promises."""
        record, known = self._held.lost[shard], self._router.map.get(shard)
        if known is None or not self._has_second_voter(known) or all(each.replica != record.lost for each in known.replicas):
            self._held.save(replace(record, reserve=True))
            self._liveness.floor_term(shard, record.term)
            self._liveness.accept(shard)

    def preserve(self, shard: ShardId, end: int, term: Term) -> None:
        """Start copying a replica aside before a recovery in `term` deletes its hashes from `end` onward.

        Does nothing if other replicas on this node have those hashes, or if the copy exists already. A wider reserve that is
        still needed is not displaced either, which the plan has told the operator.
        """
        record, replica = self._held.records[shard], self._replicas[shard]
        copied = self._aside.salvage(shard)
        if is_empty(replica) or (is_faulty(replica) and copied is not None):  # a faulty copy displaces no earlier one
            return
        if self._all_in(end, record.shard.end, self._is_local) or self.is_aside_needed(shard, record.shard.end):
            return
        if not isinstance(copied, Salvage) or (copied.last_term, copied.last_index) != log_end(replica):
            self._aside.copy_aside(reserve_of(record, replica, term, _RECOVERED))

    def delays_split(self, parent: ShardReplica, staging: SplitStaging) -> bool:
        """Copy a parent aside before it splits beside a corrupt reserve of the child. Returns whether the split must wait.

        The parent may have the last intact copy of the range. The child cannot keep that copy, because the corrupt reserve is
        newer and is not displaced. An existing reserve of the parent is not displaced either.
        """
        if parent.id in self._held.aside or not self._aside.is_corrupt(staging.split.child):
            return False
        if not staging.awaited:
            return not parent.serves  # a leader may have yet to propose the split
        self.preserve(parent.id, staging.split.at, parent.raft.term)
        return parent.id in self._held.aside

    def is_aside_needed(self, shard: ShardId, end: int) -> bool:
        """Return whether the reserve that is set aside has hashes from `end` onward that lack a second copy."""
        aside = self._held.aside.get(shard)
        return aside is not None and not self.is_spare_from(aside.reserve, end)

    def is_spare_from(self, reserve: Held, start: int) -> bool:
        """Return whether the split-off shards have other copies of a reserve's hashes from `start` onward."""
        return self._all_in(start, reserve.shard.end, partial(self._is_spare, reserve))

    def may_drop_either(self, shard: ShardId) -> bool:
        """Return whether a plan has named one of two stopped copies of a shard, or the voters confirm the one in place."""
        return self._held.records[shard].why == _RECOVERED or self.is_confirmed(shard)

    def is_confirmed(self, shard: ShardId) -> bool:
        """Return whether the voters confirm the whole range of the stopped copy in place. An only voter is enough."""
        heirs = self._heirs(self._held.records[shard].shard)
        return bool(heirs) and all(map(self._second_copies.is_confirmed, heirs))

    def _all_in(self, start: int, end: int, holds: Callable[[Shard], bool]) -> bool:
        """Return whether the map has the shards of a split-off range, and a condition holds for all of them."""
        shards = self._router.map.starting_in(start, end)
        is_mapped = bool(shards) and shards[0].start == start
        return start >= end or (is_mapped and all(map(holds, shards)))

    def _is_spare(self, reserve: Held, shard: Shard) -> bool:
        return self._is_local(shard) or self._has_second_copy(reserve, shard)

    def _has_second_copy(self, reserve: Held, shard: Shard) -> bool:
        is_enough = self._has_second_voter(shard) or (reserve.why in (_REPLACED, NARROWED) and _is_alone_by_design(shard))
        return is_enough and self._second_copies.is_confirmed(shard)

    def _is_local(self, shard: Shard) -> bool:
        """Whether this node serves a shard's whole range. The map may be missing a split, whose child may be elsewhere."""
        replica = self._replicas.get(shard.shard)
        if replica is None or replica.cache.interval[1] < shard.end:
            return False
        return replica.serves and not (is_unsettled(replica) or replica.stored.expects_history)

    def release(self) -> None:
        """Erase unneeded reserves. Called in each housekeeping round."""
        for shard, record in list(self._held.reserves.items()):
            if self._is_replicated(record):
                self._held.erase_reserve(shard)
        for shard, each in list(self._held.aside.items()):
            successor = self._replicas.get(shard)
            if successor is not None and successor.stored.expects_history:
                continue  # it may be the second voter
            if shard in self._held.lost and each.reserve.lost == self._held.lost[shard].lost:
                if self._aside.lacks_room and self._has_two_copies(each.reserve):
                    self._free_disk(shard)
                continue  # its replacement is not a voter yet, so the shard is one copy short
            if each.phase is Phase.ASIDE and (self._is_rebuilt(each.reserve) or self._is_replicated(each.reserve)):
                self._aside.erase(shard)
        crowded = [record.shard for shard, record in self._held.lost.items() if shard in self._held.aside]
        self._second_copies.ask([each for was in (*self._held.reserved, *crowded) for each in self._heirs(was)])

    def _has_two_copies(self, lost: Held) -> bool:
        """Whether two voters confirm all documents of a lost replica. A full disk may keep it in the local map."""
        heirs = self._heirs(lost.shard)
        return bool(heirs) and all(self._has_second_copy(lost, each) for each in heirs)

    def _free_disk(self, shard: ShardId) -> None:
        """Erase a lost replica's data and its copy, so that a full disk does not block the replacement."""
        self._aside.erase(shard)
        if not self._held.records[shard].replica:
            self._held.erase(shard)

    def _is_rebuilt(self, reserve: Held) -> bool:
        """Whether the new local replica has the reserve's whole range with its history, and has applied the recovery."""
        replica = self._replicas.get(reserve.shard.shard)
        if replica is None or is_unsettled(replica) or replica.stored.lacking is not None:
            return False
        if replica.replica not in members_of(replica.raft.configuration):
            return False  # it was revived or split off again, so it may be older than the reserve
        if reserve.why == NARROWED and replica.replica == reserve.lost:
            return False  # it is the original, which is about to be narrowed
        if not self._is_mapped(replica):
            return False  # later metadata may reveal that the recovery has missed this node
        is_recovered = not skips_terms(replica.raft.term_of(replica.raft.last_index), reserve.term)
        is_whole = is_recovered and replica.health.may_lead and replica.cache.interval[1] >= reserve.shard.end
        return is_whole and not any(unapplied_splits(replica))

    def _is_mapped(self, replica: ShardReplica) -> bool:
        """Whether the shard map knows a replica's timeline. A recovery replaces the ids of all members."""
        known = self._router.map.get(replica.id)
        return known is not None and any(each.replica in members_of(replica.raft.configuration) for each in known.replicas)

    def _is_replicated(self, reserve: Held) -> bool:
        """Whether the shard, and every shard split off it since, has a second voter with a complete copy."""
        own, original = self._router.map.get(reserve.shard.shard), self._held.records[reserve.shard.shard]
        if reserve.why == NARROWED:  # it may go before the replica is narrowed, because a snapshot may need its disk space
            if own is not None and own.end >= reserve.shard.end and original.replica == reserve.lost:
                return False  # the map predates the split
        elif original.replica == reserve.lost:
            if original.shard.end == reserve.shard.end:
                return False  # the replica that was copied has yet to be recovered or to split
        elif own is not None and any(place.replica == reserve.lost for place in own.replicas):
            return False  # the map predates the removal
        shards = self._heirs(reserve.shard)
        return bool(shards) and all(self._has_second_copy(reserve, each) for each in shards)

    def _heirs(self, was: Shard) -> list[Shard]:
        """Return the shards that now have the documents of a reserve."""
        known = self._router.map
        own, inside = known.get(was.shard), known.starting_in(was.start, was.end)
        if own is None and inside:  # a reverted map can list a child before its parent
            own = known.starting_in(0, was.start + 1)[-1]
        return [*inside, *([] if own is None else [own])]

    def _has_second_voter(self, shard: Shard) -> bool:
        """Whether a shard has several voters.

        A set that includes a fenced node may predate the recovery, and does not count.
        """
        return len(shard.replicas) > 1 and self._barred.isdisjoint(place.node for place in shard.replicas)


def reserve_of(record: Held, replica: ShardReplica | None, term: Term, why: str) -> Held:
    """Return the record of a running or lost replica as a reserve."""
    lost, halted = record.replica or record.lost, LogIndex(0) if replica is None else halted_at(replica)
    return replace(record, replica=NO_REPLICA, term=max(record.term, term), lost=lost, why=why, reserve=True, halted_at=halted)


def log_end(replica: ShardReplica) -> tuple[Term, LogIndex]:
    """Return the term and index of a replica's last entry."""
    return replica.raft.term_of(replica.raft.last_index), replica.raft.last_index


def is_faulty(replica: ShardReplica) -> bool:
    """Whether a replica has a corrupt or diverged document."""
    return bool(replica.health.damaged or replica.health.diverged)


def _is_alone_by_design(shard: Shard) -> bool:
    """Whether a shard has one voter, whose ID no recovery has assigned. A child inherits the IDs of its parent."""
    return len(shard.replicas) == 1 and shard.replicas[0].replica != recovered_replica(shard.replicas[0].replica)


def is_empty(replica: ShardReplica) -> bool:
    """Whether a replica has received nothing. A learner can have entries before its first configuration."""
    return not (replica.raft.configuration.voters or replica.raft.last_index)
