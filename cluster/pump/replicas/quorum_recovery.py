"""This node's part in recovering shards that lost their majority for good. `cluster.placement.recovery` makes the plan.

A node reports what it holds, bars the lost nodes, and makes its replica the only voter of a shard. Before that, the replica can
get what only the archive has (`cluster.pump.replicas.archived_replicas`).

Each node stores by itself which nodes are barred, for the system shard may be among the lost ones. If a barred node comes back,
every node that it contacts tells it that it was declared lost, and takes nothing else from it; then it stops.

To make a replica the only voter, it is stopped, and its log gets one more entry: a configuration that names only a new id of
this replica. Then the replica is opened again from disk. The entry, the term and the id are written in one batch, so a crash
leaves either the old replica or the new one. If a snapshot has just brought records that are ahead of the log, empty entries
come first: what follows is new to every document.

Invariant: no earlier replica has the new id, and this node takes no message to an older one.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress

import msgspec

from cluster.errors import (
    InvalidRequest,
    NodeAlive,
    NoReplica,
    NothingSurvives,
    QuorumStands,
    StaleConfiguration,
    StorageDamaged,
)
from cluster.ids import SYSTEM_SHARD, DocumentId, LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.placement.recovery_plan import ShardRecovery
from cluster.placement.recovery_sources import has_quorum
from cluster.placement.surveys import Ceilings, DocumentEntry, LoggedSplit, ShardStart, Survey, SurvivingReplica
from cluster.pump import node_metadata
from cluster.pump.context import PumpContext
from cluster.pump.divergence.reports import DivergenceReports
from cluster.pump.outbox import Outbox
from cluster.pump.replicas.held import HeldReplicas
from cluster.pump.replicas.lost_logs import LostLogs
from cluster.raft.configuration import encode, highest_of, single_survivor
from cluster.raft.effects import Persist
from cluster.raft.messages import Configuration, HardState, Run
from cluster.shard.messages.divergence import Divergence
from cluster.shard.model.document import decode_head
from cluster.shard.model.entries import SEMANTICS_MIN, SPLIT_MARK, SplitEntry, decode_split, encode_split
from cluster.shard.replica import ShardReplica
from cluster.shardmap.hashing import key_hash
from cluster.shardmap.map import Split
from cluster.storage.refused_heals import RefusedHeal

NOBODY = ReplicaId(0)
UNAPPLIED_BYTES_MAX = 1024 * 1024
"""A survey reads about this much of each log at most, because it blocks the event loop."""


class QuorumRecovery:
    """Reports, bars and recovers, as an operator's recovery plan asks this node to."""

    def __init__(
        self,
        context: PumpContext,
        held: HeldReplicas,
        lost_logs: LostLogs,
        outbox: Outbox,
        reports: DivergenceReports,
        refused_heals: Callable[[], list[RefusedHeal]],
    ) -> None:
        self._node = context.node
        self._peers = context.peers
        self._connected = context.connected
        self._barred = context.barred
        self._replicas = context.replicas
        self._router = context.router
        self._directory = context.directory
        self._liveness = context.liveness
        self._turn = context.turn
        self._replica_changed = context.replica_changed
        self._held = held
        self._lost_logs = lost_logs
        self._outbox = outbox
        self._reports = reports
        self._refused_heals = refused_heals

    @property
    def opens_shards(self) -> bool:
        """Whether some replica is stored and does not run yet, so a survey would miss it. A split leaves one for a turn."""
        closed = self._held.records.keys() - self._replicas.keys() - self._held.reopening.keys()
        return any(self._held.records[shard].replica for shard in closed)

    @property
    def reopens_shards(self) -> bool:
        """Whether a recovery has stopped some replica, which runs again after the next heartbeat."""
        return bool(self._held.reopening)

    def survey(self, lost: frozenset[NodeId]) -> Survey:
        """Report the replicas of this node, and what it knows of the nodes that an operator calls lost."""
        shard_map = self._router.map
        silent = self._liveness.silent
        placed = {place.node for shard in shard_map.shards for place in shard.replicas}
        decided = self._directory.decisions
        registered = {each.node: each for each in decided.nodes}
        removed = {node for node, known in registered.items() if not known.belongs}
        members = [replica for _, replica in sorted(self._replicas.items()) if replica.raft.configuration.voters]
        refused = []
        with suppress(StorageDamaged):  # a damaged note must not keep the last copy from a recovery
            refused = self._refused_heals()
        return Survey(
            self._node,
            frozenset(node for node in lost if node in self._connected and node not in silent),
            frozenset(self._barred),
            lost & (registered.keys() | placed | self._barred | {self._node, *self._peers}),
            tuple([self._surveyed(replica, refused) for replica in members]),
            shard_map.version,
            {shard.shard: tuple([place.node for place in shard.replicas]) for shard in shard_map.shards},
            frozenset(removed.union(*[each.lost for each in decided.recoveries])),
            LogIndex([0, *[row.last_index + 1 for each in decided.recoveries for row in each.shards if not row.shard]][-1]),
            self._starts(),
            self._ceilings(),
            frozenset(self._peers),
        )

    def _surveyed(self, replica: ShardReplica, refused: list[RefusedHeal]) -> SurvivingReplica:
        """`surviving`, and what only the planner needs."""
        outvoted = [
            DocumentEntry(str(DocumentId(*each.name)), LogIndex(each.log_index))
            for each in self._reports.open.values()
            if each.right
            and self._node in each.wrong
            and _has_document(replica, each)
            and not _has_reached(replica, DocumentId(*each.name), each.epoch + 1)
        ]
        outvoted += [
            DocumentEntry(str(each.document), each.entry)
            for each in refused
            if replica.id != SYSTEM_SHARD
            and replica.cache.owns(*each.document)
            and not _has_reached(replica, each.document, each.epoch)
        ]
        return dataclasses.replace(
            surviving(replica),
            splits=tuple(_unapplied_splits(replica)),
            applied=max(replica.applied, replica.raft.snapshot.index),
            outvoted=(*outvoted, *_overruled_commands(replica)),
        )

    def _ceilings(self) -> Ceilings:
        records, rafts = self._held.records.values(), [replica.raft for replica in self._replicas.values()]
        ids = [self._router.map.state.next_replica - 1, *[each.highest for each in records]]
        ids += [highest_of(raft.configuration) for raft in rafts]
        terms = [each.term for each in records] + [raft.term for raft in rafts]
        return Ceilings(ReplicaId(max(ids)), max(terms, default=Term(0)), self._directory.decisions.version)

    def _starts(self) -> tuple[ShardStart, ...]:
        decided = self._directory.decisions.shard_map
        reported = {shard.shard: shard.start for shard in decided.shards} if decided is not None else {}
        starts = {split.child: split.at for split in decided.splits} if decided is not None else {}
        known = [*self._router.map.shards, *[replica.shard for replica in self._replicas.values()]]
        starts |= {shard.shard: shard.start for shard in known} | reported
        return tuple([ShardStart(shard, start, shard in reported) for shard, start in sorted(starts.items())])

    def bar(self, nodes: frozenset[NodeId]) -> None:
        """Take nothing from these nodes, from now on and for ever. Raises NodeAlive, and changes nothing, if this node hears
        one of them.
        """
        heard = self.survey(nodes - self._barred).heard
        if heard:
            node = min(heard)
            raise NodeAlive(f"{node} is not lost: {self._node} hears it", node=node)
        if self._node in nodes:
            raise NodeAlive(f"{self._node} is not lost: it answers", node=self._node)
        for node in sorted(nodes - self._barred):
            self._barred.add(node)
            node_metadata.remember_barred(self._turn.batch, node)

    def lost_members(self, replica: ShardReplica, vacated: Collection[NodeId], now_ms: float) -> list[ReplicaId]:
        """The members that are on barred or vacated nodes, or have lost their logs. Raises QuorumStands if the others are a
        majority.
        """
        now, places = surviving(replica), replica.raft.configuration.places
        gone = [
            each
            for each, node in places
            if node in self._barred or node in vacated or self._lost_logs.has_lost(node, replica.id, each, now_ms)
        ]
        there = frozenset(node for each, node in places if each not in gone)
        if not self._barred or has_quorum(there, now.voters, now.outgoing):
            raise QuorumStands(f"shard {replica.id} has a majority without those who are lost", shard=replica.id)
        return gone

    def unfinished(self, has_leader: Callable[[ShardId], bool]) -> frozenset[NodeId]:
        """The lost nodes of a recovery that still has to make this node the voter of some shard; empty if there is none."""
        decided = self._directory.decisions
        rows = {row.shard: (row, each.lost) for each in decided.recoveries for row in each.shards}
        records = self._held.records
        lost = {
            node
            for shard, (row, nodes) in rows.items()
            if row.source == self._node
            and (shard not in records or records[shard].highest < row.replica)
            and not has_leader(shard)
            for node in nodes
        }
        for shard, replica in self._replicas.items() if self._barred else ():
            now = surviving(replica)
            voters = frozenset((*now.voters, *now.outgoing))
            if not has_quorum(voters - self._barred, now.voters, now.outgoing) and not has_leader(shard):
                lost |= voters & self._barred
        return frozenset(lost)

    def recover(self, order: ShardRecovery, now_ms: float) -> None:
        """Make this node's replica the only voter of its shard. Repeating the order changes nothing.

        Raises one of these, and changes nothing: NoReplica; QuorumStands if the shard has a majority without the barred nodes;
        NothingSurvives if the replica could not serve; StaleConfiguration if its log does not end where the order says.
        """
        record = self._held.records.get(order.shard)
        if record is not None and record.replica == order.replica:
            return
        replica = self._replicas.get(order.shard)
        if replica is None or record is None:
            raise NoReplica(f"node {self._node} has no replica of shard {order.shard}")
        self.lost_members(replica, order.vacated, now_ms)
        now = surviving(replica)
        if now.unwell and not now.halted_at:
            raise NothingSurvives(f"this replica of shard {order.shard} could not serve: {now.unwell}", shards=order.shard)
        if (now.last_term, now.last_index) != (order.last_term, order.last_index):
            raise StaleConfiguration(
                f"the log of shard {order.shard} ends at {now.last_index} now, not at {order.last_index}: plan again",
                index=now.last_index,
            )
        if order.replica <= now.highest or order.term <= now.term:
            raise InvalidRequest("a shard goes on under a new id and in a later term")
        replica.raft.configuration.lineage.check_next(order.line)
        replica.stored.give_up(self._turn)  # a snapshot that a lost leader was sending has entries that are gone
        self._write(replica, order)
        self._held.save(msgspec.structs.replace(record, replica=order.replica, highest=order.replica, term=order.term))
        self.open_again(order.shard)
        self._liveness.floor_term(order.shard, order.term)

    def open_again(self, shard: ShardId) -> None:
        """Open a stopped replica from the disk, when what this turn has changed is written."""
        self._held.reopening[shard] = self._outbox.written

    def _write(self, replica: ShardReplica, order: ShardRecovery) -> None:
        """Stop the replica, and append the configuration that makes its new id the only voter, in the order's term. A split
        follows for each cession.
        """
        raft = replica.raft
        log = replica.log
        first, index = LogIndex(raft.last_index + 1), LogIndex(replica.stored.newest_entry + 1)
        configuration = single_survivor(raft.configuration, order.replica, self._node, index, order.line)
        self._held.stop(order.shard)
        configured = (*[at for at in log.hard_state.configured if at < index], index)
        splits = _cessions(order, configuration, replica.cache.interval[1])
        run = Run(first, order.term, [b""] * (index - first) + [encode(configuration), *splits])
        log.persist(self._turn.batch, Persist(order.term, 0, HardState(order.term, NOBODY, configured), None, [run], None))

    def reopen(self, now_ms: float) -> None:
        """Open the recovered replicas whose new entry was handed out. Called at every heartbeat."""
        for shard, written in list(self._held.reopening.items()):
            if self._outbox.written > written:
                del self._held.reopening[shard]
                replica = self._held.open(self._held.records[shard], now_ms)
                self._replicas[shard] = replica
                self._replica_changed(replica, now_ms)


def _cessions(order: ShardRecovery, configuration: Configuration, end: int) -> Iterator[bytes]:
    """The entries with which a survivor gives up what it has beyond its range. A split without voters creates no replica."""
    for each in order.cessions:
        first = configuration if each.creates else Configuration(())
        yield encode_split(SplitEntry(SEMANTICS_MIN, Split(order.shard, each.at, each.child), end, first))
        end = each.at


def _has_document(replica: ShardReplica, report: Divergence) -> bool:
    """Whether a replica has the document of a report. A split may have moved it since."""
    start, end = replica.cache.interval
    return report.shard == replica.id or (report.shard != SYSTEM_SHARD and start <= key_hash(*report.name) < end)


def _overruled_commands(replica: ShardReplica) -> Iterator[DocumentEntry]:
    """The commands that a replica has run, although its log has an isolation of them that is not committed here."""
    for each in replica.isolations.logged:
        isolation, name = each.isolation, (each.isolation.space, each.isolation.key)
        has_passed = isolation.index <= replica.applied and name not in replica.cache.parked
        if isolation.epoch and has_passed and each.index > replica.raft.commit_index:
            yield DocumentEntry(str(DocumentId(*name)), isolation.index)


def _has_reached(replica: ShardReplica, document: DocumentId, epoch: int) -> bool:
    """Whether a document is in this epoch or a later one. An outvoted replica leaves its own only with the majority's state."""
    with suppress(StorageDamaged):
        stored = replica.cache.stored(document)
        return stored is not None and decode_head(stored).epoch >= epoch
    return False


def _unapplied_splits(replica: ShardReplica) -> Iterator[LoggedSplit]:
    """See `SurvivingReplica.splits`."""
    raft, (start, _) = replica.raft, replica.cache.interval
    read, size = max(replica.applied, raft.snapshot.index), 0
    with suppress(StorageDamaged):
        while read < raft.last_index and size < UNAPPLIED_BYTES_MAX:
            for run in raft.entries(LogIndex(read + 1), raft.last_index, UNAPPLIED_BYTES_MAX - size):
                for index, payload in enumerate(run.payloads, run.first_index):
                    if payload and payload[0] == SPLIT_MARK and (at := decode_split(payload).split.at) > start:
                        yield LoggedSplit(at, LogIndex(index))
                read, size = run.last_index, size + sum(map(len, run.payloads))
    if read < raft.last_index:
        yield LoggedSplit(0, read)


def surviving(replica: ShardReplica) -> SurvivingReplica:
    """Describe a replica, so that the plan can choose the newest of those that survived."""
    raft = replica.raft
    now = raft.configuration
    nodes, health = dict(now.places), replica.health
    only_halted = health.may_vote and not (health.damaged or health.diverged)
    return SurvivingReplica(
        replica.id,
        raft.term,
        raft.term_of(raft.last_index),
        raft.last_index,
        raft.commit_index,
        tuple([nodes[voter] for voter in now.voters]),
        tuple([nodes[voter] for voter in now.outgoing]),
        highest_of(now),
        "" if health.may_lead else health.cause,
        now.lineage.fork,
        replica.cache.interval[1],
        now.lineage.line,
        silent=not health.may_vote,
        halted_at=replica.next_index if health.suspected_offset is not None and only_halted else LogIndex(0),
        electing=now.voters == (replica.replica,) and not now.outgoing and health.may_lead and not replica.leads,
    )
