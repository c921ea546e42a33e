"""Cluster time: a cluster-wide monotonic time for session IDs and the expiry of invitations.

A document that has evicted a session rejects all unknown sessions that are at least as old
(`cluster.foundation.session.table`). If the clocks were ahead and are then corrected, new sessions would appear older than
earlier ones, and new clients could not write. Cluster time therefore never decreases on any node: it is at least the time of
every locally applied entry and of every peer. While it is ahead of the wall clocks, the node persists its lead and sends it to
peers.

It always advances at full speed, because clients extrapolate it with their own clocks. Once ahead, it thus stays ahead
permanently, even if only one clock was wrong. Never compare it with any other time.
"""

from __future__ import annotations

from typing import Final

from cluster.foundation.session.identity import AHEAD_MS_MAX
from cluster.node.core.clocks import Clocks

AHEAD_MS: Final = 1_000.0
"""Cluster time is neither persisted nor sent to peers while it is at most this far ahead of the wall clocks."""


class ClusterTime:
    """This node's estimate of cluster time, which follows the wall clocks but never decreases.

    All `now_ms` arguments are monotonic times.

    stored_ms: how far cluster time was ahead of the wall clocks, as persisted by this node's previous process.
    """

    def __init__(self, clocks: Clocks, stored_ms: int) -> None:
        self._clocks = clocks
        self._stored_ms = stored_ms
        self._restored = False
        self._offset_ms = 0.0
        """Cluster time minus the monotonic clock. It never decreases."""

    def read(self, now_ms: float) -> int:
        """Return cluster time in Unix milliseconds."""
        self._offset_ms = max(self._offset_ms, self._clocks.agreed_ms)
        return int(now_ms + self._offset_ms)

    def raise_to(self, time_ms: int, now_ms: float) -> None:
        """Advance to at least `time_ms`, the time of an applied entry or of a peer."""
        self._offset_ms = max(self._offset_ms, time_ms - now_ms)

    def sessions_refused(self, until_ms: int, now_ms: float) -> None:
        """Handle a document that rejects sessions up to `until_ms`.

        If that is far in the future, cluster time was once ahead and all nodes have lost it, for example in a power failure.

        Clients can push `until_ms` ahead by AHEAD_MS_MAX, and slightly further through a gateway that is ahead of this node.
        Such a lead must be ignored, or clients could advance cluster time without bound by repeating this.
        """
        if until_ms > self.read(now_ms) + 2 * AHEAD_MS_MAX:
            self.raise_to(until_ms, now_ms)

    def restore(self) -> None:
        """Restore the persisted lead over the wall clocks, after the local clocks are first read."""
        if self._stored_ms and not self._restored:
            self._offset_ms = max(self._offset_ms, self._clocks.agreed_ms + self._stored_ms)
        self._restored = True

    def news(self, now_ms: float) -> int:
        """Return the time to send to peers, or 0 if no known clock lags behind it. Peers may not know all of these clocks."""
        return int(now_ms + self._offset_ms) if self._offset_ms - self._clocks.earliest_ms > AHEAD_MS else 0

    def to_store(self) -> int:
        """Return the lead over the wall clocks if it has grown enough to be persisted, or 0."""
        if self.ahead_ms <= self._stored_ms + AHEAD_MS:
            return 0
        self._stored_ms = round(self.ahead_ms)
        return self._stored_ms

    @property
    def ahead_ms(self) -> float:
        """The lead over the wall clocks. It is subtracted from times that are displayed to users."""
        return self._offset_ms - self._clocks.agreed_ms
