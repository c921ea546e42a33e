"""A shard's time, which follows its leader's wall clock but never goes backward or stops.

When a wall clock that was ahead is corrected, the shard's time is ahead of it. The time then advances with the monotonic clock,
so alarms still fire and leases still expire. It runs slightly slow until the wall clock has caught up; otherwise documents
would stay ahead permanently, and work scheduled for a time of day would always run early. An operator can slow it further to
converge sooner. Setting it back would contradict the times that documents have stored and at which alarms have fired.
"""

from __future__ import annotations

from typing import Final

SLEWED: Final = 0.9
"""The rate while the shard's time is ahead of the wall clock. An hour then lasts 67 minutes, and a two-hour lead takes 20 hours
to absorb.
"""

SLOWEST: Final = 0.1
"""The lowest rate that an operator can choose. It is above zero so that timers still fire."""


class SlewedClock:
    """A monotonic source of Unix time that follows the wall clock, and slews instead of stepping backward.

    Every `now_ms` parameter is a reading of the monotonic clock.

    time_ms: the initial time, in Unix milliseconds.
    speed: the rate at which the time advances while it is ahead of the wall clock.
    """

    __slots__ = ("_at_ms", "_time_ms", "speed")

    def __init__(self, time_ms: float, now_ms: float) -> None:
        self.speed = SLEWED
        self._time_ms = time_ms
        self._at_ms = now_ms
        """The monotonic time at which the clock read `_time_ms`."""

    @property
    def last_ms(self) -> int:
        """The last recorded time, which is the lower bound for all later readings."""
        return int(self._time_ms)

    def read(self, now_ms: float, wall_ms: float) -> int:
        """Return the current time, given the wall clock `wall_ms`."""
        return int(self._read(now_ms, wall_ms))

    def keep(self, now_ms: float, wall_ms: float) -> int:
        """Read the time and record it, so that no later reading is earlier, whatever the wall clock does."""
        self._time_ms = self._read(now_ms, wall_ms)  # keep fractions: it is read more than once per millisecond
        self._at_ms = max(self._at_ms, now_ms)
        if self._time_ms == wall_ms:
            self.speed = SLEWED  # the wall clock has caught up, so the operator's rate no longer applies
        return int(self._time_ms)

    def slow_down(self, speed: float, now_ms: float) -> None:
        """Advance at this rate from now until the wall clock has caught up. Time that has already elapsed is unaffected."""
        self._time_ms = self._read(now_ms, 0.0)
        self._at_ms = max(self._at_ms, now_ms)
        self.speed = speed

    def raise_to(self, time_ms: int, now_ms: float) -> None:
        """Advance the clock to at least the timestamp of an entry from another leader."""
        if time_ms > self._read(now_ms, 0.0):
            self._time_ms = time_ms
            self._at_ms = now_ms

    def reaches_ms(self, time_ms: float) -> float:
        """Return the latest monotonic time by which the clock reaches `time_ms`."""
        return self._at_ms + (time_ms - self._time_ms) / self.speed

    def _read(self, now_ms: float, wall_ms: float) -> float:
        return max(wall_ms, self._time_ms, self._time_ms + self.speed * (now_ms - self._at_ms))
