"""What this node holds of its replicas: the one that runs, its data on disk, and the durable record of which replica it is.

`ReplicaLifecycle`, `LostLogs`, `Reserves` and `QuorumRecovery` change all of this through `HeldReplicas`.
"""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from cluster.core import node_metadata
from cluster.core.clients.document_streams import DocumentStreams
from cluster.core.context import CoreContext
from cluster.core.node_metadata import Aside, Held, HeldShards
from cluster.core.outbox import Outbox
from cluster.core.snapshot.transfers import Transfers
from cluster.ids import LogIndex, ReplicaId, ShardId, Term
from cluster.raft.messages import Configuration
from cluster.shard.persistence.snapshot import erase_stored
from cluster.shard.persistence.split_data import forget_staged
from cluster.shard.replica import ShardReplica
from cluster.shard.split import Child
from cluster.shardmap.hashing import Interval
from cluster.shardmap.map import Shard


class HeldReplicas:
    """Records, stops and erases the replicas of one node.

    records: what is durable about each shard of which this node holds a replica, or has held one.
    aside: the reserves that make way for new replicas. `ReservesAside` changes this.
    open: opens the replica that a record describes, from what is on disk.
    """

    def __init__(
        self,
        context: CoreContext,
        records: HeldShards,
        aside: dict[ShardId, Aside],
        open_held: Callable[[Held, float], ShardReplica],
        transfers: Transfers,
        outbox: Outbox,
        document_streams: DocumentStreams,
    ) -> None:
        self._replicas = context.replicas
        self._router = context.router
        self._liveness = context.liveness
        self._schedule = context.schedule
        self._turn = context.turn
        self._transfers = transfers
        self._outbox = outbox
        self._document_streams = document_streams
        self.records = records
        self.aside = aside
        self.open = open_held
        self.lost: dict[ShardId, Held] = {}
        """The records of shards whose replica here lost its log, until another replica votes in its place."""
        self.reserves: dict[ShardId, Held] = {}
        """The records of replicas that a recovery has removed, and whose data are kept."""
        self.unnamed: dict[ShardId, None] = {}
        """Replicas that run here although the shard map does not name them. They may have been removed."""
        self.erased_at: dict[ShardId, int] = {}
        """For each erased replica, the newest batch that was handed out then. Its data are on disk until a later batch is."""
        self.opening: dict[ShardId, Child] = {}
        """New shards that a split has created here. They are opened in the next turn."""
        self.reopening: dict[ShardId, int] = {}
        """Stopped replicas, each with the newest batch that was handed out at that time. They are opened again after a later
        one: it has their changes.
        """
        for shard, record in records.items():
            self._liveness.floor_term(shard, record.term)
            self._index(record)

    def save(self, record: Held) -> None:
        """Replace a shard's record, durably with this turn's batch."""
        self.records[record.shard.shard] = record
        self._index(record)
        node_metadata.remember_held(self._turn.batch, record)

    def _index(self, record: Held) -> None:
        shard = record.shard.shard
        for index, belongs in ((self.lost, record.lost and not record.reserve), (self.reserves, record.reserve)):
            if belongs:
                index[shard] = record
            else:
                index.pop(shard, None)

    @property
    def reserved(self) -> list[Shard]:
        """The shards of which this node has a reserve, in place or set aside, with the ranges that the reserves have."""
        return [each.shard for each in (*[each.reserve for each in self.aside.values()], *self.reserves.values())]

    def has_unsettled(self) -> bool:
        """Whether this disk may have documents or entries that the records of the running replicas do not show."""
        if self.lost or self.reserves or self.aside:
            return True
        if any(record.replica and shard not in self._replicas for shard, record in self.records.items()):
            return True
        return any(map(is_unsettled, self._replicas.values()))

    def split_will_create(self, shard: Shard) -> bool:
        """Whether a replica of another shard here still owns the beginning of this one. That shard's log then has the entry
        that splits it, and applying the entry creates the replica.
        """
        return any(start < shard.start < end for start, end in self._intervals_beside(shard.shard))

    def without_split_off(self, shard: Shard) -> Shard:
        """A shard as a peer knows it, without what has left it for shards that this node holds. A replica that begins so takes
        those splits as passed, and does not create the new shards once more.
        """
        starts = [start for start, _ in self._intervals_beside(shard.shard)]
        starts += [each.start for each in self.reserved]
        inside = [start for start in starts if shard.start < start < shard.end]
        return replace(shard, end=min(inside, default=shard.end))

    def _intervals_beside(self, shard: ShardId) -> list[Interval]:
        """What the replicas of other shards here own."""
        failed = [each for each, replica in self._replicas.items() if replica.health.failed]  # its memory may be ahead
        here = [replica.cache.interval for each, replica in self._replicas.items() if each != shard and each not in failed]
        closed = [self.records[each].shard for each in (*self.opening, *self.reopening, *failed) if each != shard]
        return here + [(each.start, each.end) for each in closed]

    def stop(self, shard: ShardId) -> None:
        """End a replica. Its data stay on disk."""
        self._replicas.pop(shard).stop(self._turn)
        self.unnamed.pop(shard, None)
        self._liveness.delist(shard)
        self._schedule.forget(shard)
        self.disconnect(shard)

    def remove(self, shard: ShardId, term: Term) -> None:
        """End a replica and erase its data. Only its id is remembered, and a term that is at least `term`."""
        record = self.records[shard]
        floor = max(record.term, term, self._replicas[shard].raft.term)
        self.stop(shard)
        self.erase(shard)
        self.save(replace(record, replica=ReplicaId(0), first=Configuration(()), term=floor))
        self._liveness.floor_term(shard, floor)

    def erase_reserve(self, shard: ShardId) -> None:
        """Erase a reserve. Its id and its term are remembered."""
        self.erase(shard)
        record = self.records[shard]
        self.save(Held(record.shard, ReplicaId(0), record.highest, Configuration(()), record.term))

    def open_again(self, shard: ShardId) -> None:
        """Have a stopped replica opened from the disk, when what this turn has changed is written."""
        self.reopening[shard] = self._outbox.written

    def take_reopening(self) -> list[ShardId]:
        """The stopped replicas that the caller has to open now."""
        due = [shard for shard, written in self.reopening.items() if self._outbox.written > written]
        for shard in due:
            del self.reopening[shard]
        return due

    def disconnect(self, shard: ShardId) -> None:
        """Drop a replica's unsent messages, and end its transfers and streams."""
        self._transfers.forget(shard)
        self._outbox.forget(shard)
        self._document_streams.forget(shard)

    def erase(self, shard: ShardId) -> None:
        """Erase a shard's data, and what was copied of it for shards that are or will be split off."""
        erase_stored(shard, self._turn.batch)
        was = self.records[shard].shard
        known = self._router.map
        children = [child.shard for child in known.starting_in(was.start + 1, was.end)]
        children += [split.child for split in known.state.splits if split.shard == shard]
        # The data may be older than a split, so that another replica here is copying for one of these children.
        staged = {each.split_staging.split.child for each in self._replicas.values() if each.split_staging is not None}
        for child in children:
            if child not in self.records and child not in staged:
                forget_staged(child, self._turn.batch)
        self.erased_at[shard] = self._outbox.written


def halted_at(replica: ShardReplica) -> LogIndex:
    """The entry with the command that has halted a replica, if nothing else is wrong with it; otherwise 0."""
    health = replica.health
    has_halted = health.suspected_offset is not None and health.may_vote and not (health.damaged or health.diverged)
    return replica.next_index if has_halted else LogIndex(0)


def is_unsettled(replica: ShardReplica) -> bool:
    """Whether a replica's records cannot be trusted, or a recovery has given it entries that it has not applied yet."""
    health, configuration = replica.health, replica.raft.configuration
    awaits_entries = configuration.loaded or max(replica.applied, replica.raft.snapshot.index) < configuration.lineage.fork
    return bool(health.failed or health.damaged) or awaits_entries
