"""Truncates Raft logs by age, removing entries that are older than one or two days.

Logs are normally truncated when they grow (`cluster.shard.compaction`). An idle shard would therefore keep its last commands
indefinitely, including those of documents that were erased or moved in a split. A log that fills the disk would also keep it
full, because the log could no longer grow.

Each round removes the entries that the replica had applied at the previous round, `kept_ms` earlier.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from cluster.ids import ShardId
from cluster.node.core.context import CoreContext

AT_ONCE: Final = 64
"""The number of replicas per housekeeping round. A node can have thousands."""
SHORT_KEPT_MS: Final = 2_000.0
"""The retention period while disk space is low."""


class LogRetention:
    """A periodic task that truncates the Raft logs of a node's replicas by age.

    kept_ms: the minimum time for which a replica keeps entries that are no longer needed.
    is_short: whether disk space is low.
    """

    def __init__(self, context: CoreContext, kept_ms: float, is_short: Callable[[], bool], now_ms: float) -> None:
        self._context = context
        self._kept_ms = kept_ms
        self._is_short = is_short
        self._cut_ms = now_ms
        self._waiting: list[ShardId] = []
        """The shards that remain in this round."""

    def look(self, now_ms: float) -> None:
        """Truncate the next few logs if a round is due."""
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
