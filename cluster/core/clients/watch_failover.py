"""Watches of local streams that no leader serves at the moment.

A watch is opened again a moment after its leader was lost. If nobody leads its shard then, it waits until somebody does.
Such watches wait together, so a thousand viewers of a shard without a majority cost no more than one.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable

from cluster.core.clients.watches import Watch
from cluster.core.schedule import Schedule
from cluster.ids import ShardId
from cluster.shardmap.map import ShardMap

WATCH_RETRY_MS = 25.0
OVERDUE_LOOK_MS = 250.0
WATCHES_REOPENED_AT_ONCE = 256
"""Watches that are opened again in one turn. A change of leader can concern many thousands, and other clients must not wait."""

Key = tuple[int, int]
"""A stream, and the id of its watch."""


class WatchFailover:
    """The watches that wait to be opened again. schedule: hears of it when the first one waits.

    Invariant: a watch is here once, and its `node` is None.
    """

    __slots__ = ("_leaderless", "_look_ms", "_map", "_overdue_look_ms", "_queue", "_schedule")

    def __init__(self, schedule: Schedule) -> None:
        self._schedule = schedule
        self._queue: OrderedDict[Key, Watch] = OrderedDict()
        """In the order in which they are tried again. To find its first entry, a dict passes all that were taken before."""
        self._leaderless: dict[ShardId, dict[Key, Watch]] = {}
        self._look_ms = 0.0
        self._overdue_look_ms = 0.0
        self._map: ShardMap | None = None

    def add(self, number: int, watch: Watch, now_ms: float) -> None:
        """Try this watch again in a moment."""
        self.drop(number, watch)
        watch.node = None
        watch.retry_ms = now_ms + WATCH_RETRY_MS
        self._queue[(number, watch.operation.id)] = watch
        self._schedule.parts_called = True

    def await_leader(self, number: int, watch: Watch, now_ms: float) -> None:
        """Try this watch again when its shard has a leader."""
        self.drop(number, watch)
        watch.node = None
        if not self._leaderless:
            self._look_ms = now_ms + WATCH_RETRY_MS
            self._schedule.parts_called = True
        self._leaderless.setdefault(watch.shard, {})[(number, watch.operation.id)] = watch

    def drop(self, number: int, watch: Watch) -> None:
        """Forget a watch, if it is here."""
        key = (number, watch.operation.id)
        if self._queue.pop(key, None) is not None:
            self._schedule.parts_called = True  # one behind it may be due earlier
        elif (waiting := self._leaderless.get(watch.shard)) is not None:
            waiting.pop(key, None)
            if not waiting:
                del self._leaderless[watch.shard]

    def take_due(self, now_ms: float, shard_map: ShardMap, is_served: Callable[[ShardId], bool]) -> list[tuple[int, Watch]]:
        """Remove and return the watches to try now, with their streams.

        is_served: whether a shard has a leader, or its clients can be sent to another gateway. It is asked once for each shard.
        shard_map: after a split the watches of a shard may belong to another one, which has a leader.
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
        while self._queue and len(taken) < WATCHES_REOPENED_AT_ONCE:
            key, watch = next(iter(self._queue.items()))
            if watch.retry_ms > now_ms:
                break
            del self._queue[key]
            taken.append((key[0], watch))
        return taken

    def _take_overdue(self, now_ms: float) -> None:
        """Watches that have waited too long for their first answer are tried once more: then they are given up."""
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
        """When `take_due` has something to do."""
        retry_ms = next(iter(self._queue.values())).retry_ms if self._queue else float("inf")
        return min(retry_ms, self._look_ms) if self._leaderless else retry_ms
