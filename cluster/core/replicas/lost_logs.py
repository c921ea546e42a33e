"""Takes down replicas that lost their logs, and replaces those of other nodes.

A log is lost if it lacks an entry that the replica acknowledged, or if it cannot be read (see `cluster.shard.removal`).
Such a replica no longer knows what it promised. It is taken down and never votes, acknowledges or leads again. Its node keeps
running and reports the loss with every heartbeat. The shard's leader then replaces the replica by one with a new id, step by
step; a new leader goes on from any step (`cluster.placement.move`).

Its data stay until then, for a recovery may need them. Nobody can replace the only voter of a shard. So if its records contain
all damaged entries, its log is cut, and it runs again (`cluster.shard.salvage`). Otherwise an operator must recover it.

A node that lost its whole store does not know which replicas it had. Its data directory says so: it is blank. Leaders tell the
node what it had, and it records those replicas as lost. Until then it does not vouch for the leader of a shard that it has no
record of, and takes no invitation to that shard.

Invariant: until a lost replica is replaced or removed for good, its node excepts the shard in every answer to a heartbeat. So
no leader counts the node for a read that the lost replica would have refused. The record of the loss is durable until then.
"""

from __future__ import annotations

from dataclasses import dataclass

import msgspec

from cluster.core.context import CoreContext
from cluster.core.node_metadata import Held
from cluster.core.placement.confchange import REPLACING_MS, ConfigurationChanges, status_of
from cluster.core.replicas.held import HeldReplicas
from cluster.core.replicas.reserves import NO_REPLICA, Reserves
from cluster.errors import ChangePending, InvalidRequest, LearnerBehind, NotLeader, Transferring
from cluster.ids import SYSTEM_SHARD, NodeId, ReplicaId, ShardId, Term
from cluster.placement.move import Action, next_replacement
from cluster.raft.messages import Configuration
from cluster.shard.health import HealthEvent
from cluster.shard.messages.ready import LogShortItem, LossItem, LostItem
from cluster.shard.removal import why_log_is_lost
from cluster.shard.replica import ShardReplica
from cluster.shard.salvage import ReadSalvage, Salvage, Unsalvageable

_WHOLE_STORE = "the node's store was damaged and all of it is lost"


@dataclass(frozen=True, slots=True)
class _Report:
    """A `LossItem`, and when it came. A recovery looks up every shard in it."""

    lost: frozenset[tuple[ShardId, ReplicaId]]
    blank: bool
    holds: dict[ShardId, ReplicaId]
    at_ms: float


class LostLogs:
    """blank: this node's store replaced one that was lost, so it does not know which replicas it had."""

    def __init__(
        self,
        context: CoreContext,
        held: HeldReplicas,
        reserves: Reserves,
        changes: ConfigurationChanges,
        read_salvage: ReadSalvage,
        *,
        blank: bool,
    ) -> None:
        self._replicas = context.replicas
        self._liveness = context.liveness
        self._turn = context.turn
        self._replica_changed = context.replica_changed
        self._held = held
        self._reserves = reserves
        self._changes = changes
        self._read_salvage = read_salvage
        self._blank = blank
        self.unexamined = dict.fromkeys(held.lost)
        """Lost replicas that may be the only voters of their shards. The next heartbeat examines them."""
        self._salvages: dict[ShardId, Salvage | Unsalvageable] = {}
        self.found: dict[ShardId, str] = {}
        """Replicas that turned out in this turn to have lost their logs, and why. They are taken down at its end."""
        self._reports: dict[NodeId, _Report] = {}
        """The last report of losses from each node."""
        self._liveness.excepts_unknown = blank
        for shard in held.lost:
            self._liveness.refuse(shard)

    # -- at the node that lost a log ---------------------------------------------------------------------------------

    def on_log_short(self, node: NodeId, item: LogShortItem, now_ms: float) -> None:
        """The leader says that the log here lacks entries that its replica acknowledged."""
        replica = self._replicas.get(item.shard)
        if replica is None or item.receiver != replica.replica:
            return
        if (item.sender, node) != (replica.raft.leader, replica.leader_node):
            return
        why = why_log_is_lost(replica.raft, item)
        if why:
            replica.health = replica.health.after(HealthEvent.LOG_LOST, why)
        self._replica_changed(replica, now_ms)

    def take_down(self) -> None:
        """End the replicas in `found`. Called at the end of each turn, before its messages leave: what these replicas were
        about to send is dropped.
        """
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
        """Record the loss of a stopped replica that cannot be opened again."""
        self.unexamined[shard] = None
        self._record_loss(shard, Term(0), why)

    def _record_loss(self, shard: ShardId, term: Term, why: str) -> None:
        record = self._held.records[shard]
        term = max(record.term, term)
        self._salvages.pop(shard, None)
        self._held.save(msgspec.structs.replace(record, replica=NO_REPLICA, term=term, lost=record.replica, why=why))
        self._liveness.refuse(shard)

    def salvage(self, shard: ShardId) -> Salvage | Unsalvageable | None:
        """What is left of a lost replica or a reserve; None unless one is down and its data are still here."""
        record = self._held.lost.get(shard) or self._held.reserves.get(shard)
        if record is None or record.replica or shard in self._held.erased_at:
            return None
        if shard not in self._salvages:
            self._salvages[shard] = self._read_salvage(shard, record.first)
        return self._salvages[shard]

    def forget_salvage(self, shard: ShardId) -> None:
        """Forget what was read of an earlier replica of this shard."""
        self._salvages.pop(shard, None)

    def found_unreadable(self, shard: ShardId, salvage: Salvage, why: str) -> None:
        """Note that a record of a lost replica is damaged, so that no recovery continues from it."""
        self._salvages[shard] = Unsalvageable(why, salvage.configuration.lineage.line, max(salvage.saved, salvage.last_index))

    def mend(self) -> None:
        """Have each only voter opened again that needs none of its damaged entries. Called at every heartbeat."""
        while self.unexamined:
            shard, _ = self.unexamined.popitem()
            salvage, record = self.salvage(shard), self._held.records[shard]
            if isinstance(salvage, Salvage) and salvage.is_lossless and _is_only_voter(record.lost, salvage.configuration):
                salvage.write(self._turn.batch)
                self._held.save(msgspec.structs.replace(record, replica=record.lost, lost=NO_REPLICA, why=""))
                self._held.open_again(shard)
                self._liveness.accept(shard)

    def needs_recovery(self, shard: ShardId) -> bool:
        """Whether a lost replica was the only voter of its shard, so that no leader will replace it."""
        record = self._held.lost[shard]
        replica, salvage = self._replicas.get(shard), self._salvages.get(shard)
        if replica is not None:  # an interrupted recovery may have revived it
            return _is_only_voter(record.lost, replica.raft.configuration)
        return isinstance(salvage, Salvage) and _is_only_voter(record.lost, salvage.configuration)

    def announce(self, nodes: list[NodeId]) -> None:
        """Report what is lost, and forget each loss whose new replica votes by now. Called at every heartbeat."""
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
        """A leader says that this blank node had a replica, or that a lost replica will not be replaced. Before the split that
        creates the replica here, it cannot have been lost; the leader says it again.
        """
        shard = item.shard.shard
        record = self._held.records.get(shard)
        if shard in self._replicas or self._held.split_will_create(item.shard):
            return
        if item.over:
            is_lost = shard in self._held.lost and self._held.lost[shard].lost == item.replica
            if record is not None and is_lost and not self._reserves.keep(shard, item.term):
                # The removal is committed, so leaders from this term on know it. Earlier ones may still count the lost replica.
                term = max(record.term, item.term)
                self._held.erase(shard)
                self._held.save(msgspec.structs.replace(record, term=term, lost=NO_REPLICA, why=""))
                self._liveness.floor_term(shard, term)
                self._liveness.accept(shard)
        elif self._blank and (record is None or item.replica > record.highest):
            term = record.term if record is not None else item.term
            self._salvages.pop(shard, None)
            self._held.save(
                Held(item.shard, NO_REPLICA, item.replica, Configuration(()), term, lost=item.replica, why=_WHOLE_STORE)
            )
            self._liveness.refuse(shard)

    def may_create(self, shard: ShardId) -> bool:
        """Whether a replica of the shard may be created here. A blank node first has to learn whether it had one."""
        return not self._blank or shard in self._held.records

    # -- at the leader -----------------------------------------------------------------------------------------------

    def on_loss(self, node: NodeId, item: LossItem, now_ms: float) -> None:
        """A node reports its losses: take the next step to replace each replica whose shard is led here. Tell a blank node
        which other replicas it had.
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
        """Whether another node says that it has lost this replica, alone or with its store."""
        report = self._reports.get(node)
        if report is None or now_ms - report.at_ms > REPLACING_MS:
            return False
        return (shard, replica) in report.lost or (report.blank and report.holds.get(shard) != replica)

    def _replace(self, replica: ShardReplica, lost: ReplicaId, node: NodeId, now_ms: float) -> None:
        status = status_of(replica)
        # Replication factors are odd, so an even number of voters lacks one. The system shard has a replica on every node.
        wanted = replica.id == SYSTEM_SHARD or len(status.voters) % 2 == 0
        try:
            step = next_replacement(status, lost, node, wanted=wanted)
            if step.action is Action.CHANGE:
                self._changes.take_step(replica, status, step, now_ms)
            elif step.action is Action.DONE and status.on(node) is None:
                self._tell(node, replica, lost, over=True)
        except (NotLeader, ChangePending, LearnerBehind, Transferring, InvalidRequest):
            pass  # the next heartbeat reports it again; a quiescent leader may learn only now that it leads no more

    def _tell(self, node: NodeId, replica: ShardReplica, lost: ReplicaId, *, over: bool) -> None:
        shard = msgspec.structs.replace(replica.shard, replicas=())
        self._turn.send_now(node, LostItem(shard, lost, replica.raft.term, over))


def _is_only_voter(replica: ReplicaId, configuration: Configuration) -> bool:
    return configuration.voters == (replica,) and not configuration.outgoing
