"""Records call latency, from a call's arrival at this node to its response, wherever the shard's leader is.

Latencies are counted in exponential buckets, each about a fifth wider than the previous one. Percentiles are therefore accurate
to about a tenth, and the counts of several nodes can be summed.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from cluster.foundation.session.operations import Delta, Operation, Reply
from cluster.shard.accounting.recent_work import SlidingWindow

RANGES_PER_OCTAVE: Final = 4
OCTAVES: Final = 22
FIRST_MS: Final = 0.03125
BOUNDS_MS: Final = [FIRST_MS * 2 ** (place / RANGES_PER_OCTAVE) for place in range(OCTAVES * RANGES_PER_OCTAVE + 1)]
"""The upper bound of each bucket, from 31 µs to two minutes. One more bucket holds all longer durations."""


class LatencyHistogram:
    """A latency histogram, such as the one for all client calls of a node.

    total_ms: the sum of all recorded latencies.
    refused: the number of calls rejected with a retryable error (no leader, no capacity or no quorum). They are excluded from
    the histogram, because fast rejections would skew it.
    """

    def __init__(self) -> None:
        self._counts = [0] * (len(BOUNDS_MS) + 1)
        self._recent: SlidingWindow[dict[int, int]] = SlidingWindow(dict)
        self.total_ms = 0.0
        self.refused = 0

    def note(self, took_ms: float, count: int, now_ms: float) -> None:
        """Record `count` calls that have just completed with a latency of `took_ms`."""
        bucket = bisect_left(BOUNDS_MS, took_ms)
        self._counts[bucket] += count
        self.total_ms += took_ms * count
        recent = self._recent.now(now_ms / 1000)
        recent[bucket] = recent.get(bucket, 0) + count

    def percentile(self, part: float, now_ms: float) -> tuple[int, float]:
        """Return the number of recent calls, and their latency at the quantile `part`."""
        counts: Counter[int] = Counter()
        for recent in self._recent.recent(now_ms / 1000)[1]:
            counts.update(recent)
        total = counts.total()
        below = 0
        for bucket in sorted(counts):
            below += counts[bucket]
            if below >= part * total:
                return total, BOUNDS_MS[min(bucket, len(BOUNDS_MS) - 1)]
        return 0, 0.0

    def ranges(self) -> list[tuple[float, int]]:
        """Return the upper bound and the count of each non-empty bucket."""
        longest = [*BOUNDS_MS, 2 * BOUNDS_MS[-1]]
        return [(ms, count) for ms, count in zip(longest, self._counts, strict=True) if count]

    def cumulative_buckets(self) -> Iterator[tuple[float, int]]:
        """Yield cumulative buckets for Prometheus as (seconds, count), one for each doubling of the latency."""
        total = 0
        for bucket, count in enumerate(self._counts):
            total += count
            if bucket == len(BOUNDS_MS):
                yield float("inf"), total
            elif bucket % RANGES_PER_OCTAVE == 0:
                yield BOUNDS_MS[bucket] / 1000, total


class InFlightCalls:
    """A tracker of the in-flight calls of one stream, which records their latency when they complete."""

    def __init__(self, times: LatencyHistogram) -> None:
        self._times = times
        self._since_ms: dict[int, float] = {}

    def since_ms(self, call: int, now_ms: float) -> float:
        """Return the arrival time of an in-flight call."""
        return self._since_ms.get(call, now_ms)

    def record_calls(self, operations: Sequence[Operation], now_ms: float) -> None:
        """Record the arrival of a batch of calls."""
        since_ms = self._since_ms
        for operation in operations:
            since_ms[operation.id] = now_ms

    def record_replies(self, events: Sequence[Reply | Delta], now_ms: float) -> None:
        """Record the replies in a batch of events. Consecutive calls that arrived together are recorded at once."""
        arrivals = self._since_ms
        together_ms = 0.0
        count = 0
        for event in events:
            if type(event) is not Reply or (since_ms := arrivals.pop(event.id, None)) is None:
                continue
            if event.failure is not None and event.failure.retryable:
                self._times.refused += 1
                continue
            if count and since_ms != together_ms:
                self._times.note(now_ms - together_ms, count, now_ms)
                count = 0
            together_ms = since_ms
            count += 1
        if count:
            self._times.note(now_ms - together_ms, count, now_ms)
