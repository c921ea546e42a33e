"""This node's role in recovering shards that have permanently lost their quorum. `cluster.shard.recovery.planner` makes the
plan.

A node reports its replicas, fences the lost nodes, and makes its replica the only voter of a shard. Before that last step, the
replica can load archived data (`cluster.node.core.replicas.archived_replicas`).

Each node stores its own list of fenced (`barred`) nodes, because the system shard may be among the lost ones. If a fenced node
returns, every node that it contacts replies that it was declared lost and accepts nothing else from it. The fenced node then
stops.

To become the only voter, a replica is stopped and one more entry is appended to its log: a configuration that contains only a
new id for this replica. The replica is then reopened from disk. The entry, the term and the id are written in one batch, so a
crash leaves either the old replica or the new one. If a recent snapshot left checkpoints that are ahead of the log, empty
entries are appended first, so that all later entries are new to every document. No replay can reproduce that state, so the
archive gets a gap there.

A replica whose log is lost, or a retired copy, can also be the source. It is first revived under an id that is in no
configuration. A copy that is set aside is moved back before that.

Invariant: no earlier replica has the new id, and this node accepts no message addressed to an older id.

Invariant: once this node has accepted a plan, it adds no voter to the timelines that the plan ends. An empty replica does not
vote, a leader that could fill one is deposed, and a voter that a split creates counts as lost.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence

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
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.node.core import node_metadata
from cluster.node.core.context import CoreContext
from cluster.node.core.replicas.custody import RECOVERED, Custody
from cluster.node.core.replicas.labels import labels_of, labels_of_stopped
from cluster.node.core.replicas.lost_logs import LostLogs
from cluster.node.core.replicas.registry import ReplicaRegistry, is_empty
from cluster.node.core.replicas.retired_store import CopyRelocator
from cluster.node.core.replicas.survivors import Survivors, surviving
from cluster.raft.configuration import encode, highest_of, single_survivor
from cluster.raft.effects import Persist
from cluster.raft.messages import Configuration, HardState, Message, RequestVote, Run
from cluster.raft.quorum import has_quorum
from cluster.raft.state import NOBODY
from cluster.shard.faults.salvage import Salvage
from cluster.shard.map.map import Split
from cluster.shard.map.recoveries import IDS_SKIPPED, recorded_system_fork, recorded_system_replica
from cluster.shard.model.entries import SEMANTICS_MIN, SplitEntry, encode_split
from cluster.shard.recovery.plan import ShardRecovery
from cluster.shard.recovery.surveys import Ceilings, Continuation, Extent, ShardStart, Survey, SurvivingReplica
from cluster.shard.replica import ShardReplica

_REVIVED_IDS_SKIPPED = IDS_SKIPPED // 2
_Damage = tuple[ShardId, Extent]
"""A copy that is corrupt, or whose log a salvage would cut off."""


class QuorumRecovery:
    """The component that executes one node's part of a recovery from quorum loss.

    It reports the node's replicas, fences the lost nodes, and forces a surviving replica to become its shard's only voter.

    agreed: for each shard, the last recovery plan that this node has accepted since it last fenced a node.
    ended_timelines: for each shard, the highest timeline that an accepted plan ends. Unlike `agreed`, it outlasts the fencing
    of further nodes, because replicas of those timelines may still be running.
    timeline_ceiling: see `Ceilings.timeline`.
    """

    def __init__(
        self,
        context: CoreContext,
        held: ReplicaRegistry,
        lost_logs: LostLogs,
        custody: Custody,
        aside: CopyRelocator,
        survivors: Survivors,
        agreed: Sequence[Continuation],
        ended_timelines: dict[ShardId, int],
        timeline_ceiling: int,
    ) -> None:
        self._node = context.node
        self._peers = context.peers
        self._connected = context.connected
        self._barred = context.barred
        self._replicas = context.replicas
        self._routing = context.routing
        self._metadata = context.metadata
        self._liveness = context.liveness
        self._turn = context.turn
        self._replica_changed = context.replica_changed

        self._held = held
        self._lost_logs = lost_logs
        self._custody = custody
        self._aside = aside
        self._survivors = survivors
        self._agreed = {each.shard: each for each in agreed}
        self._ended_timelines = ended_timelines
        self._timeline_ceiling = timeline_ceiling

        self._reported: frozenset[_Damage] = frozenset()
        """The damaged copies in the last survey."""
        self._planned: frozenset[_Damage] = frozenset()
        """The damaged copies in the survey that preceded the last accepted plan."""
        self._replaced: set[ShardId] = set()
        """The shards whose replica that plan replaces with a base, so that its retired copies are no sources."""

    @property
    def opens_shards(self) -> bool:
        """Whether a replica is stored but not running yet, so that a survey would miss it.

        After a split this lasts one turn.
        """
        closed = self._held.records.keys() - self._replicas.keys() - self._held.reopening.keys()
        return any(self._held.records[shard].replica for shard in closed)

    @property
    def is_settled(self) -> bool:
        """Whether every stored replica is either running or staying down. A survey must wait for this."""
        return not (self.opens_shards or self._held.reopening or self._lost_logs.unexamined)

    @property
    def reserved(self) -> list[ShardId]:
        """The shards of which this node keeps a retired copy."""
        return sorted({each.shard for each in self._held.reserved})

    def survey(self, lost: frozenset[NodeId]) -> Survey:
        """Report this node's replicas, and its view of the nodes that the operator has declared lost.

        Raises StaleConfiguration while a replica is about to be opened.
        """
        shard_map = self._routing.map
        placed = {placement.node for shard in shard_map.shards for placement in shard.replicas}
        decided = self._metadata.current
        registered = {each.node: each for each in decided.nodes}
        removed = {node for node, known in registered.items() if not known.belongs}

        best = self._survivors.survey()
        others = self._survivors.other_copies()
        self._reported = _damage_in((*best, *others))
        return Survey(
            self._node,
            self._responsive_nodes(lost),
            frozenset(self._barred),
            lost & (registered.keys() | placed | self._barred | {self._node, *self._peers}),
            best,
            shard_map.version,
            {shard.shard: tuple([placement.node for placement in shard.replicas]) for shard in shard_map.shards},
            frozenset(removed.union(*[each.lost for each in decided.recoveries])),
            recorded_system_fork(decided.recoveries),
            self._starts(),
            self._ceilings(),
            frozenset(self._peers),
            tuple(self._agreed.values()),
            others,
            recorded_system_replica(decided.recoveries),
        )

    def verify(self, shard: ShardId, after: bytes, now_ms: float) -> bytes:
        """See `Survivors.verify`."""
        return self._survivors.verify(shard, after, now_ms)

    def salvages(self) -> dict[ShardId, Salvage]:
        """See `Survivors.salvages`."""
        return self._survivors.salvages()

    def _responsive_nodes(self, nodes: frozenset[NodeId]) -> frozenset[NodeId]:
        return frozenset(node for node in nodes if node in self._connected and node not in self._liveness.silent)

    def _ceilings(self) -> Ceilings:
        records = self._held.records.values()
        rafts = [replica.raft for replica in self._replicas.values()]
        ids = [self._routing.map.state.next_replica - 1, *[each.highest for each in records]]
        ids += [highest_of(raft.configuration) for raft in rafts]
        terms = [each.term for each in records] + [raft.term for raft in rafts]
        metadata = self._metadata.current
        return Ceilings(
            ReplicaId(max(ids)), max(terms, default=Term(0)), metadata.version, metadata.next_shard, self._timeline_ceiling
        )

    def _starts(self) -> tuple[ShardStart, ...]:
        decided = self._metadata.current.shard_map
        reported = {shard.shard: shard.start for shard in decided.shards} if decided is not None else {}
        starts = {split.child: split.at for split in decided.splits} if decided is not None else {}
        known = [*self._routing.map.shards, *self._held.reserved, *[record.shard for record in self._held.lost.values()]]
        known += [replica.shard for replica in self._replicas.values()]
        starts |= {shard.shard: shard.start for shard in known} | reported
        return tuple([ShardStart(shard, start, shard in reported) for shard, start in sorted(starts.items())])

    def bar(self, nodes: frozenset[NodeId], continuations: Sequence[Continuation] = (), timeline: int = 0) -> None:
        """Permanently fence these nodes, so that shards can continue as planned in `timeline`.

        Changes nothing if it raises: NodeAlive if one of the nodes is still reachable, or StaleConfiguration if this node has
        newer data than the plan keeps.
        """
        heard = self._responsive_nodes(nodes - self._barred)
        if heard:
            node = min(heard)
            raise NodeAlive(f"{node} is not lost: {self._node} can still reach it", node=node)
        if self._node in nodes:
            raise NodeAlive(f"{self._node} is not lost: it is responding", node=self._node)
        self._survivors.check_covered(continuations)
        self._planned = self._reported
        self._replaced.clear()
        agreed = (self._agreed if nodes <= self._barred else {}) | {each.shard: each for each in continuations}
        if agreed != self._agreed:
            self._agreed = agreed
            node_metadata.remember_agreed(self._turn.batch, list(agreed.values()))
        # A copy that the plan gives up may be in a later timeline than the source.
        ending = {
            each.shard: max(each.extent.timeline, timeline - 1, self._ended_timelines.get(each.shard, 0))
            for each in continuations
        }
        ended = self._ended_timelines | ending
        if ended != self._ended_timelines:
            self._ended_timelines = ended
            node_metadata.remember_ended_timelines(self._turn.batch, ended)
        if timeline > self._timeline_ceiling:
            self._timeline_ceiling = timeline
            node_metadata.remember_timeline_ceiling(self._turn.batch, timeline)
        for node in sorted(nodes - self._barred):
            self._barred.add(node)
            node_metadata.remember_barred(self._turn.batch, node)
        self._remove_abandoned(continuations)
        self._depose_leaders(continuations)

    def _depose_leaders(self, continuations: Sequence[Continuation]) -> None:
        """Restart the local leaders of the planned shards. They could regain a quorum by sending snapshots to empty voters."""
        for each in continuations:
            replica = self._replicas.get(each.shard)
            if replica is not None and replica.leads and self.could_outlive_plan(each.shard, replica.raft.configuration):
                replica.checkpoint(self._turn)
                self._held.stop(each.shard)
                self._held.open_again(each.shard)

    def _remove_abandoned(self, continuations: Sequence[Continuation]) -> None:
        """Remove the empty replicas of shards whose split the plan undoes. They would keep the range from their parents."""
        for shard, replica in list(self._replicas.items()):
            if is_empty(replica) and any(each.start < replica.shard.start < each.end for each in continuations):
                self._held.remove_empty(shard, Term(0))

    def lost_members(self, replica: ShardReplica, vacated: Collection[NodeId], now_ms: float) -> list[ReplicaId]:
        """Return the members that are on fenced or vacated nodes, or that have lost their logs.

        Raises QuorumStands if the others form a majority. A replica without a configuration cannot check that.
        """
        return self._lost_of(replica.id, replica.raft.configuration, replica.replica, vacated, now_ms)

    def _lost_of(
        self, shard: ShardId, now: Configuration, own: ReplicaId, vacated: Collection[NodeId], now_ms: float
    ) -> list[ReplicaId]:
        gone = [
            each
            for each, node in now.places
            if node in self._barred or node in vacated or self._lost_logs.has_lost(node, shard, each, now_ms)
        ]
        gone += [each for each, node in now.places if node == self._node and each != own]
        there = frozenset(node for each, node in now.places if each not in gone)
        nodes = dict(now.places)
        voters, outgoing = ([nodes[each] for each in half] for half in (now.voters, now.outgoing))
        is_alone = voters == [self._node] and not outgoing
        # `vacated` is only the planner's claim, so this node must also know of a loss itself.
        lacks_log = any(
            nodes[each] == self._node or self._lost_logs.has_lost(nodes[each], shard, each, now_ms) for each in gone
        )
        if not (self._barred or is_alone or lacks_log) or (voters and has_quorum(there, voters, outgoing)):
            raise QuorumStands(f"shard {shard} still has a majority without the lost nodes", shard=shard)
        return gone

    def prepare_source(self, shard: ShardId, vacated: Collection[NodeId], now_ms: float) -> bool:
        """Take the next step toward having the best local copy under the shard's keys, ready for `revive`.

        Returns whether a copy is moving, in which case call this again afterward. Raises QuorumStands and StaleConfiguration.
        """
        storage_id = None if shard in self._replaced else self._survivors.preferred_storage_id(shard)
        salvage = self._lost_logs.salvage(shard) if storage_id is None else self._aside.salvage(storage_id)
        if self._aside.is_moving(shard) or not isinstance(salvage, Salvage):
            return self._aside.is_moving(shard)

        self._lost_of(shard, salvage.configuration, NOBODY, vacated, now_ms)
        self._check_planned(shard)
        record = self._held.records[shard]

        if storage_id is None:
            if salvage.damaged_through:  # reviving it cuts off its log
                self._aside.duplicate_stopped(record, labels_of_stopped(record.shard, salvage), "its log is corrupt")
        elif record.replica or record.lost:
            if not record.reserve:
                self._custody.retire(shard, Term(0), RECOVERED)
            self._aside.set_aside(self._held.reserves[shard])
        else:
            self._aside.put_back(storage_id)
            self._lost_logs.forget_salvage(shard)
        return self._aside.is_moving(shard)

    def _check_planned(self, shard: ShardId) -> None:
        """Raise StaleConfiguration if a copy has damage that the plan could not warn of. The caller would give it up."""
        if not _damage_in(self._survivors.copies(shard)) <= self._planned:
            raise StaleConfiguration(f"{self._node} has found corruption in shard {shard} since the recovery was planned")

    def revive(self, shard: ShardId, vacated: Collection[NodeId], now_ms: float) -> bool:
        """Reopen a lost replica or a retired copy if it can be salvaged, and return whether it can.

        Its new id is above any that the lost nodes may have allocated, and below that of the recovered replica. Raises
        QuorumStands and StaleConfiguration.
        """
        salvage = self._lost_logs.salvage(shard)
        if not isinstance(salvage, Salvage) or not salvage.last_index:
            return False
        record = self._held.records[shard]
        replica = ReplicaId(max(record.highest, highest_of(salvage.configuration)) + _REVIVED_IDS_SKIPPED)
        self._lost_of(shard, salvage.configuration, replica, vacated, now_ms)
        self._check_planned(shard)
        salvage.write(self._turn.batch)
        self._held.save(msgspec.structs.replace(record, replica=replica, highest=replica, reserve=False, labels=None))
        self._held.open_again(shard)
        return True

    def restart_failed(self, shard: ShardId) -> bool:
        """Reopen a replica that an exception has stopped, so that it can store a base. Returns whether there is one."""
        replica = self._replicas.get(shard)
        if replica is None or not replica.health.failed:
            return False
        self._held.stop(shard)
        self._held.save(self._held.records[shard])  # a replica reopens only after a write
        self._held.open_again(shard)
        return True

    def preserve(self, order: ShardRecovery, now_ms: float, *, is_replaced: bool) -> None:
        """Start to duplicate a replica that a base replaces or that cedes a range, unless that is done. Raises QuorumStands."""
        self._replaced |= {order.shard} if is_replaced else set()
        replica = self._replicas.get(order.shard)
        if replica is not None and replica.replica != order.replica:
            self.lost_members(replica, order.vacated, now_ms)
            if not self._aside.has_copy(replica, labels := labels_of(replica)):
                self._aside.copy_aside(replica, labels, "a recovery has replaced or narrowed it")

    def is_moving(self, shard: ShardId) -> bool:
        """Whether a retired copy of this shard is being set aside or moved back."""
        return self._aside.is_moving(shard)

    def is_erasing(self, shard: ShardId) -> bool:
        """Whether `recover` must wait for the deletion of the history that a base has replaced."""
        replica = self._replicas.get(shard)
        return replica is not None and replica.stored.has_stale_history and not replica.health.failed

    def is_ending(self, shard: ShardId, timeline: int) -> bool:
        """Whether this node has accepted a plan that ends this timeline of a shard."""
        return shard in self._ended_timelines and self._ended_timelines[shard] >= timeline

    def could_outlive_plan(self, shard: ShardId, configuration: Configuration) -> bool:
        """Whether a configuration is in a timeline that an accepted plan ends, and has a quorum without the fenced nodes."""
        if not self.is_ending(shard, configuration.lineage.timeline):
            return False
        nodes = dict(configuration.places)
        voters, outgoing = ([nodes[each] for each in half] for half in (configuration.voters, configuration.outgoing))
        return has_quorum(frozenset(nodes.values()).difference(self._barred), voters, outgoing)

    def is_loaded(self, replica: ShardReplica) -> bool:
        """Whether a recovery has loaded this replica, which then ignores its former peers until it is recovered.

        The later replicas of the shard can receive such a configuration with the log, but are not its learner.
        """
        configuration = replica.raft.configuration
        return configuration.loaded and replica.replica in configuration.learners

    def is_source(self, replica: ShardReplica) -> bool:
        """Whether an unfinished recovery has loaded or revived this replica. Only a later recovery can remove it."""
        configuration = replica.raft.configuration
        has_revived_id = replica.replica >= highest_of(configuration) + _REVIVED_IDS_SKIPPED
        is_revived = has_revived_id and bool(configuration.voters and self._held.records[replica.id].lost)
        return is_revived or self.is_loaded(replica)

    def withholds_vote(self, replica: ShardReplica, message: Message) -> bool:
        """Whether a message requests the vote of an empty replica, which the accepted plan for its shard has not counted.

        The new timeline never needs such a vote, because its replicas become voters only after they have caught up.
        """
        return isinstance(message, RequestVote) and not replica.raft.last_index and replica.id in self._ended_timelines

    def is_needed(self, shard: ShardId) -> bool:
        """Whether only a recovery can replace the lost replica of this shard."""
        return self._lost_logs.needs_recovery(shard)

    def pending_lost_nodes(self, has_leader: Callable[[ShardId], bool]) -> frozenset[NodeId]:
        """Return the lost nodes of a recovery that has yet to make this node the voter of some shard, if any."""
        decided = self._metadata.current
        records = self._held.records
        rows = {
            row.shard: (row, each.lost)
            for each in decided.recoveries
            for row in each.shards
            # If the recovered system shard has lost a split, the next plan leaves the child's range with its parent.
            if each is decided.recoveries[-1] or row.shard in records or self._routing.map.get(row.shard) is not None
        }

        lost = {
            node
            for shard, (row, nodes) in rows.items()
            if row.source == self._node
            and (shard not in records or records[shard].highest < row.replica)
            and not has_leader(shard)
            for node in nodes
        }

        if not self._barred:
            return frozenset(lost)
        for shard, replica in self._replicas.items():
            now = surviving(replica)
            voters = frozenset((*now.voters, *now.outgoing))
            if not has_quorum(voters - self._barred, now.voters, now.outgoing) and not has_leader(shard):
                lost |= voters & self._barred
        return frozenset(lost)

    def recover(self, order: ShardRecovery, now_ms: float) -> None:
        """Make this node's replica the only voter of its shard. Repeating the same order has no effect.

        Changes nothing if it raises: NoReplica; QuorumStands if the shard has a majority without the fenced nodes;
        NothingSurvives if the replica is unusable; or StaleConfiguration if its log does not end at the planned entry, or
        while `is_erasing`.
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
            raise NothingSurvives(f"this replica of shard {order.shard} is unusable: {now.unwell}", shards=order.shard)
        if (now.last_term, now.last_index) != (order.last_term, order.last_index):
            raise StaleConfiguration(
                f"the log of shard {order.shard} now ends at {now.last_index} instead of {order.last_index}, so the recovery "
                "must be planned again",
                index=now.last_index,
            )
        if replica.stored.has_stale_history:
            raise StaleConfiguration(f"{self._node} is still deleting the earlier history of shard {order.shard}")
        if order.replica <= now.highest or order.term <= now.term:
            raise InvalidRequest("a recovered shard must have a new replica id and a later term")
        replica.raft.configuration.lineage.check_next(order.timeline)

        replica.stored.give_up(self._turn)  # a snapshot from a lost leader includes entries that no longer exist
        self._write(replica, order)
        self._held.save(msgspec.structs.replace(record, replica=order.replica, highest=order.replica, term=order.term))
        self._held.open_again(order.shard)
        self._liveness.floor_term(order.shard, order.term)

    def _write(self, replica: ShardReplica, order: ShardRecovery) -> None:
        """Stop the replica and append the configuration that makes its new id the only voter, in the order's term.

        A split entry follows for each range that the replica cedes.
        """
        raft = replica.raft
        log = replica.log
        first = LogIndex(raft.last_index + 1)
        index = LogIndex(replica.stored.newest_entry + 1)
        configuration = single_survivor(raft.configuration, order.replica, self._node, index, order.timeline)
        configuration = msgspec.structs.replace(configuration, inherited=_inherited_index(replica))
        replica.checkpoint(self._turn)  # so that an applied entry is not needed if it turns out to be corrupt
        self._held.stop(order.shard)
        configured = (*[at for at in log.hard_state.configured if at < index], index)
        splits = _cessions(order, configuration, replica.cache.interval[1])
        run = Run(first, order.term, [b""] * (index - first) + [encode(configuration), *splits])
        log.persist(self._turn.batch, Persist(order.term, 0, HardState(order.term, NOBODY, configured), None, [run], None))

    def reopen(self, now_ms: float) -> None:
        """Reopen the stopped replicas whose changes have been emitted. Called at every heartbeat."""
        for shard in self._held.take_reopening():
            committed = self._held.committed.pop(shard, None)
            try:
                replica = self._held.open(self._held.records[shard], now_ms)
            except StorageDamaged as error:
                self._lost_logs.failed_to_open(shard, error.message)
            else:
                self._replicas[shard] = replica
                if committed is not None:
                    replica.handle(committed, now_ms, self._turn)
                self._replica_changed(replica, now_ms)


def _damage_in(copies: Sequence[SurvivingReplica]) -> frozenset[_Damage]:
    return frozenset((each.shard, each.extent) for each in copies if each.is_corrupt or each.damaged_through)


def _inherited_index(replica: ShardReplica) -> LogIndex:
    """Return `Configuration.inherited` for the timeline that begins after this log.

    The log's uncommitted entries may differ from those of the parent timeline.
    """
    raft = replica.raft
    if replica.stored.ahead_of_log:
        return LogIndex(0)
    has_earlier_fork = raft.snapshot.index < raft.configuration.lineage.fork
    return raft.configuration.inherited if has_earlier_fork else raft.commit_index


def _cessions(order: ShardRecovery, configuration: Configuration, end: int) -> Iterator[bytes]:
    """Yield the split entries by which a survivor cedes the hashes beyond its range.

    A split without voters creates no replica.
    """
    for each in order.cessions:
        first = configuration if each.creates else Configuration(())
        yield encode_split(SplitEntry(SEMANTICS_MIN, Split(order.shard, each.at, each.child), end, first))
        end = each.at
