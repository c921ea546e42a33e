"""Lifeguard's local health: a node that is itself slow waits longer before it accuses others."""

from __future__ import annotations

from typing import Final

SCORE_MAX: Final = 8
STALL_MS_MIN: Final = 100
"""Shorter process stalls are ignored."""


class LocalHealth:
    """Lifeguard's local health score, from 0 (healthy) to SCORE_MAX. The probe period and timeout are multiplied by score + 1.

    Each acknowledged probe lowers the score by 1. The score rises by 1 whenever:

    - a helper, which is a member that pings on this node's behalf, does not respond;
    - a probe that used no helpers fails;
    - this node has to refute a suspicion;
    - this process stalls.
    """

    __slots__ = ("_counted_ms", "score", "stalled_ms", "stalls")

    def __init__(self) -> None:
        self.score = 0
        self.stalls = 0
        self.stalled_ms = 0
        """The total duration of all stalls."""
        self._counted_ms = 0

    def adjust(self, delta: int) -> None:
        self.score = min(SCORE_MAX, max(0, self.score + delta))

    def scale(self, duration_ms: int) -> int:
        return duration_ms * (self.score + 1)

    def record_stall(self, since_ms: int, now_ms: int) -> int:
        """Record a stall from `since_ms` to `now_ms`. Returns the duration not counted before, or 0 if that is short.

        A late timer and the event loop may both report the same stall.
        """
        stalled_ms = now_ms - max(since_ms, self._counted_ms)
        if stalled_ms < STALL_MS_MIN:
            return 0
        self._counted_ms = now_ms
        self.stalls += 1
        self.stalled_ms += stalled_ms
        self.adjust(1)
        return stalled_ms
