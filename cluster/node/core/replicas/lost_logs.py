"""Takes down local replicas that lost their logs, and replaces such replicas on other nodes.

A log is lost if it is unreadable or is missing an entry that the replica acknowledged (see `cluster.shard.removal`). Such a
replica no longer knows what it promised, so it is taken down and never votes, acknowledges or leads again. Its node keeps
running and reports the loss with every heartbeat. The shard's leader then replaces the replica with one that has a new id, in
steps that a new leader can resume (`cluster.shard.placement.move`).

The replica's data is kept until then, because a recovery may need it. The only voter of a shard cannot be replaced. If its
checkpoints include all corrupt entries, its log is truncated and it runs again (`cluster.shard.faults.salvage`). Otherwise an
operator must recover the shard.

A node that lost its whole store does not know which replicas it had, and its data directory marks it as *blank*. Leaders report
those replicas to it, and it records them as lost. Until then it neither confirms the leader of a shard that it has no record
of, nor accepts an invitation to that shard.

Invariant: until a lost replica is replaced or permanently removed, its node excludes the shard from every heartbeat response.
No leader therefore counts the node toward a read quorum that the lost replica would have denied. The record of the loss is
durable until then.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import msgspec

from cluster.errors import ChangePending, InvalidRequest, LearnerBehind, NotLeader, Transferring
from cluster.ids import SYSTEM_SHARD, NodeId, ReplicaId, ShardId, Term
from cluster.node.core.context import CoreContext
from cluster.node.core.node_metadata import ReplicaRecord
from cluster.node.core.placement.confchange import REPLACING_MS, ConfigurationChanges, status_of
from cluster.node.core.replicas.custody import REMOVED, Custody
from cluster.node.core.replicas.registry import NO_REPLICA, ReplicaRegistry
from cluster.raft.configuration import voters_of
from cluster.raft.messages import Configuration
from cluster.raft.quorum import VoteResult, vote_result
from cluster.shard.faults.salvage import ReadSalvage, Salvage, Unsalvageable
from cluster.shard.health import HealthEvent
from cluster.shard.messages.ready import LogShortItem, LossItem, LostItem
from cluster.shard.placement.move import Action, next_replacement
from cluster.shard.removal import why_log_is_lost
from cluster.shard.replica import ShardReplica

WHOLE_STORE = "the node's store was damaged, and all its data was lost"


@dataclass(frozen=True, slots=True)
class _Report:
    """A peer's latest report of its lost replicas (`LossItem`), indexed so that a recovery can look up every shard."""

    lost: frozenset[tuple[ShardId, ReplicaId]]
    blank: bool
    holds: dict[ShardId, ReplicaId]
    at_ms: float


class LostLogs:
    """The component that takes down replicas whose Raft log is lost or corrupt, and gets them replaced.

    blank: whether this node's store replaced a lost store. If so, the node does not know which replicas it used to have.
    """

    def __init__(
        self,
        context: CoreContext,
        held: ReplicaRegistry,
        custody: Custody,
        changes: ConfigurationChanges,
        read_salvage: ReadSalvage,
        *,
        blank: bool,
    ) -> None:
        self._node = context.node
        self._connected = context.connected
        self._replicas = context.replicas
        self._routing = context.routing
        self._liveness = context.liveness
        self._turn = context.turn
        self._replica_changed = context.replica_changed
        self._held = held
        self._custody = custody
        self._changes = changes
        self._read_salvage = read_salvage
        self._blank = blank

        self.unexamined = dict.fromkeys(held.lost)
        """The lost replicas that may be the only voters of their shards. They are examined at the next heartbeat."""
        self._salvages: dict[ShardId, Salvage | Unsalvageable] = {}
        self.found: dict[ShardId, str] = {}
        """The replicas whose logs were found to be lost in this turn, with the reason. They are taken down at its end."""
        self._reports: dict[NodeId, _Report] = {}
        """The last loss report from each node."""

        self._liveness.excepts_unknown = blank
        for shard in held.lost:
            self._liveness.refuse(shard)

    # -- at the node that lost a log ---------------------------------------------------------------------------------

    def on_log_short(self, node: NodeId, item: LogShortItem, now_ms: float) -> None:
        """Handle a leader's report that the local log is missing entries that its replica acknowledged."""
        replica = self._replicas.get(item.shard)
        if replica is None or item.receiver != replica.replica:
            return
        if (item.sender, node) != (replica.raft.leader, replica.leader_node):
            return
        why = why_log_is_lost(replica.raft, item)
        if why:
            replica.note_health(HealthEvent.LOG_LOST, why)
        self._replica_changed(replica, now_ms)

    def give_up_if_blocking(self, leader: ShardReplica, now_ms: float) -> None:
        """Treat a corrupt leader's log as lost if all its reachable voters need a snapshot, which it cannot send.

        It would win every election, and its vote would rule out a recovery. Any voter that returns can take its place in the
        majority.
        """
        raft = leader.raft
        now = leader.raft.configuration
        voters = set(voters_of(now)) - {leader.replica}
        reachable = [
            each
            for each, node in now.places
            if each in voters and self._liveness.responds(node) and not self.has_lost(node, leader.id, each, now_ms)
        ]
        is_majority = vote_result(now, dict.fromkeys([leader.replica, *reachable], True)) is VoteResult.WON
        if reachable and is_majority and all(map(raft.only_snapshot_helps, reachable)):
            self.found[leader.id] = f"it is corrupt, and no reachable voter can catch up from its log: {leader.health.damaged}"

    def take_down(self) -> None:
        """Stop the replicas in `found`. Called at the end of each turn, so that their pending messages are dropped unsent."""
        while self.found:
            self._take_down(*self.found.popitem())

    def _take_down(self, shard: ShardId, why: str) -> None:
        replica = self._replicas.get(shard)
        if replica is None:
            return
        if _is_only_voter(replica.replica, replica.raft.configuration):
            self.unexamined[shard] = None
        replica.checkpoint(self._turn)
        self._held.stop(shard)
        self._record_loss(shard, replica.raft.term, why)

    def failed_to_open(self, shard: ShardId, why: str) -> None:
        """Record the loss of a stopped replica that cannot be reopened."""
        self.unexamined[shard] = None
        self._record_loss(shard, Term(0), why)

    def _record_loss(self, shard: ShardId, term: Term, why: str) -> None:
        record = self._held.records[shard]
        term = max(record.term, term)
        self._salvages.pop(shard, None)
        self._held.save(msgspec.structs.replace(record, replica=NO_REPLICA, term=term, lost=record.replica, why=why))
        self._liveness.refuse(shard)

    def salvage(self, shard: ShardId) -> Salvage | Unsalvageable | None:
        """Return the recoverable state of a lost replica or retired copy, or None unless one is stopped and still on disk."""
        record = self._held.lost.get(shard) or self._held.reserves.get(shard)
        if record is None or record.replica or shard in self._held.erased_at:
            return None
        if shard not in self._salvages:
            self._salvages[shard] = self._read_salvage(shard, record.first)
        return self._salvages[shard]

    def has_data(self, shard: ShardId) -> bool:
        """Whether a stopped replica has any entries or checkpoints under the shard's keys."""
        salvage = self.salvage(shard)
        return salvage is not None and bool(salvage.last_index if isinstance(salvage, Salvage) else salvage.saved)

    def forget_salvage(self, shard: ShardId) -> None:
        """Discard the cached state of an earlier replica of this shard."""
        self._salvages.pop(shard, None)

    def found_unreadable(self, shard: ShardId, salvage: Salvage, why: str) -> None:
        """Mark a lost replica as having a corrupt checkpoint, so that no recovery continues from it."""
        self._salvages[shard] = salvage.as_corrupt(why)

    def mend(self, is_ending: Callable[[ShardId, int], bool]) -> None:
        """Reopen each sole voter that needs none of its corrupt entries. Called at every heartbeat.

        is_ending: see `QuorumRecovery.is_ending`.
        """
        while self.unexamined:
            shard, _ = self.unexamined.popitem()
            salvage = self.salvage(shard)
            record = self._held.records[shard]
            if isinstance(salvage, Salvage) and salvage.is_lossless and _is_only_voter(record.lost, salvage.configuration):
                if is_ending(shard, salvage.configuration.lineage.timeline):
                    continue  # a read error was transient, but another node may already lead the recovered shard
                salvage.write(self._turn.batch)
                self._held.save(msgspec.structs.replace(record, replica=record.lost, lost=NO_REPLICA, why=""))
                self._held.open_again(shard)
                self._liveness.accept(shard)

    def needs_recovery(self, shard: ShardId) -> bool:
        """Whether a lost replica was the only voter of its shard, so that no leader will replace it."""
        record = self._held.lost[shard]
        replica = self._replicas.get(shard)
        salvage = self._salvages.get(shard)
        if replica is not None:  # an interrupted recovery may have revived it
            return _is_only_voter(record.lost, replica.raft.configuration)
        if isinstance(salvage, Unsalvageable) and shard in self._held.storage_ids:  # a recovery may use a retired copy
            known = self._routing.map.get(shard)
            return known is not None and [each.replica for each in known.replicas] == [record.lost]
        return isinstance(salvage, Salvage) and _is_only_voter(record.lost, salvage.configuration)

    def announce(self, nodes: list[NodeId]) -> None:
        """Report the lost replicas, and clear each loss whose replacement has become a voter. Called at every heartbeat."""
        for shard, record in list(self._held.lost.items()):
            replica = self._replicas.get(shard)
            if replica is not None and replica.replica in replica.raft.committed_configuration.voters:
                self._held.save(msgspec.structs.replace(record, lost=NO_REPLICA, why=""))
                self._liveness.accept(shard)
        lost = [(shard, record.lost) for shard, record in self._held.lost.items()]
        if lost or self._blank:
            holds = [(shard, replica.replica) for shard, replica in self._replicas.items()] if self._blank else []
            item = LossItem(lost, self._blank, holds)
            for node in nodes:
                self._turn.send_now(node, item)

    def on_lost(self, node: NodeId, item: LostItem, now_ms: float) -> None:
        """Handle a leader's notice that this blank node had a replica, or that a lost replica will not be replaced.

        A replica that a pending split has yet to create here cannot have been lost, so the notice is ignored. The leader
        repeats it.
        """
        shard = item.shard.shard
        record = self._held.records.get(shard)
        if (record is not None and record.replica) or self._held.split_will_create(item.shard):
            return
        if item.over:
            if record is None or record.reserve or record.lost != item.replica:
                return
            # The removal is committed, so leaders from this term onward know it. Earlier ones may still count the lost replica.
            self._custody.retire(shard, item.term, REMOVED)
        elif self._may_have_had(shard, item.replica):
            term = record.term if record is not None else item.term
            self._salvages.pop(shard, None)
            lost = item.replica
            self._held.save(
                ReplicaRecord(item.shard, NO_REPLICA, lost, Configuration(()), term, lost, WHOLE_STORE, reported=lost)
            )
            self._liveness.refuse(shard)

    def _may_have_had(self, shard: ShardId, replica: ReplicaId) -> bool:
        """Whether a replica may have been in a store that this node lost.

        A node stays blank permanently. A retired copy shows that the replicas from before the loss were removed.
        """
        if not self._blank or shard in self._held.reserves or shard in self._held.storage_ids:
            return False
        record = self._held.records.get(shard)
        return record is None or replica > record.highest

    def may_create(self, shard: ShardId) -> bool:
        """Whether a replica of the shard may be created here. A blank node must first learn whether it had one."""
        return not self._blank or shard in self._held.records

    # -- at the leader -----------------------------------------------------------------------------------------------

    def on_loss(self, node: NodeId, item: LossItem, now_ms: float) -> None:
        """Handle a node's loss report by taking the next step to replace each lost replica of a shard led here.

        If the node is blank, also notify it of the other replicas that it had.
        """
        holds = dict(item.holds)
        self._reports[node] = _Report(frozenset(item.lost), item.blank, holds, now_ms)
        reported = {shard for shard, _ in item.lost}
        for shard, lost in item.lost:
            replica = self._replicas.get(shard)
            if replica is not None and replica.serves:
                self._changes.replaces(shard, node, now_ms)
                self._replace(replica, lost, node, now_ms)
        if not item.blank:
            return
        for shard, replica in self._replicas.items():
            member = replica.members.replica_on(node) if replica.leads and shard not in reported else None
            if member is not None and holds.get(shard) != member:
                self._tell(node, replica, member, over=False)

    def has_lost(self, node: NodeId, shard: ShardId, replica: ReplicaId, now_ms: float) -> bool:
        """Whether a peer has recently reported the loss of this replica or of its whole store."""
        report = self._reports.get(node)
        if report is None or now_ms - report.at_ms > REPLACING_MS:
            return False
        return (shard, replica) in report.lost or (report.blank and report.holds.get(shard) != replica)

    def _replace(self, replica: ShardReplica, lost: ReplicaId, node: NodeId, now_ms: float) -> None:
        status = status_of(replica)
        # Replication factors are odd, so an even number of voters is one short. The system shard has a replica on every node.
        wanted = replica.id == SYSTEM_SHARD or len(status.voters) % 2 == 0
        try:
            step = next_replacement(status, lost, node, wanted=wanted)
            if step.action is Action.CHANGE:
                self._changes.take_step(replica, status, step, now_ms)
            elif step.action is Action.DONE and status.on(node) is None and self.has_quorum(replica):
                self._tell(node, replica, lost, over=True)
        except (NotLeader, ChangePending, LearnerBehind, Transferring, InvalidRequest):
            pass  # retried at the next heartbeat; a quiescent leader may learn only now that it was deposed

    def has_quorum(self, leader: ShardReplica) -> bool:
        """Whether a majority of a local leader's voters is reachable. A quiescent leader does not step down without one."""
        now = leader.raft.configuration
        reachable = {self._node} | {node for _, node in now.places if node in self._connected} - self._liveness.silent
        return vote_result(now, {each: node in reachable for each, node in now.places}) is VoteResult.WON

    def _tell(self, node: NodeId, replica: ShardReplica, lost: ReplicaId, *, over: bool) -> None:
        shard = msgspec.structs.replace(replica.shard, replicas=())
        self._turn.send_now(node, LostItem(shard, lost, replica.raft.term, over))


def _is_only_voter(replica: ReplicaId, configuration: Configuration) -> bool:
    return configuration.voters == (replica,) and not configuration.outgoing
