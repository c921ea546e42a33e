"""Decides when to replace the connections to a peer that seem to have failed.

A paused or partitioned peer looks like one whose connections a firewall has forgotten. Closing its connections would gain
nothing, and would lose what is in flight. The node therefore probes the peer first.

Invariant: connections are replaced only if they still fail a while after the peer has answered on a new one, and at most once
per BACKOFF_TIMEOUTS_MIN election timeouts.
"""

from __future__ import annotations

import enum
import math
from typing import Final

BACKOFF_TIMEOUTS_MIN: Final = 2
BACKOFF_TIMEOUTS_MAX: Final = 8
"""The range of the pause after a redial, in election timeouts. It doubles with each one."""
GRACE_TIMEOUTS: Final = 0.25
"""The time that a peer gets, after a pause, to catch up on its old connections. A round trip is added."""


class Remedy(enum.Enum):
    """What to do about the connections to a peer."""

    WAIT = enum.auto()
    PROBE = enum.auto()
    REDIAL = enum.auto()


class Redials:
    """The schedule of probes and redials for one peer.

    timeout_ms: the election timeout.
    """

    __slots__ = ("_answered_ms", "_backoff", "_probed_ms", "_resumes_ms", "_timeout_ms")

    def __init__(self, timeout_ms: float) -> None:
        self._timeout_ms = timeout_ms
        self._probed_ms: float | None = None
        self._answered_ms: float | None = None
        self._resumes_ms = -math.inf
        self._backoff = BACKOFF_TIMEOUTS_MIN

    def postpone(self, now_ms: float) -> None:
        """Begin the longest pause."""
        self._resumes_ms = now_ms + BACKOFF_TIMEOUTS_MAX * self._timeout_ms

    def step(self, *, failing: bool, answered: bool, round_trip_ms: float, now_ms: float) -> Remedy:
        """Return what to do now. answered: whether the peer has answered the latest probe."""
        if not failing or now_ms < self._resumes_ms:
            self._probed_ms = None
            self._answered_ms = None
            return Remedy.WAIT

        if self._answered_ms is None and answered and self._probed_ms is not None:
            self._answered_ms = now_ms
        if self._answered_ms is None:
            if self._probed_ms is not None and now_ms < self._probed_ms + self._timeout_ms:
                return Remedy.WAIT
            self._probed_ms = now_ms
            return Remedy.PROBE

        if now_ms < self._answered_ms + GRACE_TIMEOUTS * self._timeout_ms + round_trip_ms:
            return Remedy.WAIT

        assert self._probed_ms is not None, "only the answer to a probe leads to a redial"
        self._probed_ms = None
        self._answered_ms = None
        self._resumes_ms = now_ms + self._backoff * self._timeout_ms
        self._backoff = min(2 * self._backoff, BACKOFF_TIMEOUTS_MAX)
        return Remedy.REDIAL
