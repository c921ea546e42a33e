"""The retry queue for local watches that no leader currently serves.

A watch is reopened shortly after its leader is lost. If its shard has no leader by then, it waits for one. Waiting watches are
grouped by shard, so a thousand viewers of a shard without a quorum cost no more than one.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable

from cluster.ids import ShardId
from cluster.node.core.clients.watches import Watch
from cluster.node.core.schedule import Schedule
from cluster.shard.map.map import ShardMap

WATCH_RETRY_MS = 25.0
SHED_RETRY_MS = 1_000.0
"""The delay for a watch whose leader has asked for at least this long."""
OVERDUE_LOOK_MS = 250.0
WATCHES_REOPENED_AT_ONCE = 256
"""The maximum number of watches reopened per turn. A leader change can affect thousands, and must not delay other clients."""

Key = tuple[int, int]
"""A stream number and a watch ID."""


class WatchFailover:
    """A retry queue for watches that must be reopened because they lost their leader.

    Invariant: a watch is queued at most once, and its `node` is None while it is queued.

    schedule: used to wake the background tasks when the queue's deadline changes.
    on_lost: called with the stream number when a watch loses the node that served it.
    """

    __slots__ = ("_leaderless", "_look_ms", "_map", "_on_lost", "_overdue_look_ms", "_queue", "_schedule", "_shed")

    def __init__(self, schedule: Schedule, on_lost: Callable[[int, Watch], None] = lambda number, watch: None) -> None:
        self._on_lost = on_lost
        self._schedule = schedule
        self._queue: OrderedDict[Key, Watch] = OrderedDict()
        """Watches in retry order. A plain dict would have to skip all removed entries to find its first one."""
        self._shed: OrderedDict[Key, Watch] = OrderedDict()
        """Likewise, for the watches with the longer delay."""
        self._leaderless: dict[ShardId, dict[Key, Watch]] = {}
        self._look_ms = 0.0
        self._overdue_look_ms = 0.0
        self._map: ShardMap | None = None

    def add(self, number: int, watch: Watch, now_ms: float, retry_after_ms: int = 0) -> None:
        """Schedule a watch to be reopened after a short delay, or after a longer one if its leader is overloaded."""
        self._detach(number, watch)
        queue, delay_ms = (self._shed, SHED_RETRY_MS) if retry_after_ms >= SHED_RETRY_MS else (self._queue, WATCH_RETRY_MS)
        watch.retry_ms = now_ms + delay_ms
        queue[(number, watch.operation.id)] = watch
        self._schedule.tasks_due = True

    def skip_delay(self, now_ms: float) -> None:
        """Make the watches with the short delay due now. Only a node whose clock is stopped calls this."""
        for watch in self._queue.values():
            watch.retry_ms = now_ms
            self._schedule.tasks_due = True

    def await_leader(self, number: int, watch: Watch, now_ms: float) -> None:
        """Schedule a watch to be reopened once its shard has a leader."""
        self._detach(number, watch)
        if not self._leaderless:
            self._look_ms = now_ms + WATCH_RETRY_MS
            self._schedule.tasks_due = True
        self._leaderless.setdefault(watch.shard, {})[(number, watch.operation.id)] = watch

    def _detach(self, number: int, watch: Watch) -> None:
        self.drop(number, watch)
        if watch.node is not None:
            watch.node = None
            self._on_lost(number, watch)

    def drop(self, number: int, watch: Watch) -> None:
        """Remove a watch if it is queued."""
        key = (number, watch.operation.id)
        if self._queue.pop(key, None) is not None or self._shed.pop(key, None) is not None:
            self._schedule.tasks_due = True  # the next watch in the queue may be due earlier
        elif (waiting := self._leaderless.get(watch.shard)) is not None:
            waiting.pop(key, None)
            if not waiting:
                del self._leaderless[watch.shard]

    def take_due(self, now_ms: float, shard_map: ShardMap, is_served: Callable[[ShardId], bool]) -> list[tuple[int, Watch]]:
        """Remove and return the watches to reopen now, with their stream numbers.

        is_served: returns whether a shard has a leader or its clients can be redirected. It is called once per shard.
        shard_map: a new map triggers a retry, because after a split a watch may belong to another shard that has a leader.
        """
        if not self._leaderless:
            self._map = shard_map
        elif now_ms >= self._look_ms:
            self._look_ms = now_ms + WATCH_RETRY_MS
            for shard in [each for each in self._leaderless if shard_map is not self._map or is_served(each)]:
                self._queue.update(self._leaderless.pop(shard))
            self._map = shard_map
            self._take_overdue(now_ms)
        taken: list[tuple[int, Watch]] = []
        for queue in (self._queue, self._shed):
            while queue and len(taken) < WATCHES_REOPENED_AT_ONCE and next(iter(queue.values())).retry_ms <= now_ms:
                key, watch = queue.popitem(last=False)
                taken.append((key[0], watch))
        return taken

    def _take_overdue(self, now_ms: float) -> None:
        """Requeue watches that have waited too long for their first response, so that the caller can fail them."""
        if now_ms < self._overdue_look_ms:
            return
        self._overdue_look_ms = now_ms + OVERDUE_LOOK_MS
        for shard, waiting in list(self._leaderless.items()):
            overdue = {key: watch for key, watch in waiting.items() if not watch.answered and now_ms >= watch.answer_by_ms}
            for key in overdue:
                del waiting[key]
            self._queue.update(overdue)
            if not waiting:
                del self._leaderless[shard]

    @property
    def deadline_ms(self) -> float:
        """When `take_due` next has work."""
        retry_ms = next(iter(self._queue.values())).retry_ms if self._queue else float("inf")
        if self._shed:
            retry_ms = min(retry_ms, next(iter(self._shed.values())).retry_ms)
        return min(retry_ms, self._look_ms) if self._leaderless else retry_ms
