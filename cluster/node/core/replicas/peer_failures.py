"""Reacts to peer failures: lost messages, an ended process, or missed heartbeats.

Awake Raft groups react immediately, or within a few turns if there are thousands. Quiescent groups are woken later, a few at a
time (`cluster.node.core.replicas.unquiesce`).
"""

from __future__ import annotations

import math
from collections import OrderedDict

from cluster.ids import NodeId, ShardId
from cluster.node.core.clients.routes import first_stream
from cluster.node.core.clients.streams import Streams
from cluster.node.core.context import CoreContext
from cluster.node.core.snapshot.transfers import Transfers
from cluster.raft.events import Event, LeaderLost, LivenessChanged

NOTIFIED_PER_TURN = 512
"""The number of groups to notify in one turn, which takes a few milliseconds."""

PeerEvent = tuple[NodeId, Event | None]
"""A node and an event for the groups that it leads. None means that messages were lost, which concerns all groups."""


class PeerFailures:
    """A background task that notifies this node's Raft groups and streams when a peer fails.

    silence_ms: the time without a heartbeat or an acknowledgement after which a peer counts as down.
    """

    def __init__(self, context: CoreContext, streams: Streams, transfers: Transfers, silence_ms: float) -> None:
        self._replicas = context.replicas
        self._liveness = context.liveness
        self._schedule = context.schedule
        self._turn = context.turn
        self._replica_changed = context.replica_changed
        self._work_for = context.work_for
        self._streams = streams
        self._transfers = transfers
        self._silence_ms = silence_ms
        self._telling: OrderedDict[PeerEvent, OrderedDict[ShardId, None]] = OrderedDict()
        """The pending notifications, each with the groups that have not received it yet."""

    @property
    def busy(self) -> bool:
        """Whether more groups remain to be notified."""
        return bool(self._telling)

    @property
    def deadline_ms(self) -> float:
        """When the next peer would count as silent."""
        return self._liveness.silence_due_ms

    def messages_lost(self, node: NodeId, now_ms: float) -> None:
        """Handle message loss on a peer's connection for Raft and operations. Quiescent groups had nothing in flight."""
        self._streams.node_lost(node, now_ms)
        self._close_watches(node)
        self._tell((node, None), now_ms)

    def process_gone(self, node: NodeId, now_ms: float, successor: int = 0) -> None:
        """Handle the end of a peer's process.

        successor: the boot generation of the process that replaced it, or 0 if there is none. The new process's streams are
        kept, because its clients' operations may arrive before its first heartbeat.
        """
        self._streams.node_lost(node, now_ms)
        self._close_watches(node, first_stream(successor) if successor else math.inf)
        self._tell((node, LeaderLost()), now_ms)

    def tick(self, now_ms: float) -> None:
        """Detect peers that have stopped sending or acknowledging heartbeats, and continue pending notifications.

        This runs exactly when the timeout expires, not at the next heartbeat. Nodes that received the same last heartbeat then
        detect the failure together, and their replicas campaign in rank order.
        """
        if self._telling:
            self._tell_next(now_ms)
        if now_ms < self._liveness.silence_due_ms:
            return
        for node in self._liveness.find_deaf(now_ms, self._silence_ms):
            self._streams.node_lost(node, now_ms)
        for node in self._liveness.find_silent(now_ms, self._silence_ms):
            self._streams.node_lost(node, now_ms)
            self._schedule.node_silent(self._replicas, node, self._turn)
            # Active groups replace a silent leader in rank order, without waiting for the first randomized timeout.
            self._tell((node, LivenessChanged()), now_ms)

    def _tell(self, news: PeerEvent, now_ms: float) -> None:
        """Notify all groups that are awake now: the first ones immediately, and the rest in the next turns.

        Messages can be lost in every turn, so a group that is already queued for the same event keeps its place and is notified
        once.
        """
        waiting = self._telling.pop(news, OrderedDict())
        waiting.update(dict.fromkeys([shard for shard, replica in self._replicas.items() if not replica.raft.quiesced]))
        self._telling[news] = waiting
        self._tell_next(now_ms)

    def _tell_next(self, now_ms: float) -> None:
        for _ in range(NOTIFIED_PER_TURN):
            while self._telling and not next(iter(self._telling.values())):
                self._telling.popitem(last=False)
            if not self._telling:
                return
            (node, event), waiting = next(iter(self._telling.items()))
            shard, _ = waiting.popitem(last=False)
            replica = self._replicas.get(shard)
            if replica is None or replica.raft.quiesced:
                continue
            with self._work_for(replica):
                if event is None:
                    replica.peer_unreachable(node, now_ms, self._turn)
                elif replica.leader_node == node:
                    replica.handle(event, now_ms, self._turn)
            self._replica_changed(replica, now_ms)

    def _close_watches(self, node: NodeId, before: float = math.inf) -> None:
        """End the peer gateway's watches on streams numbered below `before`, and all snapshot transfers from the peer."""
        self._schedule.close_node(self._replicas, node, before)
        self._transfers.sender_lost(node, self._replicas)
