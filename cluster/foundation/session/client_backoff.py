"""Delays between retries, with exponential backoff and jitter."""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterator
from typing import Generic, TypeVar

from cluster.errors import NotLeader, StaleRoute
from cluster.foundation.session.operations import Failure

_MISROUTED = frozenset((NotLeader.reason, StaleRoute.reason))

T = TypeVar("T")


class RetryQueue(Generic[T]):
    """A timer queue of items that await a retry. The delay doubles with each failure, and is at least what the server requests.

    min_ms, max_ms: the bounds of a delay before jitter, which scales it by 0.5 to 1.5.
    jitter: returns random numbers, uniform in [0, 1).
    """

    __slots__ = ("_count", "_heap", "_jitter", "_max_ms", "_min_ms")

    def __init__(self, min_ms: int, max_ms: int, jitter: Callable[[], float]) -> None:
        self._min_ms = min_ms
        self._max_ms = max_ms
        self._jitter = jitter
        self._heap: list[tuple[float, int, T]] = []
        self._count = 0

    @property
    def next_ms(self) -> float | None:
        """When the earliest delay expires."""
        return self._heap[0][0] if self._heap else None

    def length_ms(self, failures: int, refusal: Failure | None) -> float:
        """The delay after this many consecutive failures.

        It is zero after a first failure that names the leader, because the gateway has then learned the leader too.
        """
        if failures <= 1 and refusal is not None and refusal.reason in _MISROUTED and refusal.details.get("leader"):
            return 0.0
        hint_ms = refusal.retry_after_ms if refusal is not None else 0
        doublings = min(max(failures - 1, 0), 16)
        return max(hint_ms, min(self._min_ms << doublings, self._max_ms) * (0.5 + self._jitter()))

    def add(self, until_ms: float, what: T) -> None:
        """Schedule `what` for `until_ms`."""
        self._count += 1
        heapq.heappush(self._heap, (until_ms, self._count, what))

    def pop_expired(self, now_ms: float) -> Iterator[T]:
        """Remove and yield the items whose delay has expired, in order."""
        while self._heap and self._heap[0][0] <= now_ms:
            yield heapq.heappop(self._heap)[2]
