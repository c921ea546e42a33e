"""Has every replica cut from its log what is older than a day or two.

Logs are cut when they grow (`cluster.shard.compaction`). So the log of a shard that rests would keep its last commands for
ever, also those of documents that were erased, or that left with a split. A log that fills the disk would keep it full, because
it does not grow any more.

A cut takes what the replica had applied at the one before, `kept_ms` earlier.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from cluster.core.context import CoreContext
from cluster.ids import ShardId

AT_ONCE: Final = 64
"""Replicas in one housekeeping. A node has thousands."""
SHORT_KEPT_MS: Final = 2_000.0
"""For how long they keep them while the disk is short of room."""


class LogRetention:
    """kept_ms: for how long a replica keeps entries that nobody needs, at least. is_short: whether the disk lacks room."""

    def __init__(self, context: CoreContext, kept_ms: float, is_short: Callable[[], bool], now_ms: float) -> None:
        self._context = context
        self._kept_ms = kept_ms
        self._is_short = is_short
        self._cut_ms = now_ms
        self._waiting: list[ShardId] = []
        """Shards whose logs are to be cut in this round."""

    def look(self, now_ms: float) -> None:
        """Cut the next logs if it is time."""
        kept_ms = min(self._kept_ms, SHORT_KEPT_MS) if self._is_short() else self._kept_ms
        if now_ms - self._cut_ms >= kept_ms and not self._waiting:
            self._cut_ms = now_ms
            self._waiting = list(self._context.replicas)
        for _ in range(min(len(self._waiting), AT_ONCE)):
            replica = self._context.replicas.get(self._waiting.pop())
            if replica is not None:
                with self._context.work_for(replica):
                    if replica.cut_old_log(now_ms, self._context.turn):
                        self._context.replica_changed(replica, now_ms)
