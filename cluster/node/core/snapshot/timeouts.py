"""A retransmission timeout that adapts to the round-trip time. Callers pass the time in monotonic milliseconds."""

from __future__ import annotations

from cluster.node.core.bulk_links import Wait

DOUBLINGS_MAX = 16


class AdaptiveTimeout:
    """A retransmission timeout that adapts to the observed round-trip time.

    The timeout is three times the smoothed round-trip time, and at least `least_ms`. It doubles with each retry, up to
    `most_ms`. Retried requests are not measured, because it is unknown which attempt was answered (Karn's algorithm). On a
    slow or busy link, the request's `Wait` extends the timeout.
    """

    __slots__ = ("_asked_ms", "_least_ms", "_most_ms", "_smoothed_ms", "_wait", "repeats")

    def __init__(self, least_ms: float, most_ms: float) -> None:
        assert 0 < least_ms <= most_ms, "the minimum timeout must be positive and at most the maximum"
        self._least_ms = least_ms
        self._most_ms = most_ms
        self._smoothed_ms = 0.0
        self._asked_ms = 0.0
        self._wait: Wait | None = None
        self.repeats = 0

    def record_request(self, now_ms: float, wait: Wait | None = None, *, again: bool = False) -> None:
        """Record that a request is being sent. `again` marks it as a retry."""
        self.repeats = min(self.repeats + 1, DOUBLINGS_MAX) if again else 0
        self._asked_ms = now_ms
        self._wait = wait

    def record_response(self, now_ms: float) -> None:
        if self.repeats == 0:
            took_ms = now_ms - self._asked_ms
            self._smoothed_ms += (took_ms - self._smoothed_ms) * (0.25 if self._smoothed_ms else 1.0)

    @property
    def ends_ms(self) -> float:
        """When the outstanding request times out."""
        wait_ms = max(self._least_ms, 3 * self._smoothed_ms) * (1 << self.repeats)
        extension_ms = 0.0 if self._wait is None else self._wait.extension_ms
        return self._asked_ms + min(wait_ms, self._most_ms) + extension_ms
