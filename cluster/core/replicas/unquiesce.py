"""Wakes quiescent groups when liveness has news that concerns them: a few each turn, and those in use first.

A quiescent group has no timer (`cluster.raft.quiescence`): it relies on what its node's liveness said when it fell asleep.
`NodeLiveness` reports whatever may end that, about a node or about single groups, and every group that it concerns is queued
here. When a node dies or comes back that can be thousands of groups, and each may elect a leader. So each turn looks at some of
them and wakes a few, and groups in use, which are awake, are served in between. A group that a client uses goes to the front.

Invariant: from the moment of the news until it wakes, every group that the news concerns is in a queue, or will be looked at.
Whether a woken group has anything to do is for its Raft core to find out.
"""

from __future__ import annotations

import math
from collections import OrderedDict, deque

from cluster.core.context import CoreContext
from cluster.ids import NodeId, ShardId
from cluster.raft.events import LivenessChanged
from cluster.shard.replica import ShardReplica

WAKES_PER_TURN = 32
"""An election costs each of three nodes about a millisecond, so a turn with this many stays far below a heartbeat interval."""

LOOKED_AT_PER_TURN = 1024
"""This takes a few milliseconds."""


class _NodeNews:
    """Something changed at a node. restarted: whether its process did. shards: those to be looked at, the next one last."""

    __slots__ = ("node", "restarted", "shards")

    def __init__(self, node: NodeId, restarted: bool, shards: list[ShardId]) -> None:
        self.node = node
        self.restarted = restarted
        self.shards = dict.fromkeys(reversed(shards))


class Unquiescer:
    """Two queues of groups to wake: those in use, and the others. Each group is queued with the nodes that were restarted:
    followers there have forgotten what was not durable, so the leader must ask them again.
    """

    def __init__(self, context: CoreContext) -> None:
        self._replicas = context.replicas
        self._liveness = context.liveness
        self._schedule = context.schedule
        self._turn = context.turn
        self._replica_changed = context.replica_changed
        self._work_for = context.work_for
        self._news: deque[_NodeNews] = deque()
        self._in_use: OrderedDict[ShardId, set[NodeId]] = OrderedDict()
        self._waiting: OrderedDict[ShardId, set[NodeId]] = OrderedDict()
        self.deadline_ms = math.inf  # nothing here waits for a time

    @property
    def pending(self) -> int:
        """How many groups are queued, or wait to be looked at."""
        return len(self._in_use) + len(self._waiting) + sum(len(news.shards) for news in self._news)

    @property
    def busy(self) -> bool:
        """Whether the next turn looks at a group or wakes one."""
        return bool(self._news or self._in_use or (self._waiting and self._schedule.room_to_stand))

    def hasten(self, shard: ShardId) -> None:
        """A client uses this group: if it is queued, it wakes before those that nobody uses."""
        for news in self._news:
            if shard in news.shards:
                del news.shards[shard]
                self._look_at(shard, news)
        if shard in self._waiting:
            self._in_use[shard] = self._waiting.pop(shard)
            self._schedule.parts_called = True  # it needs no room to stand any more

    def tick(self, now_ms: float) -> None:
        """Queue the groups that there is news for, and wake the next ones."""
        if self._liveness.has_news:
            self._hear()
        if not self.busy:
            return
        self._look_at_next()
        for shard, restarted in self._take().items():
            replica = self._replicas.get(shard)
            if replica is None:
                continue
            with self._work_for(replica):
                for node in sorted(restarted):
                    replica.peer_unreachable(node, now_ms, self._turn)
                if replica.raft.asleep:
                    replica.handle(LivenessChanged(), now_ms, self._turn)
            self._replica_changed(replica, now_ms)

    def _hear(self) -> None:
        """Queue every quiescent group that the news concerns, and every group that must ask a restarted peer what it has."""
        news = self._liveness.take_news()
        for shard in sorted(news.shards):
            replica = self._replicas.get(shard)
            if replica is not None and replica.raft.asleep:
                self._enqueue(shard)
        for node in sorted(news.nodes):
            self._news.append(_NodeNews(node, node in news.restarted, list(self._replicas)))

    def _look_at_next(self) -> None:
        """Look at the next groups that news of a node may concern."""
        for _ in range(LOOKED_AT_PER_TURN):
            while self._news and not self._news[0].shards:
                self._news.popleft()
            if not self._news:
                return
            news = self._news[0]
            shard, _ = news.shards.popitem()
            self._look_at(shard, news)

    def _look_at(self, shard: ShardId, news: _NodeNews) -> None:
        replica = self._replicas.get(shard)
        # A group that is awake now may have slept when the connection to the earlier process was lost.
        if replica is not None and (replica.raft.asleep or news.restarted) and _concerns(replica, news.node):
            restarted = self._enqueue(shard)
            if news.restarted:
                restarted.add(news.node)

    def _enqueue(self, shard: ShardId) -> set[NodeId]:
        """Returns the restarted nodes noted for the group, to be added to."""
        in_use = self._in_use.get(shard)
        return in_use if in_use is not None else self._waiting.setdefault(shard, set())

    def _take(self) -> dict[ShardId, set[NodeId]]:
        """The groups to wake now. While as many elections run as are allowed at a time, only groups in use."""
        taken: dict[ShardId, set[NodeId]] = {}
        for queue, limit in (
            (self._in_use, WAKES_PER_TURN),
            (self._waiting, min(WAKES_PER_TURN, self._schedule.room_to_stand)),
        ):
            while queue and len(taken) < limit:
                shard, restarted = queue.popitem(last=False)
                taken[shard] = restarted
        return taken


def _concerns(replica: ShardReplica, node: NodeId) -> bool:
    """Whether a quiescent replica relies on what was known of `node`, or waits for it."""
    if replica.leads or replica.raft.leader is None:
        return replica.members.replica_on(node) is not None
    return replica.leader_node == node
