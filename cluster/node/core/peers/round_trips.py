"""Estimates the network's round trip to a peer from heartbeats.

A busy node delays some replies, which says nothing about the network. The estimate is therefore the minimum of the recent
samples, as in BBR. It follows a shorter path at once, and a longer one within two periods.
"""

from __future__ import annotations

import math
from typing import Final

PERIOD_MS: Final = 500.0
"""The samples of the current and the previous period count. A period spans several heartbeats."""


class RoundTrip:
    """The estimated round trip to one peer.

    ms: the estimate, or 0 before the first sample.
    """

    __slots__ = ("_current_ms", "_ends_ms", "ms")

    def __init__(self) -> None:
        self.ms = 0.0
        self._current_ms = math.inf
        self._ends_ms = -math.inf

    def record(self, sample_ms: float, now_ms: float) -> None:
        """Add the time from a heartbeat to its reply, without the time for which the peer held the reply back."""
        if now_ms >= self._ends_ms:
            self.ms = self._current_ms
            self._current_ms = math.inf
            self._ends_ms = now_ms + PERIOD_MS
        self._current_ms = min(self._current_ms, max(0.0, sample_ms))
        self.ms = min(self.ms, self._current_ms)
