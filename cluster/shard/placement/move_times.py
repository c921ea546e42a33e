"""Estimates for operators how long the running and queued moves will take.

It counts only moves that are running or waiting for a free slot. The time until a node counts as dead, or until an operator
acts, cannot be estimated.

Invariant: the estimate is based on measured moves. There is none before this controller's first move has finished, or while a
running move is an outlier.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from cluster.ids import ShardId
from cluster.shard.placement.plan import Move, Plan

OUTLIER = 3.0
"""A move that takes more than this multiple of the average is an outlier."""


@dataclass(slots=True)
class MoveTimes:
    """The durations of one placement controller's replica moves, used to estimate how long the remaining moves will take.

    begun_ms: the start time of each running move.
    took_ms: the total duration of all finished moves.
    """

    begun_ms: dict[ShardId, float] = field(default_factory=dict)
    finished: int = 0
    took_ms: float = 0.0

    def note(self, plan: Plan, now_ms: float) -> None:
        """Update the statistics from a new plan. A move that is no longer ordered counts as finished."""
        moving = {order.shard for order in plan.orders if isinstance(order, Move)}
        for shard in list(self.begun_ms):
            if shard not in moving:
                self.finished += 1
                self.took_ms += now_ms - self.begun_ms.pop(shard)
        for shard in moving:
            self.begun_ms.setdefault(shard, now_ms)

    def remaining_ms(self, queued: int, now_ms: float) -> float | None:
        """Return the estimated time for the running moves and `queued` more, or None if there is no estimate."""
        if not self.finished or not self.begun_ms:
            return None
        average_ms = self.took_ms / self.finished
        if now_ms - min(self.begun_ms.values()) > OUTLIER * average_ms:
            return None
        return average_ms * (1 + queued / len(self.begun_ms))
