"""Wakes quiescent Raft groups after a relevant change in node liveness: a few per turn, and those in use first.

A quiescent group has no timer (`cluster.raft.quiescence`), and relies on its node's view of liveness at the time it became
quiescent. `NodeLiveness` reports every change that may invalidate that view, for a node or for individual groups, and each
affected group is queued here. When a node fails or returns, thousands of groups can be affected, and each may hold an election.
Each turn therefore examines some groups and wakes a few, so that awake groups are still served in between. A group that a
client uses moves to the front.

Invariant: from a change until it wakes, every affected group is either queued or waiting to be examined. The group's Raft core
then determines whether there is anything to do.
"""

from __future__ import annotations

import math
from collections import OrderedDict, deque

from cluster.ids import NodeId, ShardId
from cluster.node.core.context import CoreContext
from cluster.raft.events import LivenessChanged
from cluster.shard.replica import ShardReplica

WAKES_PER_TURN = 32
"""An election costs each of three nodes about a millisecond, so a turn with this many stays far below a heartbeat interval."""

LOOKED_AT_PER_TURN = 1024
"""Examining this many groups takes a few milliseconds."""


class _LivenessChange:
    """A change in a peer's liveness, with the Raft groups that have yet to be checked for whether the change affects them.

    restarted: whether the peer's process restarted.
    shards: the groups to examine, in reverse order.
    """

    __slots__ = ("node", "restarted", "shards")

    def __init__(self, node: NodeId, restarted: bool, shards: list[ShardId]) -> None:
        self.node = node
        self.restarted = restarted
        self.shards = dict.fromkeys(reversed(shards))


class Unquiescer:
    """A background task that wakes quiescent Raft groups at a limited rate, giving priority to groups that clients use.

    Each group is queued together with a list of the nodes that have restarted. Followers on those nodes have lost their
    volatile state, so the leader must probe them again.
    """

    def __init__(self, context: CoreContext) -> None:
        self._replicas = context.replicas
        self._liveness = context.liveness
        self._schedule = context.schedule
        self._turn = context.turn
        self._replica_changed = context.replica_changed
        self._work_for = context.work_for
        self._news: deque[_LivenessChange] = deque()
        self._in_use: OrderedDict[ShardId, set[NodeId]] = OrderedDict()
        self._waiting: OrderedDict[ShardId, set[NodeId]] = OrderedDict()
        self.deadline_ms = math.inf  # this task has no timers

    @property
    def pending(self) -> int:
        """The number of groups that are queued or waiting to be examined."""
        return len(self._in_use) + len(self._waiting) + sum(len(news.shards) for news in self._news)

    @property
    def busy(self) -> bool:
        """Whether the next turn examines or wakes a group."""
        return bool(self._news or self._in_use or (self._waiting and self._schedule.room_to_stand))

    def hasten(self, shard: ShardId) -> None:
        """Prioritize a queued group because a client is using it."""
        for news in self._news:
            if shard in news.shards:
                del news.shards[shard]
                self._look_at(shard, news)
        if shard in self._waiting:
            self._in_use[shard] = self._waiting.pop(shard)
            self._schedule.tasks_due = True  # it is now exempt from the limit on concurrent elections

    def tick(self, now_ms: float) -> None:
        """Queue the groups that liveness changes affect, and wake the next few."""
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
                if replica.raft.quiesced:
                    replica.handle(LivenessChanged(), now_ms, self._turn)
            self._replica_changed(replica, now_ms)

    def _hear(self) -> None:
        """Queue every affected quiescent group, and every group that must probe a restarted peer."""
        news = self._liveness.take_news()
        for shard in sorted(news.shards):
            replica = self._replicas.get(shard)
            if replica is not None and replica.raft.quiesced:
                self._enqueue(shard)
        for node in sorted(news.nodes):
            self._news.append(_LivenessChange(node, node in news.restarted, list(self._replicas)))

    def _look_at_next(self) -> None:
        """Examine the next groups that a change in a node's liveness may affect."""
        for _ in range(LOOKED_AT_PER_TURN):
            while self._news and not self._news[0].shards:
                self._news.popleft()
            if not self._news:
                return
            news = self._news[0]
            shard, _ = news.shards.popitem()
            self._look_at(shard, news)

    def _look_at(self, shard: ShardId, news: _LivenessChange) -> None:
        replica = self._replicas.get(shard)
        # A group that is awake now may have been quiescent when the connection to the previous process was lost.
        if replica is not None and (replica.raft.quiesced or news.restarted) and _concerns(replica, news.node):
            restarted = self._enqueue(shard)
            if news.restarted:
                restarted.add(news.node)

    def _enqueue(self, shard: ShardId) -> set[NodeId]:
        """Queue a group, and return its mutable set of restarted nodes."""
        in_use = self._in_use.get(shard)
        return in_use if in_use is not None else self._waiting.setdefault(shard, set())

    def _take(self) -> dict[ShardId, set[NodeId]]:
        """Dequeue the groups to wake now. At the limit on concurrent elections, only groups in use are woken."""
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
    """Whether a quiescent replica depends on the liveness of `node`, or is waiting for it."""
    if replica.leads or replica.raft.leader is None:
        return replica.members.replica_on(node) is not None
    return replica.leader_node == node
