"""Periodic maintenance of a node's replicas: snapshot and history transfers, divergence checks and cleanup.

A round runs about once a second, in time slices, for the replicas that were active since the last round. It needs no deadline
of its own, because heartbeats cause turns often enough.
"""

from __future__ import annotations

from collections.abc import Callable

from cluster.node.core.context import CoreContext
from cluster.node.core.divergence.detector import DivergenceDetector
from cluster.node.core.placement.agent import PlacementAgent
from cluster.node.core.reopening import Reopening
from cluster.node.core.replicas.custody import Custody
from cluster.node.core.replicas.halts import Halts
from cluster.node.core.replicas.lagging import LaggingReplicas
from cluster.node.core.replicas.lifecycle import ReplicaLifecycle
from cluster.node.core.replicas.split_cleanup import SplitCleanupGuard
from cluster.node.core.retention.eviction import Evictor
from cluster.node.core.retention.log_age import LogRetention
from cluster.node.core.retention.purger import Purger
from cluster.node.core.snapshot.retired_history import RetiredHistory
from cluster.node.core.snapshot.transfers import Transfers
from cluster.raft.events import LivenessChanged
from cluster.shard.replica import ShardReplica

EVERY_MS = 1_000.0


class Housekeeping:
    """The background task that runs the periodic maintenance of a node's replicas.

    due_ms: when the next round starts.
    """

    def __init__(
        self,
        context: CoreContext,
        transfers: Transfers,
        divergences: DivergenceDetector,
        lifecycle: ReplicaLifecycle,
        custody: Custody,
        retired_history: RetiredHistory,
        narrowing: SplitCleanupGuard,
        halts: Halts,
        lagging: LaggingReplicas,
        log_retention: LogRetention,
        purger: Purger,
        placement: PlacementAgent,
        evictor: Evictor,
        reopening: Reopening,
        now_ms: float,
    ) -> None:
        self._context = context
        self._transfers = transfers
        self._divergences = divergences
        self._lifecycle = lifecycle
        self._custody = custody
        self._retired_history = retired_history
        self._narrowing = narrowing
        self._halts = halts
        self._lagging = lagging
        self._log_retention = log_retention
        self._purger = purger
        self._placement = placement
        self._evictor = evictor
        self._reopening = reopening

        self._now_ms = now_ms
        self.due_ms = now_ms + EVERY_MS

    @property
    def busy(self) -> bool:
        """Whether replicas remain in the current round, or documents must be evicted."""
        return bool(self._context.schedule.untidy) or self._evictor.busy

    @property
    def deadline_ms(self) -> float:
        """When a transfer or a divergence check next has work to do."""
        transfers_ms = min(self._transfers.deadline_ms(self._now_ms), self._retired_history.deadline_ms(self._now_ms))
        return min(transfers_ms, self._divergences.deadline_ms)

    def tick(self, now_ms: float) -> None:
        """Advance transfers and divergence checks, and start or continue a round."""
        self._now_ms = now_ms
        context = self._context

        moved = self._transfers.tick(now_ms, context.turn, context.work_for)
        for replica in moved + self._divergences.tick(now_ms, context.turn, context.work_for):
            context.replica_changed(replica, now_ms)
        self._retired_history.tick(now_ms)

        is_round = now_ms >= self.due_ms
        if is_round:
            self.due_ms = now_ms + EVERY_MS
            self._lifecycle.inquire(context.connected)
            self._narrowing.end_round()
            self._custody.begin_round(now_ms)
            self._narrowing.begin_round()
            self._retired_history.forget_complete()
            self._lagging.look(now_ms)
            self._log_retention.look(now_ms)
            self._reopening.look(now_ms)
            context.schedule.begin_housekeeping()

        if context.schedule.untidy:
            self._tidy_up(now_ms)
        self._evictor.tick(now_ms, is_round=is_round)  # last: an evicted document cannot be loaded until this turn's write

    def _tidy_up(self, now_ms: float) -> None:
        """Maintain the replicas that were active since the last round, for one time slice."""
        context = self._context
        untidy = context.schedule.untidy
        expired = context.slice()
        while untidy:
            shard = next(iter(untidy))
            replica = context.replicas[shard]
            with context.work_for(replica):
                if not replica.health.failed and not self._look_after(replica, now_ms, expired):
                    return

            del untidy[shard]
            if not untidy:
                untidy.clear()  # frees the hash table, which deletions never shrink
            if self._placement.look_at(replica, now_ms) or replica.needs_housekeeping:
                context.schedule.moved[shard] = None
            context.replica_changed(replica, now_ms)
            if expired():
                return

    def _look_after(self, replica: ShardReplica, now_ms: float, expired: Callable[[], bool]) -> bool:
        """Maintain one replica. Returns False if the time slice expired first."""
        turn = self._context.turn
        if replica.wants_snapshot and replica.leader_node is None:
            # It has no election timer, which is how other replicas rediscover a quiescent leader.
            replica.handle(LivenessChanged(), now_ms, turn)
        if replica.incomplete:
            self._transfers.look_after(replica, now_ms, turn)
        if not replica.health.damaged:
            if not replica.housekeep(now_ms, turn, expired):
                return False
            self._divergences.housekeep(replica, now_ms, turn)
            self._purger.look_at(replica)
        self._halts.look_after(replica, now_ms)
        return True
