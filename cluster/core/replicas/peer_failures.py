"""What happens on this node when a peer's messages are lost, its process ends, or it falls silent.

Groups that are awake react at once, or within a few turns if there are thousands. Quiescent groups are woken later, some at a
time (`cluster.core.replicas.unquiesce`).
"""

from __future__ import annotations

import math
from collections import OrderedDict

from cluster.core.clients.routes import first_stream
from cluster.core.clients.streams import Streams
from cluster.core.context import CoreContext
from cluster.core.snapshot.transfers import Transfers
from cluster.ids import NodeId, ShardId
from cluster.raft.events import Event, LeaderLost, LivenessChanged

TOLD_PER_TURN = 512
"""Groups that are told in one turn. This takes a few milliseconds."""

News = tuple[NodeId, Event | None]
"""A node, and an event for the groups that it leads. None if messages to or from it were lost, which is for all groups."""


class PeerFailures:
    """silence_ms: a peer counts as away after this long without a heartbeat or an acknowledgement."""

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
        self._telling: OrderedDict[News, OrderedDict[ShardId, None]] = OrderedDict()
        """What groups are still to be told, and which ones."""

    @property
    def busy(self) -> bool:
        """Whether the next turn tells more groups."""
        return bool(self._telling)

    @property
    def deadline_ms(self) -> float:
        """When a peer counts as silent."""
        return self._liveness.silence_due_ms

    def messages_lost(self, node: NodeId, now_ms: float) -> None:
        """Messages to or from a peer were lost on the lane of Raft and operations. A quiescent group had none in flight."""
        self._streams.node_lost(node, now_ms)
        self._close_watches(node)
        self._tell((node, None), now_ms)

    def process_gone(self, node: NodeId, now_ms: float, successor: int = 0) -> None:
        """A peer's process ended. successor: the boot generation of the process that replaced it, 0 for none. Its first
        heartbeat may arrive after its clients' operations: streams of the new process are kept.
        """
        self._streams.node_lost(node, now_ms)
        self._close_watches(node, first_stream(successor) if successor else math.inf)
        self._tell((node, LeaderLost()), now_ms)

    def tick(self, now_ms: float) -> None:
        """Notice peers that fell silent or deaf, and go on with what groups are to be told.

        This happens when the silence is due, not at the next heartbeat: nodes that heard the same last heartbeat then notice
        together, and their replicas campaign in the order of their ranks.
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
            # Groups in use replace a silent leader in the order of their ranks and do not wait for the first random timeout.
            self._tell((node, LivenessChanged()), now_ms)

    def _tell(self, news: News, now_ms: float) -> None:
        """Tell all groups something that are awake now: the first ones at once, the others in the next turns.

        Messages can be lost in every turn. So a group that waits for the same news already is told once, and before the others.
        """
        waiting = self._telling.pop(news, OrderedDict())
        waiting.update(dict.fromkeys([shard for shard, replica in self._replicas.items() if not replica.raft.asleep]))
        self._telling[news] = waiting
        self._tell_next(now_ms)

    def _tell_next(self, now_ms: float) -> None:
        for _ in range(TOLD_PER_TURN):
            while self._telling and not next(iter(self._telling.values())):
                self._telling.popitem(last=False)
            if not self._telling:
                return
            (node, event), waiting = next(iter(self._telling.items()))
            shard, _ = waiting.popitem(last=False)
            replica = self._replicas.get(shard)
            if replica is None or replica.raft.asleep:
                continue
            with self._work_for(replica):
                if event is None:
                    replica.peer_unreachable(node, now_ms, self._turn)
                elif replica.leader_node == node:
                    replica.handle(event, now_ms, self._turn)
            self._replica_changed(replica, now_ms)

    def _close_watches(self, node: NodeId, before: float = math.inf) -> None:
        """End the watches that the peer's gateway had here in streams numbered below `before`, and the snapshot transfers from
        the peer.
        """
        self._schedule.close_node(self._replicas, node, before)
        self._transfers.sender_lost(node, self._replicas)
