"""Creates and removes the replicas of this node. Both are persisted before they take effect.

Creation. A shard's leader sends a new replica entries like any other. The node answers that it has no such replica; the leader
invites it once the configuration with that replica is committed; then the node creates an empty replica. That replica knows no
configuration, cannot campaign, and takes log or snapshot from the leader.

A split creates the new shard's replicas too, one on each node of the old shard: each is stored with the batch that splits the
old shard, and opened in the next turn, when that batch is written.

Removal. Every node that knows a committed configuration without a replica tells that replica so, at once or when it next hears
from it. The replica's data are erased, its id is remembered, and clients are redirected. A replica that misses the message
asks, once a later shard map does not name it. If a recovery has removed it, its data stay for a while
(`cluster.core.replicas.reserves`).

Invariant: a replica id is never used again (trap 12). Per shard the highest id that this node ever held is durable, and an
invitation at or below it is refused. A node has one replica per shard: an invitation with a higher id proves that the present
replica was removed. A node remembers the newest term of a shard longer than its replica, so that it never vouches for a leader
whose successor removed that replica (trap 53).
"""

from __future__ import annotations

import math

import msgspec

from cluster.core.context import CoreContext
from cluster.core.node_metadata import Held
from cluster.core.outbox import Outbox
from cluster.core.replicas.aside import ReservesAside
from cluster.core.replicas.held import HeldReplicas
from cluster.core.replicas.lost_logs import LostLogs
from cluster.core.replicas.reserves import Reserves
from cluster.core.replicas.survivors import Survivors
from cluster.core.replicas.unsurveyed import follows_unknown_recovery
from cluster.errors import InvalidRequest
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.raft.events import Campaign
from cluster.raft.messages import AppendEntries, Configuration, RequestVote, SnapshotOffer
from cluster.shard.messages.ready import AbsentItem, InquiryItem, InviteItem, RaftItem, RemovedItem
from cluster.shard.persistence.split_data import forget_staged
from cluster.shard.removal import removal_of
from cluster.shard.replica import ShardReplica
from cluster.shardmap.map import ShardMap

STRAYS_MAX = 64
"""Messages kept for replicas that do not run here yet. The oldest is dropped; its sender repeats it."""

NO_MEMBERS = Configuration(())
"""The configuration of an invited replica. It learns the members from the log or a snapshot."""


class ReplicaLifecycle:
    """Creates and removes the replicas of one node, and invites new replicas on other nodes."""

    def __init__(
        self,
        context: CoreContext,
        held: HeldReplicas,
        lost_logs: LostLogs,
        reserves: Reserves,
        aside: ReservesAside,
        survivors: Survivors,
        outbox: Outbox,
    ) -> None:
        self._node = context.node
        self._replicas = context.replicas
        self._router = context.router
        self._metadata = context.metadata
        self._barred = context.barred
        self._liveness = context.liveness
        self._schedule = context.schedule
        self._turn = context.turn
        self._replica_changed = context.replica_changed
        self._work_for = context.work_for
        self._held = held
        self._lost_logs = lost_logs
        self._reserves = reserves
        self._aside = aside
        self._survivors = survivors
        self._outbox = outbox
        self.absent: dict[ShardId, dict[ReplicaId, NodeId]] = {}
        """New replicas, of shards that are led here, whose nodes have answered that they do not run yet. They are invited once
        their configuration is committed.
        """
        self.deadline_ms = math.inf  # nothing here waits for a time
        self._strays: dict[ShardId, tuple[NodeId, RaftItem]] = {}
        """The last message to each replica that does not run here yet, without its entries. The replica handles it as soon as
        it is created, so the sender need not wait until it asks again.
        """
        self._map: ShardMap | None = None
        """The map that the replicas were last compared with."""
        self.map_changed()

    # -- creation ----------------------------------------------------------------------------------------------------

    def on_stray(self, node: NodeId, item: RaftItem) -> None:
        """Handle a Raft message to a replica that does not run here. If the replica is new, answer that it is absent. If it was
        removed, say nothing: it never returns.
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
        """Invite a new replica whose node says that it does not run there."""
        replica = self._replicas.get(item.shard)
        if replica is not None and may_invite(replica) and replica.members.node_of(item.replica) == node:
            self.absent.setdefault(item.shard, {})[item.replica] = node
            self.invite(replica)

    def invite(self, replica: ShardReplica) -> None:
        """Invite the absent replicas of a shard that its committed configuration names. The others wait: if their configuration
        is rolled back, they were never created and their ids were never used.
        """
        absent = self.absent.pop(replica.id, {})
        if not may_invite(replica):
            return
        shard = msgspec.structs.replace(replica.shard, replicas=())
        places = replica.raft.committed_configuration.places
        for one, node in absent.items():
            if (one, node) in places:
                self._turn.send_now(node, InviteItem(shard, one, replica.raft.term))
            elif replica.members.node_of(one) == node:
                self.absent.setdefault(replica.id, {})[one] = node

    def on_invite(self, node: NodeId, item: InviteItem, now_ms: float) -> None:
        """Create an empty replica. If an older replica of the shard runs here, or its data are not erased yet, this invitation
        only removes it, or moves it aside. The leader invites again.
        """
        shard = item.shard.shard
        may_create = self._lost_logs.may_create(shard) and not self._held.split_will_create(item.shard)
        if may_create and not self._awaits_record(shard, item.term) and not self._moves_reserve(item):
            self.create(item, now_ms)

    def _moves_reserve(self, item: InviteItem) -> bool:
        """Begin to set aside the reserve that is in the way of an invited replica. Returns whether there is one."""
        shard = item.shard.shard
        record = self._held.records.get(shard)
        if record is None or record.replica or item.replica <= record.highest:
            return False
        if shard in self._held.lost:  # the invitation may be the first sign of the recovery
            self._reserves.keep(shard, item.term)
        # After two recoveries, the earlier reserve may be the better one.
        if shard not in self._held.reserves or self._survivors.prefers_aside(shard):
            return False
        self._aside.set_aside(shard)
        return True

    def create(self, item: InviteItem, now_ms: float) -> None:
        """The same on the order of a recovery. No leader is left that could tell a blank node what it had, and a parent
        here may keep the shard's range until the new replica is loaded.
        """
        shard = item.shard.shard
        record = self._held.records.get(shard)
        if record is not None and item.replica <= record.highest:
            return
        if shard in self._held.reopening or self._aside.is_returning(shard):
            return
        if shard in self._held.reserves:
            self._held.erase_reserve(shard)
            return
        if record is not None and record.lost and shard not in self._replicas and shard not in self._held.erased_at:
            self._held.erase(shard)
        if shard in self._replicas:
            self._remove(shard, item.term, NodeId(""))
            return
        if self._held.erased_at.get(shard) == self._outbox.written:
            return
        self._held.erased_at.pop(shard, None)
        owned = self._held.without_split_off(item.shard)
        if record is None:
            forget_staged(shard, self._turn.batch)
            record = Held(owned, item.replica, item.replica, NO_MEMBERS, item.term)
        else:
            term = max(item.term, record.term)
            record = Held(owned, item.replica, item.replica, NO_MEMBERS, term, record.lost, record.why)
        replica = self._held.open(record, now_ms)
        self._held.save(record)
        self._liveness.floor_term(shard, record.term)
        self._join(replica, now_ms)

    def _join(self, replica: ShardReplica, now_ms: float) -> None:
        """Let a replica that was just opened take part in the turns of this node."""
        shard = replica.id
        self._replicas[shard] = replica
        self._check_named(shard)
        node, stray = self._strays.pop(shard, (self._node, None))
        if stray is not None and stray.receiver == replica.replica:
            replica.receive(stray.sender, node, stray.message)
            self._schedule.ready[shard] = None
        self._replica_changed(replica, now_ms)

    def reshaped(self, replica: ShardReplica) -> None:
        """Record that a split made this shard smaller, and the replica of the new shard, all in the batch that splits it."""
        replica.interval_changed = False
        self._held.save(msgspec.structs.replace(self._held.records[replica.id], shard=replica.shard))
        child = replica.child
        replica.child = None
        if child is not None:
            known = self._held.records.get(child.shard.shard)
            assert known is None or not known.replica, "a shard begins once"
            # A blank node may have been told that it lost this replica. It never ran, so it has promised nothing.
            self._liveness.accept(child.shard.shard)
            self._held.save(Held(child.shard, child.replica, child.replica, child.configuration, child.term))
            self._held.opening[child.shard.shard] = child

    @property
    def busy(self) -> bool:
        """Whether the next turn opens replicas of new shards."""
        return bool(self._held.opening)

    def tick(self, now_ms: float) -> None:
        """Open the replicas of new shards that the last batch created. Where the old shard is led, the new replica campaigns at
        once; it wins if the other replicas have been created too.
        """
        children = list(self._held.opening.values())
        self._held.opening.clear()
        for child in children:
            replica = self._held.open(self._held.records[child.shard.shard], now_ms)
            replica.cache.copied_through = child.copied_through
            self._liveness.floor_term(replica.id, child.term)
            self._join(replica, now_ms)
            if child.leads:
                with self._work_for(replica):
                    replica.handle(Campaign(), now_ms, self._turn)
                self._replica_changed(replica, now_ms)
        for child in children:  # the shard map shows them later
            shard = child.shard
            self._router.apply_split(child.split, shard.end, shard.configured, shard.replicas)

    # -- removal -----------------------------------------------------------------------------------------------------

    def on_removed(self, node: NodeId, item: RemovedItem, now_ms: float) -> None:
        """Remove a replica that a committed configuration no longer names. Raises InvalidRequest if this replica knows that it
        is a member of that configuration, or of a later one.
        """
        replica = self._replicas.get(item.shard)
        if replica is None or replica.replica != item.replica or self._awaits_record(item.shard, item.term):
            return
        raft = replica.raft
        known = (item.replica, self._node) in raft.committed_configuration.places
        if known and item.index <= raft.committed_configured_index:
            raise InvalidRequest(f"replica {item.replica} of shard {item.shard} is a member since after entry {item.index}")
        self._remove(item.shard, item.term, item.leader)

    def _awaits_record(self, shard: ShardId, term: Term) -> bool:
        """Whether a message of this term may not remove the replica here yet. The sender repeats it."""
        replica = self._replicas.get(shard)
        if replica is None or self._barred:
            return False
        return follows_unknown_recovery(shard, term, replica.raft.term, replica.replica, self._metadata.current)

    def _remove(self, shard: ShardId, term: Term, leader: NodeId) -> None:
        if self._reserves.keep(shard, term):
            self._lost_logs.forget_salvage(shard)
        else:
            self._held.remove(shard, term)
        if leader and leader != self._node:
            self._router.hint(shard, leader)

    def on_inquiry(self, node: NodeId, item: InquiryItem, now_ms: float) -> None:
        """Tell a peer that its replica was removed, if the replica here knows that."""
        replica = self._replicas.get(item.shard)
        removal = removal_of(replica, item.replica, node) if replica is not None else None
        if removal is not None:
            self._turn.send_now(node, removal)

    def map_changed(self) -> None:
        """Find the replicas of this node that the shard map does not name. Only entries that changed are looked at."""
        before, self._map = self._map, self._router.map
        for known in self._map.other_than(before):
            replica = self._replicas.get(known.shard)
            if replica is None:
                continue
            if known == replica.shard:
                replica.shard = known  # saves memory: there are thousands of shards, and equal objects are shared
            self._check_named(known.shard)

    def _check_named(self, shard: ShardId) -> None:
        known = self._router.map.get(shard)
        if known is not None and known.replica_on(self._node) != self._replicas[shard].replica:
            self._held.unnamed[shard] = None
        else:
            self._held.unnamed.pop(shard, None)

    def inquire(self, connected: set[NodeId]) -> None:
        """Ask whether the replicas that the map does not name were removed. Called at every housekeeping."""
        for shard in self._held.unnamed:
            known = self._router.map.get(shard)
            replica = self._replicas[shard]
            for place in known.replicas if known is not None else ():
                if place.node in connected:
                    self._turn.send_now(place.node, InquiryItem(shard, replica.replica))


def may_invite(replica: ShardReplica) -> bool:
    """Whether a replica may invite others: if it leads, or if it knows no leader.

    The second case is for new shards. A node that got past the entry which creates the shard by a snapshot has no replica of
    it, and its vote may be the one that is needed. An invited replica has never voted or acknowledged anything, so it is like a
    voter that was not reached yet.
    """
    return replica.leads or replica.raft.leader is None
