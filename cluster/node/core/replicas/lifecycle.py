"""Creates and removes this node's replicas. Both changes are persisted before they take effect.

Creation. A leader sends entries to a new replica as to any other. The node replies that it has no such replica. Once the
configuration with that replica is committed, the leader sends an invitation (`InviteItem`), and the node creates an empty
replica. That replica has no configuration, cannot campaign, and receives the log or a snapshot from the leader.

A split also creates replicas: one of the child shard on each node of the parent. Each is stored in the batch that splits the
parent, and is opened in the next turn, after that batch is written.

Removal. Any node that knows a committed configuration without a replica notifies that replica, either immediately or on its
next message. The replica stops, its id is remembered, and clients are redirected. A replica that misses the notification
inquires once a later shard map omits it. Its data becomes a retired copy (`cluster.node.core.replicas.custody`).

Invariant: a replica id is never reused (trap 12). The highest id that this node ever held of each shard is durable, and an
invitation at or below it is rejected. A node has one replica per shard, so an invitation with a higher id proves that the
current replica was removed. A node remembers a shard's latest term even after the replica is gone, so that it never confirms
the leadership of a leader whose successor removed that replica (trap 53).
"""

from __future__ import annotations

import math
from enum import Enum, auto

import msgspec

from cluster.errors import InvalidRequest
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.node.core.context import CoreContext
from cluster.node.core.node_metadata import ReplicaRecord
from cluster.node.core.outbox import Outbox
from cluster.node.core.replicas.custody import RECOVERED, REMOVED, Custody
from cluster.node.core.replicas.lost_logs import LostLogs
from cluster.node.core.replicas.missed_recovery import follows_unknown_recovery
from cluster.node.core.replicas.quorum_recovery import QuorumRecovery
from cluster.node.core.replicas.registry import ReplicaRegistry, is_empty, retired_record
from cluster.node.core.replicas.retired_store import CopyRelocator
from cluster.raft.configuration import highest_of
from cluster.raft.events import Campaign
from cluster.raft.messages import AppendEntries, Configuration, RequestVote, SnapshotOffer
from cluster.shard.faults.salvage import Salvage
from cluster.shard.map.map import Shard, ShardMap
from cluster.shard.messages.ready import AbsentItem, InquiryItem, InviteItem, RaftItem, RemovedItem
from cluster.shard.persistence.split_data import forget_staged
from cluster.shard.recovery.sources import skips_terms
from cluster.shard.removal import removal_of
from cluster.shard.replica import ShardReplica
from cluster.shard.split import Child

STRAYS_MAX = 64
"""The maximum number of buffered messages for replicas that are not running yet.

The oldest is dropped, and its sender retries.
"""

NO_MEMBERS = Configuration(())
"""The configuration of an invited replica. It learns the members from the log or a snapshot."""


class Vacancy(Enum):
    """Whether a split may write to the keys of its child."""

    FREE = auto()
    PENDING = auto()
    """A stopped copy of the child has to be moved first."""
    TAKEN = auto()
    """A stopped copy of the child stays in place, because the shard still counts on it, and a recovery can continue from it."""


class ReplicaLifecycle:
    """The component that creates and removes one node's replicas, and asks other nodes to create theirs."""

    def __init__(
        self,
        context: CoreContext,
        held: ReplicaRegistry,
        lost_logs: LostLogs,
        custody: Custody,
        aside: CopyRelocator,
        recovery: QuorumRecovery,
        outbox: Outbox,
    ) -> None:
        self._node = context.node
        self._replicas = context.replicas
        self._routing = context.routing
        self._metadata = context.metadata
        self._barred = context.barred
        self._liveness = context.liveness
        self._schedule = context.schedule
        self._turn = context.turn
        self._replica_changed = context.replica_changed
        self._work_for = context.work_for

        self._held = held
        self._lost_logs = lost_logs
        self._custody = custody
        self._aside = aside
        self._recovery = recovery
        self._outbox = outbox

        self.absent: dict[ShardId, dict[ReplicaId, NodeId]] = {}
        """The new replicas of shards led here that their nodes have reported as absent. Each is invited once its configuration
        is committed.
        """
        self.deadline_ms = math.inf  # this task has no timers
        self._strays: dict[ShardId, tuple[NodeId, RaftItem]] = {}
        """The last message to each replica that is not running yet, without its entries. The replica handles it as soon as it
        is created, so the sender does not have to wait for its own retry.
        """
        self._map: ShardMap | None = None
        """The shard map with which the replicas were last compared."""
        self.map_changed()

    @property
    def has_copies(self) -> bool:
        """Whether this node has a replica, whether running or stopped, or a retired copy."""
        return bool(self._replicas or self._held.lost or self._held.reserved)

    # -- creation ----------------------------------------------------------------------------------------------------

    def on_stray(self, node: NodeId, item: RaftItem) -> None:
        """Handle a Raft message for a replica that is not running here.

        If the replica is new, reply that it is absent. If it was removed, ignore the message, because it never returns.
        """
        record = self._held.records.get(item.shard)
        opens = record is not None and record.replica == item.receiver  # in the next turn
        if record is not None and item.receiver <= record.highest and not opens:
            return
        if not self._lost_logs.may_create(item.shard):
            return

        if not opens:
            self._turn.send_now(node, AbsentItem(item.shard, item.receiver))

        message = item.message
        if isinstance(message, AppendEntries):
            message = AppendEntries(message.term, message.previous_index, message.previous_term, LogIndex(0), [])
        if isinstance(message, AppendEntries | SnapshotOffer | RequestVote):
            self._strays.pop(item.shard, None)
            if len(self._strays) >= STRAYS_MAX:
                del self._strays[next(iter(self._strays))]
            self._strays[item.shard] = (node, RaftItem(item.shard, item.sender, item.receiver, message))

    def on_absent(self, node: NodeId, item: AbsentItem, now_ms: float) -> None:
        """Invite a new replica that its node has reported as absent."""
        replica = self._replicas.get(item.shard)
        if replica is not None and may_invite(replica) and replica.members.node_of(item.replica) == node:
            self.absent.setdefault(item.shard, {})[item.replica] = node
            self.invite(replica)

    def invite(self, replica: ShardReplica) -> None:
        """Invite the absent replicas of a shard that are in its committed configuration.

        The others wait, so that if their configuration is rolled back, they were never created and their ids were never used.
        """
        absent = self.absent.pop(replica.id, {})
        if not may_invite(replica) or (replica.leads and not self._lost_logs.has_quorum(replica)):
            return
        shard = msgspec.structs.replace(replica.shard, replicas=())
        replica_nodes = replica.raft.committed_configuration.places
        for one, node in absent.items():
            if (one, node) in replica_nodes:
                self._turn.send_now(node, InviteItem(shard, one, replica.raft.term))
            elif replica.members.node_of(one) == node:
                self.absent.setdefault(replica.id, {})[one] = node

    def on_invite(self, node: NodeId, item: InviteItem, now_ms: float) -> None:
        """Create an empty replica.

        If an older replica of the shard is running or its data is in the way, the invitation only retires it or sets it
        aside. The leader then sends another invitation.
        """
        shard = item.shard.shard
        may_create = self._lost_logs.may_create(shard) and not self._held.split_will_create(item.shard)
        record = self._held.records.get(shard)
        if not may_create or (record is not None and item.replica <= record.highest):
            return
        if shard in self._replicas:
            self._remove(self._replicas[shard], item.term)
        else:
            self.create(item, now_ms)

    def make_way(self, shard: ShardId, term: Term) -> bool:
        """Start to set aside the stopped copy under a shard's keys, for a replica of `term`. Returns whether there is one."""
        record = self._held.records.get(shard)
        if record is None or record.replica:
            return False
        if shard in self._held.lost and skips_terms(record.term, term):  # no leader will replace it after a recovery
            self._custody.retire(shard, term, RECOVERED)
        if shard in self._held.reserves:
            self._aside.set_aside(self._held.reserves[shard])
        elif self._lost_logs.has_data(shard):  # its loss stays recorded, so that the leader goes on replacing it
            self._aside.set_aside(retired_record(record, None, term, record.why))
        return self._aside.is_moving(shard)

    def vacate(self, shard: ShardId) -> Vacancy:
        """Start to set aside a stopped copy whose place a split needs."""
        if shard in self._held.lost and self._lost_logs.has_data(shard):
            salvage = self._lost_logs.salvage(shard)
            known = self._routing.map.get(shard)
            if isinstance(salvage, Salvage) and salvage.configuration.voters:
                return Vacancy.TAKEN
            placements = () if known is None or len(known.replicas) == 1 else known.replicas
            is_counted_on = self._held.lost[shard].lost in [each.replica for each in placements]
            if is_counted_on and self._barred.isdisjoint(each.node for each in placements):
                return Vacancy.PENDING  # the split must not recreate a voter that has lost its promises
            self._custody.retire(shard, Term(0), self._held.lost[shard].why)
        return Vacancy.PENDING if self.make_way(shard, Term(0)) else Vacancy.FREE

    def create(self, item: InviteItem, now_ms: float) -> None:
        """Create an empty replica of a shard that has no running one here, without the checks of `on_invite`.

        A recovery calls this directly, because no leader is left to tell a blank node which replicas it had, and because a
        local parent may keep the shard's range until the new replica is loaded.
        """
        shard = item.shard.shard
        record = self._held.records.get(shard)
        if record is not None and item.replica <= record.highest:
            return
        if shard in self._held.reopening or self.make_way(shard, item.term):
            return
        if record is not None and record.lost and shard not in self._held.erased_at:
            self._held.erase(shard)  # it has no entries, or `make_way` would have moved it
        if self._held.erased_at.get(shard) == self._outbox.written:
            return

        self._held.erased_at.pop(shard, None)
        owned = self._held.without_split_off(item.shard, item.term)
        if record is None:
            forget_staged(shard, self._turn.batch)
            record = ReplicaRecord(owned, item.replica, item.replica, NO_MEMBERS, item.term)
        else:
            term = max(item.term, record.term)
            record = ReplicaRecord(
                owned, item.replica, item.replica, NO_MEMBERS, term, record.lost, record.why, reported=record.reported
            )

        replica = self._held.open(record, now_ms)
        self._held.save(record)
        self._liveness.floor_term(shard, record.term)
        self._join(replica, now_ms)

    def _join(self, replica: ShardReplica, now_ms: float) -> None:
        """Add a newly opened replica to this node's running replicas."""
        shard = replica.id
        self._replicas[shard] = replica
        self._check_named(shard)
        node, stray = self._strays.pop(shard, (self._node, None))
        if (
            stray is not None
            and stray.receiver == replica.replica
            and not self._recovery.withholds_vote(replica, stray.message)
        ):
            replica.receive(stray.sender, node, stray.message)
            self._schedule.ready[shard] = None
        self._replica_changed(replica, now_ms)

    def record_split(self, replica: ShardReplica) -> None:
        """Record a shard's narrower range and its child's new replica, in the batch that splits the shard."""
        child = replica.take_split()
        self._held.save(msgspec.structs.replace(self._held.records[replica.id], shard=replica.shard))

        if child is not None:
            record = self._record_of(child, is_recovered=bool(replica.raft.configuration.recovered))
            if record.lost:
                self._liveness.refuse(child.shard.shard)
            else:
                self._liveness.accept(child.shard.shard)
            self._held.save(record)
            self._held.opening[child.shard.shard] = msgspec.structs.replace(child, replica=record.replica, term=record.term)

    def _record_of(self, child: Child, *, is_recovered: bool) -> ReplicaRecord:
        """Return the record of a replica that a split creates.

        A recovered parent can apply a split after the child has already run here. The new replica then lacks the votes and
        entries of its id, so that id counts as lost, and the replica gets one that is not in its configuration. The same
        applies to a voter that could help to elect a leader beside the child's recovery.
        """
        record = ReplicaRecord(child.shard, child.replica, child.replica, child.configuration, child.term)
        known = self._held.records.get(child.shard.shard)
        first = child.configuration
        if child.replica in first.voters and self._recovery.could_outlive_plan(child.shard.shard, first):
            record = _as_lost(child, known, "a split has created it after its recovery began")
        if known is None:
            return record
        assert not known.replica, "a shard begins once"
        never_ran = child.replica == known.lost == known.reported  # a blank node has only heard of it
        if is_recovered and child.replica <= known.highest and not never_ran:
            record = _as_lost(child, known, "a split has created it again")
        return msgspec.structs.replace(record, highest=max(record.replica, known.highest), term=max(child.term, known.term))

    @property
    def busy(self) -> bool:
        """Whether the next turn opens replicas of child shards."""
        return bool(self._held.opening)

    def tick(self, now_ms: float) -> None:
        """Open the child replicas that the last batch created.

        On the parent's leader, the child campaigns immediately. It wins if its other replicas have been created too.
        """
        children = list(self._held.opening.values())
        self._held.opening.clear()
        for child in children:
            replica = self._held.open(self._held.records[child.shard.shard], now_ms)
            self._liveness.floor_term(replica.id, child.term)
            self._join(replica, now_ms)
            if child.leads:
                with self._work_for(replica):
                    replica.handle(Campaign(), now_ms, self._turn)
                self._replica_changed(replica, now_ms)
        for child in children:  # the shard map lists them only later
            shard = child.shard
            self._routing.apply_split(child.split, shard.end, shard.configured, shard.replicas)

    # -- removal -----------------------------------------------------------------------------------------------------

    def on_removed(self, node: NodeId, item: RemovedItem, now_ms: float) -> None:
        """Remove a replica that a committed configuration no longer includes.

        Raises InvalidRequest if the replica knows that it is a member of that configuration or a later one.
        """
        replica = self._replicas.get(item.shard)
        if replica is None or replica.replica != item.replica:
            return
        raft = replica.raft
        known = (item.replica, self._node) in raft.committed_configuration.places
        if known and item.index <= raft.committed_configured_index and not self._outlasts(replica, item.term):
            raise InvalidRequest(
                f"cannot remove replica {item.replica} of shard {item.shard}: the configuration at or after entry "
                f"{item.index} still includes it"
            )
        self._remove(replica, item.term)
        if item.shard not in self._replicas and (leader := item.leader) and leader != self._node:
            self._routing.hint(item.shard, leader)

    def _outlasts(self, replica: ShardReplica, term: Term) -> bool:
        """Whether a replica ignores its removal by a sender in `term`. The sender retries."""
        own = replica.raft.term
        if self._recovery.is_source(replica) and not skips_terms(own, term):
            return True  # the sender is in a timeline that the unfinished recovery ends
        return not self._barred and follows_unknown_recovery(replica.id, term, own, replica.replica, self._metadata.current)

    def _remove(self, replica: ShardReplica, term: Term) -> None:
        """Retire a replica at a peer's word. During a history handover it keeps running, and a later notice stops it."""
        if self._outlasts(replica, term) or self._held.is_in_handover(replica.id):
            return
        if is_empty(replica):
            self._held.remove_empty(replica.id, term)
        else:
            self._custody.retire(replica.id, term, RECOVERED if skips_terms(replica.raft.term, term) else REMOVED)
            self._lost_logs.forget_salvage(replica.id)

    def on_inquiry(self, node: NodeId, item: InquiryItem, now_ms: float) -> None:
        """Notify a peer that its replica was removed, if the local replica knows that."""
        replica = self._replicas.get(item.shard)
        removal = removal_of(replica, item.replica, node) if replica is not None else None
        if removal is not None:
            self._turn.send_now(node, removal)

    def map_changed(self) -> None:
        """Find the local replicas that the shard map does not list. Only the changed shards are examined."""
        before = self._map
        self._map = self._routing.map
        for known in self._map.other_than(before):
            replica = self._replicas.get(known.shard)
            if replica is None:
                continue
            replica.share_shard(known)
            self._check_reported(replica, known)
            self._check_named(known.shard)

    def _check_reported(self, replica: ShardReplica, known: Shard) -> None:
        """Have even an idle leader report its placement if the map is behind: a recovery of the system shard can revert it."""
        if replica.leads and known.precedes(replica.raft.committed_configured_index, replica.replica):
            self._schedule.moved[replica.id] = None

    def _check_named(self, shard: ShardId) -> None:
        known = self._routing.map.get(shard)
        if known is not None and known.replica_on(self._node) != self._replicas[shard].replica:
            self._held.unnamed[shard] = None
        else:
            self._held.unnamed.pop(shard, None)

    def inquire(self, connected: set[NodeId]) -> None:
        """Ask peers whether the replicas that the map does not list were removed. Called in each housekeeping round."""
        for shard in self._held.unnamed:
            known = self._routing.map.get(shard)
            replica = self._replicas[shard]
            if known is None:
                continue
            for placement in known.replicas:
                if placement.node in connected:
                    self._turn.send_now(placement.node, InquiryItem(shard, replica.replica))


def _as_lost(child: Child, known: ReplicaRecord | None, why: str) -> ReplicaRecord:
    """Return the record of a child replica whose id counts as lost. `known` is this node's earlier record of the shard."""
    # If the child was recovered too, its new timeline will assign the ids after `known.highest`.
    used = 0 if known is None or skips_terms(child.term, known.term) else known.highest
    unused = ReplicaId(max(used, highest_of(child.configuration)) + 1)
    return ReplicaRecord(child.shard, unused, unused, child.configuration, child.term, lost=child.replica, why=why)


def may_invite(replica: ShardReplica) -> bool:
    """Whether a replica may invite others: if it is the leader, or if it knows no leader.

    The second case is for child shards. A node that skipped the split entry by receiving a snapshot has no replica of the
    child, and its vote may be needed. An invited replica has never voted or acknowledged anything, so it is equivalent to a
    voter that has not been reached yet.
    """
    return replica.leads or replica.raft.leader is None
