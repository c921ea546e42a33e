"""Says which shard gets the next base.

Shards without a base come first, and of these the ones in use. Then it goes by when a new base became due: after so many
commands, because replaying them takes long, or a day after the last base if anything has changed.

A shard is looked at when something happens to it. So an idle one with a base costs nothing.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable, Mapping

from cluster.core.clocks import Clocks
from cluster.ids import ShardId
from cluster.shard.replica import ShardReplica

_IN_USE_MS, _WITHOUT_MS = -2.0, -1.0
"""When shards without a base are due: before all others."""


class BaseQueue:
    """commands, every_ms: see `ArchiveConfig`."""

    def __init__(self, clocks: Clocks, commands: int, every_ms: float) -> None:
        self._clocks = clocks
        self._commands = commands
        self._every_ms = every_ms
        self._planned: dict[ShardId, float] = {}
        """When each shard is due."""
        self._queue: list[tuple[float, ShardId]] = []
        """A heap of the same. Entries with another time than the planned one are outdated."""
        self._postponed: dict[ShardId, float] = {}

    @property
    def deadline_ms(self) -> float:
        """When `take` may have a shard."""
        return self._queue[0][0] if self._queue else math.inf

    def look_at(self, replica: ShardReplica, now_ms: float) -> None:
        """A shard that is led here may need a base, or need it sooner."""
        hold, planned_ms = replica.archive, self._planned.get(replica.id)
        assert hold is not None, "archiving is on"
        if planned_ms is not None and hold.archived.base and replica.commands_run - hold.commands_based < self._commands:
            return  # the usual case: it is planned for the day after its last base
        due_ms = self._due_ms(replica, now_ms)
        if due_ms < (math.inf if planned_ms is None else planned_ms):
            self._planned[replica.id] = due_ms
            heapq.heappush(self._queue, (due_ms, replica.id))

    def postpone(self, replica: ShardReplica, now_ms: float, pause_ms: float) -> None:
        """The base of this shard cannot be written now, and others are not to wait for it."""
        self._postponed[replica.id] = now_ms + pause_ms
        self.look_at(replica, now_ms)

    def hurry(self) -> None:
        """End all pauses. Each shard must be looked at again."""
        self._postponed.clear()

    def take(self, replicas: Mapping[ShardId, ShardReplica], now_ms: float, expired: Callable[[], bool]) -> ShardReplica | None:
        """The shard that needs a base most. It must be looked at again afterwards. None if none needs one now, or if the time
        was over before one was found.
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
                    self.look_at(replica, now_ms)  # it has a newer base than when this was planned
            if expired():
                break
        return None

    def _due_ms(self, replica: ShardReplica, now_ms: float) -> float:
        hold = replica.archive
        assert hold is not None, "archiving is on"
        base = hold.archived.base
        if not base:
            due_ms = _IN_USE_MS if len(replica.cache) else _WITHOUT_MS
        elif replica.applied <= base:
            return math.inf
        elif replica.commands_run - hold.commands_based >= self._commands:
            due_ms = now_ms
        else:
            age_ms = abs(self._clocks.time_of(replica, now_ms) - hold.archived.based_ms)  # all clocks may have been ahead
            due_ms = now_ms + self._every_ms - age_ms
        return max(due_ms, self._postponed.get(replica.id, due_ms))
