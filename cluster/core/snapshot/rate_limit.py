"""A token bucket that limits bytes per second, and a timeout that adapts to how long answers take.

Neither reads a clock: every method gets the time, in monotonic milliseconds.

Invariant: in any period, a bucket lets through at most what its rate allows for the period, plus one burst and one frame.
"""

from __future__ import annotations

DOUBLINGS_MAX = 16


class TokenBucket:
    """A frame may leave while the balance is positive. Its size is charged afterwards and may make the balance negative. So a
    frame that is larger than the burst is not stuck; the next one waits longer.

    bytes_per_second: the rate. burst_bytes: the highest balance, which is reached while nothing is sent. Both are above zero.
    """

    __slots__ = ("_balance", "_burst", "_per_ms", "_since_ms", "charged")

    def __init__(self, bytes_per_second: float, burst_bytes: float, now_ms: float) -> None:
        assert bytes_per_second > 0, "a rate is positive"
        assert burst_bytes > 0, "a burst is positive"
        self._per_ms = bytes_per_second / 1000
        self._burst = float(burst_bytes)
        self._balance = float(burst_bytes)
        self._since_ms = now_ms
        self.charged = 0
        """All bytes that were ever charged."""

    def ready_at_ms(self, now_ms: float) -> float:
        """When the next frame may leave; `now_ms` if it may leave now."""
        self._earn(now_ms)
        return now_ms if self._balance > 0 else now_ms + (1 - self._balance) / self._per_ms

    def charge(self, size: int, now_ms: float) -> None:
        """A frame of `size` bytes leaves now."""
        self._earn(now_ms)
        self._balance -= size
        self.charged += size

    def _earn(self, now_ms: float) -> None:
        passed_ms = max(0.0, now_ms - self._since_ms)
        self._balance = min(self._burst, self._balance + passed_ms * self._per_ms)
        self._since_ms = max(self._since_ms, now_ms)


class AdaptiveTimeout:
    """How long to wait for an answer before the request is repeated: three times the smoothed answer time, at least `least_ms`.
    It doubles with every repeat, up to `most_ms`.

    Only answers to requests that were not repeated are measured (Karn 1987). Otherwise it is unknown which request was
    answered.
    """

    __slots__ = ("_asked_ms", "_least_ms", "_most_ms", "_smoothed_ms", "repeats")

    def __init__(self, least_ms: float, most_ms: float) -> None:
        assert 0 < least_ms <= most_ms, "patience has bounds"
        self._least_ms = least_ms
        self._most_ms = most_ms
        self._smoothed_ms = 0.0
        self._asked_ms = 0.0
        self.repeats = 0

    def asked(self, now_ms: float, *, again: bool = False) -> None:
        """A request leaves now. again: it repeats the last one."""
        self.repeats = min(self.repeats + 1, DOUBLINGS_MAX) if again else 0
        self._asked_ms = now_ms

    def answered(self, now_ms: float) -> None:
        """The answer came."""
        if self.repeats == 0:
            took_ms = now_ms - self._asked_ms
            self._smoothed_ms += (took_ms - self._smoothed_ms) * (0.25 if self._smoothed_ms else 1.0)

    @property
    def ends_ms(self) -> float:
        """When to repeat the request."""
        wait_ms = max(self._least_ms, 3 * self._smoothed_ms) * (1 << self.repeats)
        return self._asked_ms + min(wait_ms, self._most_ms)
