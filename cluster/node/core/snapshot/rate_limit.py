"""A token bucket that limits bytes per second. Callers pass the time in monotonic milliseconds.

Invariant: in any period, a bucket admits at most its rate times that period, plus one burst and one frame.
"""

from __future__ import annotations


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
