"""A token bucket that limits bytes per second, and a retransmission timeout that adapts to the round-trip time.

Neither reads a clock: callers pass the time in monotonic milliseconds.

Invariant: in any period, a bucket admits at most its rate times that period, plus one burst and one frame.
"""

from __future__ import annotations

from cluster.node.core.bulk_links import Wait

DOUBLINGS_MAX = 16


class TokenBucket:
    """A token bucket that limits the bytes sent per second.

    A frame may be sent whenever the token count is positive. The frame's size is subtracted afterward, and may make the count
    negative. A frame that is larger than `burst_bytes` is therefore never blocked, but it delays the next frame.

    bytes_per_second: the refill rate, which must be positive.
    burst_bytes: the maximum token count, which must be positive.
    """

    __slots__ = ("_balance", "_burst", "_per_ms", "_since_ms", "charged")

    def __init__(self, bytes_per_second: float, burst_bytes: float, now_ms: float) -> None:
        assert bytes_per_second > 0, "the rate must be positive"
        assert burst_bytes > 0, "the burst size must be positive"
        self._per_ms = bytes_per_second / 1000
        self._burst = float(burst_bytes)
        self._balance = float(burst_bytes)
        self._since_ms = now_ms
        self.charged = 0
        """The total number of bytes charged."""

    def ready_at_ms(self, now_ms: float) -> float:
        """Return when the next frame may be sent, which is `now_ms` if it need not wait."""
        self._earn(now_ms)
        return now_ms if self._balance > 0 else now_ms + (1 - self._balance) / self._per_ms

    def charge(self, size: int, now_ms: float) -> None:
        """Charge for a frame of `size` bytes that is being sent."""
        self._earn(now_ms)
        self._balance -= size
        self.charged += size

    def _earn(self, now_ms: float) -> None:
        passed_ms = max(0.0, now_ms - self._since_ms)
        self._balance = min(self._burst, self._balance + passed_ms * self._per_ms)
        self._since_ms = max(self._since_ms, now_ms)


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
