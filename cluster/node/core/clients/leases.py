"""The leases of this node's links and permits, which bound the time from a revocation's acknowledgment to its effect.

A subscription is *current as of* a time if its task has every change that was acknowledged before then. Its lease lapses
`lease_period_ms` later, and the task is told before it serves another operation (`subscribers.LeaseNotice`).

Only evidence moves that time. With each heartbeat round, this node asks the leaders of its sources for renewals, which run no
author code and wake no shard. A renewal counts from when it was requested, less the time since a quorum confirmed the leader,
and less the age of any change that the leader has yet to send. So the bound depends on no failure detector, and holds however
slow the source, the network or this node is. All subscriptions to one shard share a renewal.

Invariant: a subscription whose lease has not lapsed is current as of at most one lease period before the latest `tick`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final

from cluster.ids import NodeId, ReplicaId, ShardId
from cluster.node.core.clients.watches import Watch
from cluster.node.core.config import CoreConfig
from cluster.node.core.context import CoreContext
from cluster.node.core.peers.liveness import NEVER
from cluster.raft.quorum import agreed_value
from cluster.shard.messages.leases import LEASES_PROTOCOL_VERSION, LeaseReply, LeaseRequest, Renewal
from cluster.shard.model.entries import SUBSCRIBER
from cluster.shard.reads.subscribers import LeaseNotice, caller_of, lease_notice
from cluster.shard.replica import ShardReplica

LEASE_MS: Final = 900.0
"""The usual lease period. The rest of the promised second is for the turns in which tasks act on thousands of lapses."""
HEARTBEATS_MIN: Final = 4
"""The shortest period in heartbeat intervals, in addition to two round trips.

Without any fault, a renewal is as old as three intervals and two round trips by the time that the next one arrives.
"""
ROUND_TRIPS_PER_ELECTION: Final = 6
"""The number of round trips that the operator must fit into the election timeout (docs/regions.md)."""

Key = tuple[int, int]
"""A stream number and a watch ID."""


def lease_period_ms(config: CoreConfig) -> float:
    """Return the lease period. It depends on no measurement, because a slow peer or a congested network could extend it."""
    round_trip_ms = config.election_timeout_ms / ROUND_TRIPS_PER_ELECTION
    return max(LEASE_MS, HEARTBEATS_MIN * config.heartbeat_ms + 2 * round_trip_ms)


@dataclass(slots=True, eq=False)
class _Holder:
    """One subscription.

    is_link: whether its updates take effect only once they are stored, which its task reports by returning their credit.
    lease: that of the node that serves it, if any.
    lagging_ms: when the oldest change happened that the source has yet to send, if its last renewal has said so.
    unsettled_ms: as of when it was current when it lost its source or received an update, until it has caught up.
    """

    key: Key
    is_link: bool
    unsettled_ms: float
    lease: _Lease | None = None
    lagging_ms: float = math.inf
    has_lapsed: bool = False

    @property
    def current_ms(self) -> float:
        """The time as of which it is current."""
        own_ms = min(self.lagging_ms, self.unsettled_ms)
        return own_ms if self.lease is None else min(own_ms, self.lease.current_ms)


@dataclass(slots=True, eq=False)
class _Lease:
    """What one node has vouched for as the leader of a shard.

    served_ms: the time before which it has sent all changes that it has acknowledged, except to the `lagging` holders.
    current_ms: the same, for the changes that any leader has acknowledged.
    """

    node: NodeId
    shard: ShardId
    served_ms: float
    current_ms: float
    has_lapsed: bool = False
    holders: dict[_Holder, None] = field(default_factory=dict)
    lagging: list[_Holder] = field(default_factory=list)


class Leases:
    """A background task that renews the leases of this node's subscriptions, and grants renewals to other nodes.

    tell: queues a notice for a stream, behind its deltas.
    deliver: passes the queued events of a stream to its task now.
    """

    busy = False

    def __init__(
        self,
        context: CoreContext,
        config: CoreConfig,
        tell: Callable[[int, LeaseNotice], None],
        deliver: Callable[[int], None],
    ) -> None:
        self._context = context
        self._heartbeat_ms = config.heartbeat_ms
        self._period_ms = lease_period_ms(config)
        self._tell = tell
        self._deliver = deliver

        self._holders: dict[Key, _Holder] = {}
        self._leases: dict[tuple[NodeId, ShardId], _Lease] = {}
        self._behind: dict[_Holder, None] = {}
        """The holders that have lapsed, or may be less current than their lease."""
        self._lapsed_streams: dict[int, None] = {}
        """The streams that may have a notice of a lapse in their queue."""
        self._renew_ms = -math.inf
        self.deadline_ms = math.inf
        """No lease lapses before this time."""

    # -- reports from the streams --------------------------------------------------------------------------------------

    def note_request(self, number: int, watch: Watch, node: NodeId, now_ms: float) -> None:
        """Record that a subscription is being opened or reopened. That is a linearizable read, so it starts a lease."""
        key = (number, watch.operation.id)
        holder = self._holders.get(key)
        if holder is None:
            holder = self._holders[key] = _Holder(key, caller_of(watch.operation) == SUBSCRIBER, now_ms)
        self._leave(holder)

        lease = self._leases.get((node, watch.shard))
        if lease is None:
            lease = self._leases[node, watch.shard] = _Lease(node, watch.shard, now_ms, now_ms)
        lease.holders[holder] = None
        holder.lease = lease
        self._review(holder, now_ms)

    def note_interruption(self, number: int, watch: Watch) -> None:
        """Record that a subscription has lost its source. What remains of its lease hides a quick failover."""
        holder = self._holders[number, watch.operation.id]
        self._leave(holder)
        self._review(holder, self._context.now_ms)

    def note_update(self, number: int, watch: Watch) -> None:
        """Record that a watch has received its source's latest value."""
        holder = self._holders.get((number, watch.operation.id))
        if holder is None or holder.lease is None:
            return
        if holder.is_link:
            holder.unsettled_ms = min(holder.unsettled_ms, holder.lagging_ms, holder.lease.served_ms)
        holder.lagging_ms = math.inf
        self._review(holder, self._context.now_ms)

    def note_progress(self, number: int, watch: Watch) -> None:
        """Record that a watch has opened, or was granted credit."""
        holder = self._holders.get((number, watch.operation.id))
        if holder is None or holder.lease is None or watch.opening:
            return
        if watch.credit_bytes > 0 or not holder.is_link:
            holder.unsettled_ms = math.inf
            self._review(holder, self._context.now_ms)

    def drop(self, number: int, watch: int) -> None:
        """Forget a watch, if it is a subscription."""
        holder = self._holders.pop((number, watch), None)
        if holder is not None:
            self._leave(holder)
            self._behind.pop(holder, None)

    def _leave(self, holder: _Holder) -> None:
        lease = holder.lease
        if lease is None:
            return
        holder.unsettled_ms = holder.current_ms
        holder.lagging_ms = math.inf
        holder.lease = None
        del lease.holders[holder]
        if not lease.holders:
            del self._leases[lease.node, lease.shard]

    # -- renewals ------------------------------------------------------------------------------------------------------

    def renew(self, now_ms: float) -> None:
        """Request renewals. This is called with each heartbeat round, of which reads may cause thousands per second."""
        if not self._holders or now_ms < self._renew_ms:
            return
        context = self._context
        self._renew_ms = now_ms + self._heartbeat_ms / 2

        shards: dict[NodeId, list[ShardId]] = {}
        for node, shard in self._leases:
            if node in context.connected and self._can_ask:
                shards.setdefault(node, []).append(shard)
        for node, asked in shards.items():
            context.turn.send_now(node, LeaseRequest(context.liveness.generation, now_ms, asked))
        self._review_all(now_ms)

    @property
    def _can_ask(self) -> bool:
        return self._context.metadata.current.protocol >= LEASES_PROTOCOL_VERSION

    def on_request(self, node: NodeId, item: LeaseRequest, now_ms: float) -> None:
        """Respond to a peer or router."""
        renewals = [renewal for shard in item.shards if (renewal := self._vouch(node, shard, now_ms)) is not None]
        self._context.turn.send_now(node, LeaseReply(item.generation, item.sent_ms, renewals))

    def _vouch(self, node: NodeId, shard: ShardId, now_ms: float) -> Renewal | None:
        """Return the renewal of a node's subscriptions to a shard, or None if this node may not be its leader."""
        replica = self._context.replicas.get(shard)
        if replica is None or not replica.serves:
            return None
        confirmed_ms = self._confirmed_ms(replica, now_ms)
        if confirmed_ms == NEVER:
            return None

        quorum_age = math.ceil(now_ms - confirmed_ms)
        if replica.fanout.subscribers is None:
            return Renewal(shard, quorum_age, 0, [])
        return Renewal(shard, quorum_age, *replica.fanout.subscribers.backlog(node))

    def _confirmed_ms(self, replica: ShardReplica, now_ms: float) -> float:
        """Return when the latest heartbeat round was sent in which a quorum has acknowledged a leader, or NEVER."""

        def acked_ms(voter: ReplicaId) -> float:
            if voter == replica.replica:
                return now_ms
            node = replica.members.node_of(voter)
            return NEVER if node is None else self._context.liveness.acked_sent_ms(node, replica.id, replica.raft.term)

        return agreed_value(replica.raft.configuration, acked_ms)

    def on_reply(self, node: NodeId, item: LeaseReply, now_ms: float) -> None:
        """Extend the leases that a peer has renewed."""
        if item.generation != self._context.liveness.generation or not item.sent_ms <= now_ms:
            return
        self.tick(now_ms)  # the tasks have yet to receive the deltas that came before the reply
        for renewal in item.renewals:
            if (lease := self._leases.get((node, renewal.shard))) is not None:
                self._extend(lease, renewal, item.sent_ms, now_ms)

    def _extend(self, lease: _Lease, renewal: Renewal, sent_ms: float, now_ms: float) -> None:
        lease.served_ms = max(lease.served_ms, sent_ms - max(renewal.backlog_age, 0))
        lease.current_ms = max(lease.current_ms, sent_ms - max(renewal.backlog_age, renewal.quorum_age, 0))

        lagged = [holder for holder in lease.lagging if holder.lease is lease]
        for holder in lagged:
            holder.lagging_ms = math.inf
        lease.lagging = []
        for number, watch, age in renewal.lagging:
            lagging = self._holders.get((number, watch))
            if lagging is not None and lagging.lease is lease:
                lagging.lagging_ms = sent_ms - age
                lease.lagging.append(lagging)

        for holder in (*lagged, *lease.lagging, *self._affected_holders(lease, now_ms)):
            self._review(holder, now_ms)

    # -- lapses --------------------------------------------------------------------------------------------------------

    def tick(self, now_ms: float) -> None:
        """End the leases that have run out."""
        if now_ms >= self.deadline_ms:
            self._review_all(now_ms)

    def _review_all(self, now_ms: float) -> None:
        """Renew the leases that need no message, and tell the tasks of all lapses before they step again."""
        self.deadline_ms = math.inf
        self._context.schedule.tasks_due = True
        holders: list[_Holder] = []
        for lease in self._leases.values():
            renewal = None
            if lease.node == self._context.node:
                renewal = self._vouch(lease.node, lease.shard, now_ms)
            elif not self._can_ask:  # the source may run the previous release, so only an interruption ends its lease
                renewal = Renewal(lease.shard, 0, 0, [])
            if renewal is not None:
                self._extend(lease, renewal, now_ms, now_ms)
            holders += self._affected_holders(lease, now_ms)

        for holder in (*holders, *self._behind):
            self._review(holder, now_ms)
        for number in list(self._lapsed_streams):
            self._deliver(number)
        self._lapsed_streams.clear()

    def _affected_holders(self, lease: _Lease, now_ms: float) -> Iterable[_Holder]:
        """Return the holders of a lease if it has just lapsed or been restored, and otherwise none."""
        had_lapsed = lease.has_lapsed
        lease.has_lapsed = self._has_run_out(lease.current_ms, now_ms)
        return () if lease.has_lapsed == had_lapsed else lease.holders

    def _review(self, holder: _Holder, now_ms: float) -> None:
        """Queue a notice if a subscription's lease has just lapsed or been restored."""
        has_lapsed = self._has_run_out(holder.current_ms, now_ms)
        if has_lapsed or min(holder.lagging_ms, holder.unsettled_ms) < math.inf:
            self._behind[holder] = None
        else:
            self._behind.pop(holder, None)

        if has_lapsed != holder.has_lapsed:
            holder.has_lapsed = has_lapsed
            number, watch = holder.key
            self._tell(number, lease_notice(watch, has_lapsed=has_lapsed))
            if has_lapsed:
                self._lapsed_streams[number] = None

    def _has_run_out(self, current_ms: float, now_ms: float) -> bool:
        """Return whether the lease period that began at `current_ms` is over. Otherwise arm the timer for its end."""
        ends_ms = current_ms + self._period_ms
        if now_ms < ends_ms < self.deadline_ms:
            self.deadline_ms = ends_ms
            self._context.schedule.tasks_due = True
        return ends_ms <= now_ms
