"""Truncates Raft logs by age, removing entries that are older than one or two days.

Logs are otherwise truncated only when they exceed their budget (`log_budget`). A quiet shard would therefore keep its commands
indefinitely, including those of documents that were erased or moved in a split. A log that fills the disk would also keep it
full, because the log could no longer grow.

Each round removes the entries that the replica had applied at the previous round, `kept_ms` earlier. A restart forgets that
round, so a starting node goes by the timestamps of the entries before each replay point.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from typing import Final

from cluster.errors import StorageDamaged
from cluster.ids import LogIndex, ShardId
from cluster.node.core.context import CoreContext
from cluster.shard.model.entries import SPLIT_MARK, entry_time_ms
from cluster.shard.replica import ShardReplica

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
        self._reopened: list[ShardId] | None = None
        """The shards with entries from before the node started whose timestamps remain to be checked."""

    def look(self, now_ms: float) -> None:
        """Truncate the next few logs if a round is due."""
        self._cut_reopened(now_ms)
        kept_ms = min(self._kept_ms, SHORT_KEPT_MS) if self._is_short() else self._kept_ms
        if now_ms - self._cut_ms >= kept_ms and not self._waiting:
            self._cut_ms = now_ms
            self._waiting = list(self._context.replicas)
        for _ in range(min(len(self._waiting), AT_ONCE)):
            replica = self._context.replicas.get(self._waiting.pop())
            if replica is not None:
                with self._context.work_for(replica):
                    if replica.compactor.cut_old_log(now_ms, self._context.turn):
                        self._context.replica_changed(replica, now_ms)

    def _cut_reopened(self, now_ms: float) -> None:
        context = self._context
        if self._reopened is None:
            self._reopened = [each.id for each in context.replicas.values() if _retained_indexes(each)]
        if not self._reopened:
            return
        expired = context.slice()
        while self._reopened:
            replica = context.replicas.get(self._reopened.pop())
            if replica is not None and replica.health.may_apply:
                with context.work_for(replica):
                    if old := _last_before(replica, context.clocks.wall_ms(now_ms) - self._kept_ms):
                        replica.compactor.compact(now_ms, context.turn, old)
                        context.replica_changed(replica, now_ms)
            if expired():
                return


def _retained_indexes(replica: ShardReplica) -> range:
    """The indexes of the entries that a replica retains only for other replicas."""
    return range(replica.log.first_index, replica.stored.replay_point + 1)


def _last_before(replica: ShardReplica, wall_ms: float) -> LogIndex:
    """Return the last retained entry that is older than `wall_ms`, or 0 if there is none."""
    indexes = _retained_indexes(replica)
    count = bisect_left(indexes, wall_ms, key=lambda index: _time_ms(replica, range(index, indexes.stop)))
    if not count:
        return LogIndex(0)
    return LogIndex(indexes[count - 1])


def _time_ms(replica: ShardReplica, indexes: range) -> int:
    """Return the first timestamp in these entries. A corrupt entry counts as old, because no follower can use it."""
    try:
        for index in map(LogIndex, indexes):
            payload = replica.raft.entries(index, index, 0)[0].payloads[0]
            if payload and payload[0] != SPLIT_MARK:
                return entry_time_ms(payload)
    except StorageDamaged:
        return 0
    return replica.time_ms
