"""This node's part in recovering shards that lost their majority for good. `cluster.placement.recovery` makes the plan.

A node reports what it holds, bars the lost nodes, and makes its replica the only voter of a shard. Before that, the replica can
get entries that the archive has: they come to it as if a lost leader had sent them.

Each node stores by itself which nodes are barred, for the system shard may be among the lost ones. If a barred node comes back,
every node that it contacts tells it that it was declared lost, and takes nothing else from it; then it stops.

To make a replica the only voter, it is stopped, and its log gets one more entry: a configuration that names only a new id of
this replica. Then the replica is opened again from disk. The entry, the term and the id are written in one batch, so a crash
leaves either the old replica or the new one. If a snapshot has just brought records that are ahead of the log, empty entries
come first: what follows is new to every document.

Invariant: no earlier replica has the new id, and this node takes no message to an older one.
"""

from __future__ import annotations

import msgspec

from cluster.errors import InvalidRequest, NodeAlive, NoReplica, NothingSurvives, QuorumStands, StaleConfiguration
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.placement.recovery import ShardRecovery, ShardStart, Survey, SurvivingReplica, has_quorum
from cluster.pump import node_metadata
from cluster.pump.context import PumpContext
from cluster.pump.outbox import Outbox
from cluster.pump.replicas.held import HeldReplicas
from cluster.pump.replicas.lost_logs import LostLogs
from cluster.raft.configuration import encode, highest_of, single_survivor
from cluster.raft.effects import Persist
from cluster.raft.events import Receive
from cluster.raft.log import runs_after
from cluster.raft.messages import AppendEntries, HardState, Run
from cluster.shard.replica import ShardReplica

NOBODY = ReplicaId(0)


class QuorumRecovery:
    """Reports, bars and recovers, as an operator's recovery plan asks this node to."""

    def __init__(self, context: PumpContext, held: HeldReplicas, lost_logs: LostLogs, outbox: Outbox) -> None:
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

    @property
    def opens_shards(self) -> bool:
        """Whether some replica is stored and does not run yet, so a survey would miss it. A split leaves one for a turn."""
        closed = self._held.records.keys() - self._replicas.keys() - self._held.reopening.keys()
        return any(self._held.records[shard].replica for shard in closed)

    def survey(self, lost: frozenset[NodeId]) -> Survey:
        """Report the replicas of this node, and what it knows of the nodes that an operator calls lost."""
        shard_map = self._router.map
        silent = self._liveness.silent
        placed = {place.node for shard in shard_map.shards for place in shard.replicas}
        decided = self._directory.decisions
        registered = {each.node: each for each in decided.nodes if each.node in lost}
        return Survey(
            self._node,
            frozenset(node for node in lost if node in self._connected and node not in silent),
            lost & self._barred,
            lost & (registered.keys() | placed | self._barred | {self._node, *self._peers}),
            tuple([surviving(replica) for _, replica in sorted(self._replicas.items()) if replica.raft.configuration.voters]),
            shard_map.version,
            {shard.shard: tuple([place.node for place in shard.replicas]) for shard in shard_map.shards},
            frozenset(node for node, known in registered.items() if not known.belongs),
            LogIndex(
                max([row.last_index + 1 for each in decided.recoveries for row in each.shards if not row.shard], default=0)
            ),
            self._starts(),
        )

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

    def append(self, shard: ShardId, recovered: LogIndex, run: Run, now_ms: float) -> ShardReplica:
        """Append entries from the archive to this node's replica, and return that. They are committed. So those that it has
        already do not change, and others in their places go.

        recovered: the entry at which the shard was last recovered before these. Raises NoReplica, QuorumStands, and
        StaleConfiguration if they do not follow what is here.
        """
        replica = self._replicas.get(shard)
        if replica is None:
            raise NoReplica(f"node {self._node} has no replica of shard {shard}")
        gone = self._check_lost(replica, now_ms)
        raft, known = replica.raft, replica.raft.commit_index
        if known < run.first_index <= raft.last_index and raft.term_of(run.first_index) == run.term:
            known = run.first_index  # two logs that share an entry are equal up to there
        if recovered != surviving(replica).recovered or run.first_index > known + 1:
            raise StaleConfiguration(f"shard {shard} is known up to {known}: these entries do not follow", index=known)
        if raft.commit_index < run.last_index:
            term = Term(max(raft.term, run.term) + 1)
            message = AppendEntries(term, known, raft.term_of(known), run.last_index, runs_after([run], known))
            replica.handle(Receive(gone[0], message), now_ms, self._turn)
            self._replica_changed(replica, now_ms)
        return replica

    def _check_lost(self, replica: ShardReplica, now_ms: float) -> list[ReplicaId]:
        """The members that are on barred nodes, or have lost their logs. Raises QuorumStands if the others are a majority."""
        now, places = surviving(replica), replica.raft.configuration.places
        gone = [
            each for each, node in places if node in self._barred or self._lost_logs.has_lost(node, replica.id, each, now_ms)
        ]
        there = frozenset(node for each, node in places if each not in gone)
        if has_quorum(there, now.voters, now.outgoing):
            raise QuorumStands(f"shard {replica.id} has a majority without those who are lost", shard=replica.id)
        return gone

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
        self._check_lost(replica, now_ms)
        now = surviving(replica)
        if now.unwell:
            raise NothingSurvives(f"this replica of shard {order.shard} could not serve: {now.unwell}", shards=order.shard)
        if now.newness != (order.last_term, order.last_index):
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
        self._held.reopening[order.shard] = self._outbox.written
        self._liveness.floor_term(order.shard, order.term)

    def _write(self, replica: ShardReplica, order: ShardRecovery) -> None:
        """Stop the replica, and append the configuration that makes its new id the only voter, in the order's term."""
        raft = replica.raft
        log = replica.log
        first, index = LogIndex(raft.last_index + 1), LogIndex(replica.stored.newest_entry + 1)
        configuration = single_survivor(raft.configuration, order.replica, self._node, index, order.line)
        self._held.stop(order.shard)
        configured = (*[at for at in log.hard_state.configured if at < index], index)
        run = Run(first, order.term, [b""] * (index - first) + [encode(configuration)])
        log.persist(self._turn.batch, Persist(order.term, 0, HardState(order.term, NOBODY, configured), None, [run], None))

    def reopen(self, now_ms: float) -> None:
        """Open the recovered replicas whose new entry was handed out. Called at every heartbeat."""
        for shard, written in list(self._held.reopening.items()):
            if self._outbox.written > written:
                del self._held.reopening[shard]
                replica = self._held.open(self._held.records[shard], now_ms)
                self._replicas[shard] = replica
                self._replica_changed(replica, now_ms)


def surviving(replica: ShardReplica) -> SurvivingReplica:
    """Describe a replica, so that the plan can choose the newest of those that survived."""
    raft = replica.raft
    now = raft.configuration
    nodes = dict(now.places)
    return SurvivingReplica(
        replica.id,
        raft.term,
        raft.term_of(raft.last_index),
        raft.last_index,
        raft.commit_index,
        tuple([nodes[voter] for voter in now.voters]),
        tuple([nodes[voter] for voter in now.outgoing]),
        highest_of(now),
        "" if replica.health.may_lead else replica.health.cause,
        now.lineage.fork,
        replica.cache.interval[1],
        now.lineage.line,
    )
