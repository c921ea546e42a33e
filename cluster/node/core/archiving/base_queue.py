"""Schedules base backups.

Shards without a base come first, and among them the active ones. The rest are ordered by when their next base became due: after
a number of commands, to bound replay time, or a day after the last base if anything has changed.

A shard is examined only when it changes, so an idle shard with a base costs nothing. The retention period ends at the newest
base, so the system shard of an archive that expires gets a daily base even if it is idle.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable, Mapping

from cluster.ids import SYSTEM_SHARD, ShardId
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.clocks import Clocks
from cluster.shard.replica import ShardReplica

# The due times of shards without a base, which sort before all real times.
_IN_USE_MS = -2.0
_WITHOUT_MS = -1.0


class BaseQueue:
    """A priority queue of the shards that need a new base backup."""

    def __init__(self, clocks: Clocks, config: ArchiveConfig) -> None:
        self._clocks = clocks
        self._commands = config.base_commands
        self._every_ms = config.base_every_ms
        self._expires = config.kept_ms < math.inf
        self._planned: dict[ShardId, float] = {}
        """When each shard's next base is due."""
        self._queue: list[tuple[float, ShardId]] = []
        """A heap of the due times. Entries that disagree with `_planned` are stale."""
        self._postponed: dict[ShardId, float] = {}

    @property
    def deadline_ms(self) -> float:
        """The earliest time at which `take` may return a shard."""
        return self._queue[0][0] if self._queue else math.inf

    def look_at(self, replica: ShardReplica, now_ms: float) -> None:
        """Schedule a base for a shard led here, or move its due time forward, if necessary."""
        hold = replica.archive
        planned_ms = self._planned.get(replica.id)
        assert hold is not None, "archiving is on"
        if planned_ms is not None and hold.archived.base and replica.commands_run - hold.commands_based < self._commands:
            return  # the common case: already scheduled for a day after its last base
        due_ms = self._due_ms(replica, now_ms)
        if due_ms < (math.inf if planned_ms is None else planned_ms):
            self._planned[replica.id] = due_ms
            heapq.heappush(self._queue, (due_ms, replica.id))

    def postpone(self, replica: ShardReplica, now_ms: float, pause_ms: float) -> None:
        """Delay a shard whose base cannot be written now, so that it does not block the others."""
        self._postponed[replica.id] = now_ms + pause_ms
        self.look_at(replica, now_ms)

    def hurry(self) -> None:
        """Cancel all delays. The caller must call `look_at` for each shard again."""
        self._postponed.clear()

    def take(self, replicas: Mapping[ShardId, ShardReplica], now_ms: float, expired: Callable[[], bool]) -> ShardReplica | None:
        """Remove and return the shard whose base is most urgent. The caller must call `look_at` for it again afterwards.

        Returns None if no base is due, or if the time slice expires first.
        """
        while self._queue and self._queue[0][0] <= now_ms:
            due_ms, shard = heapq.heappop(self._queue)
            if self._planned.get(shard) == due_ms:
                del self._planned[shard]
                replica = replicas.get(shard)
                if replica is not None and replica.serves:
                    if self._due_ms(replica, now_ms) <= now_ms:
                        self._postponed.pop(shard, None)
                        return replica
                    self.look_at(replica, now_ms)  # it got a newer base after this was scheduled
            if expired():
                break
        return None

    def dates_archive(self, replica: ShardReplica) -> bool:
        """Whether a shard's bases must keep the retention period moving."""
        return self._expires and replica.id == SYSTEM_SHARD

    def _due_ms(self, replica: ShardReplica, now_ms: float) -> float:
        hold = replica.archive
        assert hold is not None, "archiving is on"
        base = hold.archived.base
        if not base:
            due_ms = _IN_USE_MS if len(replica.cache) else _WITHOUT_MS
        elif replica.applied <= base and not self.dates_archive(replica):
            return math.inf
        elif replica.commands_run - hold.commands_based >= self._commands:
            due_ms = now_ms
        else:
            age_ms = abs(self._clocks.time_of(replica, now_ms) - hold.archived.based_ms)  # all clocks may have been ahead
            due_ms = now_ms + self._every_ms - age_ms
        return max(due_ms, self._postponed.get(replica.id, due_ms))
