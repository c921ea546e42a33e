"""The registry of this node's replicas: the running replica, its data on disk, and the durable record of its identity.

`ReplicaLifecycle`, `LostLogs`, `Custody` and `QuorumRecovery` change all three through `ReplicaRegistry`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from msgspec.structs import replace

from cluster.ids import LogIndex, ReplicaId, ShardId, Term
from cluster.node.core import node_metadata
from cluster.node.core.clients.document_streams import DocumentStreams
from cluster.node.core.context import CoreContext
from cluster.node.core.node_metadata import RelocatedCopyRecord, ReplicaRecord, ReplicaRecords
from cluster.node.core.outbox import Outbox
from cluster.node.core.snapshot.transfers import Transfers
from cluster.raft.events import Committed
from cluster.raft.messages import Configuration
from cluster.shard.map.hashing import Interval
from cluster.shard.map.map import Shard
from cluster.shard.persistence.snapshot import erase_stored
from cluster.shard.persistence.split_data import NO_HEIR, forget_staged
from cluster.shard.recovery.sources import skips_terms
from cluster.shard.replica import ShardReplica
from cluster.shard.split import Child

NO_REPLICA = ReplicaId(0)


class ReplicaRegistry:
    """The registry that records, stops and erases one node's replicas.

    records: the durable record of each shard of which this node has, or once had, a replica.
    aside: the retired copies that are not under their shard's keys, by storage ID (see `CopyRelocator`).
    open: opens a replica from disk, given its record.
    """

    def __init__(
        self,
        context: CoreContext,
        records: ReplicaRecords,
        aside: dict[ShardId, RelocatedCopyRecord],
        open_held: Callable[[ReplicaRecord, float], ShardReplica],
        transfers: Transfers,
        outbox: Outbox,
        document_streams: DocumentStreams,
    ) -> None:
        self._replicas = context.replicas
        self._routing = context.routing
        self._liveness = context.liveness
        self._schedule = context.schedule
        self._turn = context.turn
        self._transfers = transfers
        self.guard_narrowing = transfers.guard_narrowing
        self._outbox = outbox
        self._document_streams = document_streams
        self.records = records
        self.aside = aside
        self.open = open_held

        self.lost: dict[ShardId, ReplicaRecord] = {}
        """The records of replicas that lost their logs, until a replacement becomes a voter."""
        self.reserves: dict[ShardId, ReplicaRecord] = {}
        """The records of the retired copies that are under their shard's keys."""
        self.storage_ids: dict[ShardId, list[ShardId]] = {}
        """The keys of `aside`, by shard."""
        self.narrowing: dict[ShardId, int] = {}
        """For each replica that is about to drop a range, the end of the range that it keeps."""
        self.unnamed: dict[ShardId, None] = {}
        """The running replicas that the shard map does not list. They may have been removed."""
        self.erased_at: dict[ShardId, int] = {}
        """For each erased replica, the last batch emitted before the erasure. Its data stays on disk until a later batch."""

        self.opening: dict[ShardId, Child] = {}
        """The child shards that a split has created here. They are opened in the next turn."""
        self.reopening: dict[ShardId, int] = {}
        """The stopped replicas to reopen, each with the last batch emitted before it stopped. A replica reopens after a later
        batch, which contains its changes.
        """
        self.suspended: set[ShardId] = set()
        """The replicas in `reopening` that stay stopped while their data is copied aside."""
        self.committed: dict[ShardId, Committed] = {}
        """The last committed entry of each replica that was suspended, until it is reopened."""

        self._parents: dict[ShardId, set[ShardId]] = {}
        """For each child, the shards that have begun to hand over its history. They may have finished or stopped since."""
        self._stopped_at: dict[ShardId, int] = {}
        """For each replica that was stopped, the last batch emitted before that."""
        self._closed: set[ShardId] = set()
        """A superset of the shards whose recorded replica is not running. `has_unsettled` prunes it."""

        for replica in self._replicas.values():
            self.note_handover(replica)
        for storage_id, each in aside.items():
            self.storage_ids.setdefault(each.shard, []).append(storage_id)
        for shard, record in records.items():
            self._liveness.floor_term(shard, record.term)
            self._index(record)

    def save(self, record: ReplicaRecord) -> None:
        """Replace a shard's record. The change becomes durable with this turn's batch."""
        self.records[record.shard.shard] = record
        self._index(record)
        node_metadata.remember_held(self._turn.batch, record)

    def save_aside(self, one: RelocatedCopyRecord) -> None:
        """Add or replace the record of a copy that is aside."""
        if one.place not in self.aside:
            self.storage_ids.setdefault(one.shard, []).append(one.place)
        self.aside[one.place] = one
        node_metadata.remember_aside(self._turn.batch, one)

    def drop_aside(self, storage_id: ShardId) -> None:
        """Delete the record of a copy that was aside."""
        one = self.aside.pop(storage_id)
        self.storage_ids[one.shard].remove(storage_id)
        if not self.storage_ids[one.shard]:
            del self.storage_ids[one.shard]
        node_metadata.forget_aside(self._turn.batch, one)

    def _index(self, record: ReplicaRecord) -> None:
        shard = record.shard.shard
        for index, belongs in ((self.lost, record.lost and not record.reserve), (self.reserves, record.reserve)):
            if belongs:
                index[shard] = record
            else:
                index.pop(shard, None)
        if record.replica and shard not in self._replicas:
            self._closed.add(shard)

    @property
    def reserved(self) -> list[Shard]:
        """The shards of which this node has a retired copy, in place or aside, with the copies' hash ranges."""
        return [each.shard for each in (*[each.reserve for each in self.aside.values()], *self.reserves.values())]

    def note_handover(self, parent: ShardReplica) -> None:
        """Index a replica for `parents_of`, if it has history to hand over."""
        if (child := heir_of(parent)) is not None:
            self._parents.setdefault(child, set()).add(parent.id)

    def parents_of(self, child: ShardId) -> list[ShardReplica]:
        """Return the running replicas that have history to hand over to a shard."""
        parents = map(self._replicas.get, sorted(self._parents.get(child, ())))
        return [each for each in parents if each is not None and heir_of(each) == child]

    def is_in_handover(self, shard: ShardId) -> bool:
        """Whether a local replica is handing history over to its child, or is that child. Stopping either would waste that."""
        return any(
            self.records[child].replica != NO_REPLICA
            for parent in (self._replicas[shard], *self.parents_of(shard))
            if (leaving := parent.stored.leaving) is not None and (child := leaving.heir.shard) != NO_HEIR
            if child in self.records and not (leaving.waits or parent.health.damaged or parent.health.failed)
        )

    def has_unsettled(self) -> bool:
        """Whether this disk may hold documents or entries that the checkpoints of the running replicas do not reflect."""
        self._closed = {shard for shard in self._closed if shard not in self._replicas and self.records[shard].replica}
        return bool(self.lost or self.reserves or self.aside or self._closed) or any(map(is_unsettled, self._replicas.values()))

    def split_will_create(self, shard: Shard) -> bool:
        """Whether a local replica of another shard still owns the start of this shard's range.

        That shard's log then contains the split, and applying it creates the replica.
        """
        return any(start < shard.start < end for start, end in self._intervals_beside(shard.shard))

    def without_split_off(self, shard: Shard, term: Term) -> Shard:
        """Narrow a peer's description of a shard by the ranges that have been split off to shards on this node.

        A replica that starts with this range treats those splits as done, and does not create the children again.

        term: the peer's term. A retired copy is ignored if the shard has been recovered since, which may have undone the split.
        """
        starts = [start for start, _ in self._intervals_beside(shard.shard)]
        starts += [each.start for each in self.reserved if not skips_terms(self.records[each.shard].term, term)]
        inside = [start for start in starts if shard.start < start < shard.end]
        return replace(shard, end=min(inside, default=shard.end))

    def _intervals_beside(self, shard: ShardId) -> list[Interval]:
        """Return the hash ranges of the local replicas of other shards."""
        failed = [each for each, replica in self._replicas.items() if replica.health.failed]  # memory may be ahead of disk
        here = [replica.cache.interval for each, replica in self._replicas.items() if each != shard and each not in failed]
        closed = [self.records[each].shard for each in (*self.opening, *self.reopening, *failed) if each != shard]
        return here + [(each.start, each.end) for each in closed]

    def stop(self, shard: ShardId) -> None:
        """Stop a replica. Its data stays on disk."""
        replica = self._replicas.pop(shard)
        self._closed.add(shard)
        self._stopped_at[shard] = self._outbox.written
        replica.members.release()
        replica.stop(self._turn)
        self.unnamed.pop(shard, None)
        self._liveness.delist(shard)
        self._schedule.forget(shard)
        self.disconnect(shard)

    def remove_empty(self, shard: ShardId, term: Term) -> None:
        """Stop and erase a replica that has no entries. Only its id and a term of at least `term` are kept."""
        record = self.records[shard]
        replica = self._replicas[shard]
        assert is_empty(replica), "a replica with data is retired instead"
        floor = max(record.term, term, replica.raft.term)
        self.stop(shard)
        self.erase(shard)
        self.save(replace(record, replica=NO_REPLICA, first=Configuration(()), term=floor))
        self._liveness.floor_term(shard, floor)

    def forget_replica(self, shard: ShardId) -> None:
        """Record that a shard's keys hold no replica. Its highest id and its term are kept."""
        record = self.records[shard]
        self.save(ReplicaRecord(record.shard, NO_REPLICA, record.highest, Configuration(()), record.term))

    def open_again(self, shard: ShardId) -> None:
        """Schedule a stopped replica to be reopened from disk once this turn's changes are written."""
        self.reopening[shard] = self._outbox.written

    def is_written(self, shard: ShardId) -> bool:
        """Return whether the storage engine has the last changes of a stopped replica."""
        return self._outbox.written > max(self._stopped_at.get(shard, -1), self.reopening.get(shard, -1))

    def is_erased(self, shard: ShardId) -> bool:
        """Return whether the storage engine has the erasure of a replica in `erased_at`."""
        return self._outbox.written > self.erased_at[shard]

    def take_reopening(self) -> list[ShardId]:
        """Remove and return the stopped replicas that the caller must reopen now."""
        due = [shard for shard in self.reopening if self.is_written(shard) and shard not in self.suspended]
        for shard in due:
            del self.reopening[shard]
        return due

    def disconnect(self, shard: ShardId) -> None:
        """Drop a replica's unsent messages, and end its transfers and streams."""
        self._transfers.forget(shard)
        self._outbox.forget(shard)
        self._document_streams.forget(shard)

    def erase(self, shard: ShardId) -> None:
        """Erase a shard's data, and any copies that it staged for child shards."""
        erase_stored(shard, self._turn.batch)
        for parent in self._replicas.values():
            staging = parent.split_staging
            if staging is not None and staging.split.child == shard and staging.copied and not staging.superseded:
                parent.stage_split(staging.split)  # otherwise it could split without its copies
        was = self.records[shard].shard
        known = self._routing.map
        children = [child.shard for child in known.starting_in(was.start + 1, was.end)]
        children += [split.child for split in known.state.splits if split.shard == shard]
        self.erase_staged(children)
        self.erased_at[shard] = self._outbox.written

    def erase_staged(self, children: Iterable[ShardId]) -> None:
        """Erase the documents that were staged for these shards, except for shards that exist here or are still being staged.

        After a recovery, the ranges of local replicas can overlap, so the caller's replica may not be the one that staged them.
        """
        staged = {each.split_staging.split.child for each in self._replicas.values() if each.split_staging is not None}
        for child in children:
            if child not in self.records and child not in staged:
                forget_staged(child, self._turn.batch)


def heir_of(parent: ShardReplica) -> ShardId | None:
    """Return the child to which a replica has yet to hand over history, if any."""
    leaving = parent.stored.leaving
    return None if leaving is None or leaving.heir.shard == NO_HEIR else leaving.heir.shard


def retired_record(record: ReplicaRecord, replica: ShardReplica | None, term: Term, why: str) -> ReplicaRecord:
    """Return the record of a running or lost replica as a retired copy without labels."""
    term = max(record.term, term, Term(0) if replica is None else replica.raft.term)
    halted = LogIndex(0) if replica is None else halted_at(replica)
    return ReplicaRecord(
        record.shard, NO_REPLICA, record.highest, record.first, term, record.replica or record.lost, why, True, halted
    )


def is_empty(replica: ShardReplica) -> bool:
    """Whether a replica has received nothing. A learner can have entries before its first configuration."""
    return not (replica.raft.configuration.voters or replica.stored.newest_entry)


def is_faulty(replica: ShardReplica) -> bool:
    """Whether a replica has a corrupt or diverged document."""
    return bool(replica.health.damaged or replica.health.diverged)


def halted_at(replica: ShardReplica) -> LogIndex:
    """Return the index of the command that halted a replica, or 0 if it has not halted or has any other fault."""
    health = replica.health
    has_halted = health.suspected_offset is not None and health.may_vote and not (health.damaged or health.diverged)
    return replica.next_index if has_halted else LogIndex(0)


def is_unsettled(replica: ShardReplica) -> bool:
    """Whether a replica's checkpoints are untrustworthy, or it has not yet applied the entries that a recovery gave it."""
    health = replica.health
    configuration = replica.raft.configuration
    awaits_entries = configuration.loaded or max(replica.applied, replica.raft.snapshot.index) < configuration.lineage.fork
    return bool(health.failed or health.damaged) or awaits_entries
