"""Limits the total size in bytes of a node's Raft logs, on disk and in memory.

An entry can have megabytes, and a node can have thousands of replicas, so all logs share one budget. When they exceed it, the
largest are truncated, after the documents that depend on the truncated entries are checkpointed. A follower that still needed
those entries receives a snapshot, and a snapshot transfer that needed them starts over.

The logs are reviewed whenever they have grown by a fraction of the budget, so an idle node does no work.

Only applied entries count. The budget never overrides the archive, which has its own limit (`ArchiveConfig.backlog_bytes`), or
a replica whose log a snapshot cannot replace (`LogCompactor.shrink_log`).
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import Final

from cluster.ids import LogIndex, ShardId
from cluster.node.core.context import CoreContext
from cluster.shard.compaction import CompactionConfig
from cluster.shard.replica import ShardReplica

KEPT_SHARE: Final = 1 / 4
"""The share of the budget that a truncation leaves for the latest entries, whether or not a follower is known to need them."""
NEEDED_SHARE: Final = 5 / 8
"""The share that it leaves for entries that lagging followers and snapshot transfers need."""
RETRY_MS: Final = 1_000.0
"""The interval between reviews while the logs exceed the budget. Whatever retains them may end without a new entry."""


class LogBudget:
    """The background task that keeps a node's Raft logs within `bytes_max` on disk and `cached_bytes_max` in memory."""

    def __init__(self, context: CoreContext, config: CompactionConfig) -> None:
        self._context = context
        self._config = config
        self._review_bytes = config.review_bytes
        self._floors: dict[ShardId, LogIndex] = {}
        """The index up to which each remaining log of the last review is to be truncated."""
        self.deadline_ms = math.inf

    @property
    def is_due(self) -> bool:
        """Whether the logs have grown enough for another review."""
        return self._context.turn.logged_bytes >= self._review_bytes

    @property
    def busy(self) -> bool:
        """Whether work remains for the next turn."""
        return bool(self._floors) or self.is_due

    def tick(self, now_ms: float) -> None:
        """Review the logs if that is due, and truncate them for one time slice."""
        if self.is_due or now_ms >= self.deadline_ms:
            self._context.turn.logged_bytes = 0
            self._trim_caches()
            self._plan(now_ms)
        if self._floors:
            self._truncate(now_ms)

    def _trim_caches(self) -> None:
        """Evict entries from the largest caches. That includes unapplied ones, which a halted replica accumulates."""
        rafts = [replica.raft for replica in self._context.replicas.values() if replica.raft.tail_bytes]
        limit = fair_limit([raft.tail_bytes for raft in rafts], self._config.cached_bytes_max)
        for raft in rafts:
            raft.trim(limit, unapplied=True)

    def _plan(self, now_ms: float) -> None:
        """Decide how far to truncate each log, if their total exceeds the budget."""
        budget = self._config.bytes_max
        replicas = [replica for replica in self._context.replicas.values() if replica.log_size.bytes]
        sizes = [replica.log_size.bytes for replica in replicas]
        if sum(sizes) <= budget:
            self.deadline_ms = math.inf
            return
        self.deadline_ms = now_ms + RETRY_MS
        kept_bytes = fair_limit(sizes, int(budget * KEPT_SHARE))
        large = [replica for replica in replicas if replica.log_size.bytes > kept_bytes]
        floors = [_spare_followers(replica, replica.log_size.floor_for(kept_bytes)) for replica in large]
        needed = [each.log_size.after(floor) - each.log_size.allowance_bytes for each, floor in zip(large, floors, strict=True)]
        needed_bytes = fair_limit([max(0, size) for size in needed], int(budget * NEEDED_SHARE))
        for replica, floor in zip(large, floors, strict=True):
            size = replica.log_size
            # Finish an earlier plan first: a floor that kept rising could always need more checkpoints.
            self._floors.setdefault(replica.id, max(floor, size.floor_for(needed_bytes + size.allowance_bytes)))

    def _truncate(self, now_ms: float) -> None:
        context = self._context
        expired = context.slice()
        while self._floors:
            shard, floor = next(iter(self._floors.items()))
            replica = context.replicas.get(shard)
            done = True
            if replica is not None:
                with context.work_for(replica):
                    done = replica.compactor.shrink_log(floor, now_ms, context.turn)
                    context.replica_changed(replica, now_ms)
            if done:
                del self._floors[shard]
            if expired():
                return


def _spare_followers(replica: ShardReplica, wanted: LogIndex) -> LogIndex:
    """Return `wanted`, or a lower index if a follower is behind it. If none is, the log loses its allowance."""
    sending = replica.compactor.retention.sending
    floor = min([wanted, *replica.raft.behind.values(), *sending.values()])
    if floor == wanted and not sending:
        replica.log_size.allowance_bytes = 0
    return floor


def fair_limit(sizes: Iterable[int], total: int) -> int:
    """Return the largest limit, at most `total`, that keeps the sum of these sizes within `total` (max-min fairness)."""
    ascending = sorted(sizes)
    left = total
    for index, size in enumerate(ascending):
        share = left // (len(ascending) - index)
        if size > share:
            return share
        left -= size
    return total
