"""Samples the gateways from which the recent calls to each locally led shard came, for the placement controller.

A sample covers the last two windows, or as many as it takes to hold `CALLS_MIN` calls. A busy shard thus forgets quickly, and a
quiet one still gathers evidence. An idle shard keeps its sample, and costs no time.

Invariant: a shard is reported only after a significant change, and at most `REPORTED_MAX` shards are reported per window.
"""

from __future__ import annotations

import heapq
from collections import Counter, deque
from collections.abc import Callable, Iterator
from typing import Final

from cluster.ids import NodeId, ShardId
from cluster.node.core.clients.call_counter import CallCounter
from cluster.shard.messages.placement import Callers

WINDOW_MS: Final = 5_000.0
CALLS_MIN: Final = 8
GATEWAYS_MAX: Final = 64
"""Only a shard's busiest gateways are reported, which bounds the size of its report."""
REPORTED_CHANGE: Final = 0.05
"""A sample is reported if this fraction of its calls has moved to other gateways, or if its size has doubled or halved."""
REPORTED_MAX: Final = 512

CountedWindow = tuple[float, dict[NodeId, int]]
"""The time at which a window ended, and its calls by gateway."""


class CallerSampler:
    """Keeps a sample of the callers of each shard that this node leads.

    changed: called when the callers to report for a shard change.
    """

    def __init__(self, counter: CallCounter, changed: Callable[[ShardId], None]) -> None:
        self._counter = counter
        self._changed = changed
        self._windows: dict[ShardId, deque[CountedWindow]] = {}
        self._reported: dict[ShardId, Callers] = {}
        self._news: dict[ShardId, tuple[float, Callers]] = {}
        """The samples that are waiting to be reported, each with the size of its change."""
        self._due_ms = 0.0

    def callers(self, shard: ShardId) -> Callers:
        """Return the callers to report for a shard."""
        return self._reported.get(shard, ())

    def forget(self, shard: ShardId) -> None:
        """Discard a shard's sample after a leader change."""
        self._windows.pop(shard, None)
        self._reported.pop(shard, None)
        self._news.pop(shard, None)

    def sample(self, now_ms: float) -> Iterator[None]:
        """End the current window if that is due. Yields after each shard that was called."""
        if now_ms < self._due_ms:
            return
        self._due_ms = now_ms + WINDOW_MS
        for shard, calls in self._counter.take().items():
            self._add_window(shard, calls, now_ms)
            yield
        for shard in heapq.nlargest(REPORTED_MAX, self._news, key=lambda shard: self._news[shard][0]):
            _, self._reported[shard] = self._news.pop(shard)
            self._changed(shard)

    def _add_window(self, shard: ShardId, calls: dict[NodeId, int], now_ms: float) -> None:
        windows = self._windows.setdefault(shard, deque())
        windows.appendleft((now_ms, calls))
        total: Counter[NodeId] = Counter()
        for kept, (ended_ms, counted) in enumerate(windows):
            if ended_ms <= now_ms - 2 * WINDOW_MS and total.total() >= CALLS_MIN:
                self._windows[shard] = deque(list(windows)[:kept])
                break
            total.update(counted)

        self._news.pop(shard, None)
        if total.total() >= CALLS_MIN:
            callers = tuple(sorted(total.most_common(GATEWAYS_MAX)))
            change = _change(self.callers(shard), callers)
            if change >= REPORTED_CHANGE:
                self._news[shard] = (change, callers)


def _change(before: Callers, after: Callers) -> float:
    """Return the fraction of the calls that has moved to other gateways. A much larger or smaller sample counts as a change."""
    calls_before = sum(calls for _, calls in before)
    calls_after = sum(calls for _, calls in after)
    assert calls_after > 0, "only a sample with enough calls is compared"

    shares_before = {gateway: calls / calls_before for gateway, calls in before}
    moved = sum(max(0.0, calls / calls_after - shares_before.get(gateway, 0.0)) for gateway, calls in after)
    is_resized = max(calls_before, calls_after) >= 2 * min(calls_before, calls_after)
    if is_resized:
        return max(moved, REPORTED_CHANGE)
    return moved
