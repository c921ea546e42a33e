"""Keeps the document caches of a node's replicas within their common budget.

While the node has room, one shard may use all of it. A pass first shrinks the caches that hold more than an equal share. If
their documents are watched and must stay, it then takes from all caches. Each cache evicts its least recently used documents.

A pass starts in a round of housekeeping, or earlier if the caches have overrun the budget: a node can load hundreds of
megabytes between two rounds.
"""

from __future__ import annotations

from cluster.ids import ShardId
from cluster.node.core.context import CoreContext
from cluster.shard.persistence.budget import CacheBudget
from cluster.shard.persistence.eviction import evict


class Evictor:
    """Runs the eviction passes of a node in time slices."""

    def __init__(self, context: CoreContext, budget: CacheBudget) -> None:
        self._context = context
        self._budget = budget
        self._steps: list[tuple[ShardId, float]] = []
        """The rest of the pass, as a stack: each shard, with the bytes that its cache may keep."""
        self._spared: tuple[str, str] | None = None

    @property
    def busy(self) -> bool:
        """Whether a pass is in progress or must start now."""
        return bool(self._steps) or self._budget.used_bytes > self._budget.overrun_bytes

    def tick(self, now_ms: float, *, is_round: bool) -> None:
        """Start a pass if one is due, and continue it for one time slice."""
        budget = self._budget
        if not self._steps:
            if not (is_round or self.busy):
                return
            # Otherwise a document that is larger than the budget would be loaded again for each command.
            self._spared = None if is_round else budget.newest
            self._steps = self._plan() if budget.used_bytes > budget.bytes_max else []
        if self._steps and not self._evict(now_ms):
            return
        budget.end_pass(self._pinned_bytes() if budget.used_bytes > budget.bytes_max else 0)

    def _pinned_bytes(self) -> int:
        watched = (
            replica.cache.peek_metadata(*name)
            for replica in self._context.replicas.values()
            for name in replica.fanout.documents
        )
        return sum(live.weighed_bytes for live in watched if live is not None)

    def _plan(self) -> list[tuple[ShardId, float]]:
        """Count the size of the caches, and return the steps of a pass. There are none if they fit the budget."""
        budget = self._budget
        sizes = {shard: size for shard, replica in self._context.replicas.items() if (size := replica.cache.size_bytes)}
        budget.used_bytes = sum(sizes.values())
        if budget.used_bytes <= budget.bytes_max:
            return []
        shards = sorted(sizes, key=sizes.__getitem__)
        share = budget.target_bytes / len(sizes)
        return [(shard, 0.0) for shard in shards] + [(shard, share) for shard in shards if sizes[shard] > share]

    def _evict(self, now_ms: float) -> bool:
        """Work through the steps of the pass. Return False if the time slice expired first."""
        context = self._context
        steps = self._steps
        expired = self._context.slice()
        while steps:
            shard, kept_bytes = steps[-1]
            replica = context.replicas.get(shard)
            done = True
            if replica is not None and not (replica.health.failed or replica.health.damaged):
                with context.work_for(replica):
                    watched = replica.fanout.documents
                    done = evict(replica.cache, context.turn.batch, watched, expired, kept_bytes, self._spared, now_ms)
                context.replica_changed(replica, now_ms)
            if not done:
                return False

            steps.pop()
            if self._budget.used_bytes <= self._budget.target_bytes:
                steps.clear()
            elif steps and expired():
                return False
        return True
