"""The time for what must not look old one day: ids of sessions, and the ends of invitations.

A document that has forgotten a session refuses all unknown ones that are as old (`cluster.session.table`). If clocks were ahead
and are set right, new sessions would look older than those from before, and new clients could not write. So this time never
goes back, on no node: it is at least that of every entry that was applied here, and that of every peer. While it is ahead of
the clocks, peers are told and it is stored.

It passes at full speed also then, because clients reckon it by clocks of their own. So it stays ahead for good, also if only
one clock was. Compare it with no other time.
"""

from __future__ import annotations

from typing import Final

from cluster.core.clocks import Clocks
from cluster.session.identity import AHEAD_MS_MAX

AHEAD_MS: Final = 1_000.0
"""Up to here the time is close enough to the clocks. Peers need not be told, and nothing is stored."""


class ClusterTime:
    """stored_ms: what the last process of this node stored. All `now_ms` are those of the monotonic clock."""

    def __init__(self, clocks: Clocks, stored_ms: int) -> None:
        self._clocks = clocks
        self._stored_ms = stored_ms
        self._restored = False
        self._offset_ms = 0.0
        """This time minus the monotonic clock. It never falls."""

    def read(self, now_ms: float) -> int:
        """The time, Unix milliseconds."""
        self._offset_ms = max(self._offset_ms, self._clocks.agreed_ms)
        return int(now_ms + self._offset_ms)

    def raise_to(self, time_ms: int, now_ms: float) -> None:
        """An entry has this time, or a peer."""
        self._offset_ms = max(self._offset_ms, time_ms - now_ms)

    def sessions_refused(self, until_ms: int, now_ms: float) -> None:
        """A document refuses sessions up to `until_ms`. If that is far ahead, all nodes have lost a time that was ahead, for
        example in a power cut.

        Clients can bring it ahead by AHEAD_MS_MAX, and a little more at a gateway that is ahead of this node. That must not
        count: they could repeat it, and put the time forward for ever.
        """
        if until_ms > self.read(now_ms) + 2 * AHEAD_MS_MAX:
            self.raise_to(until_ms, now_ms)

    def restore(self) -> None:
        """The clocks of this node were read for the first time: go on as far ahead of them as before."""
        if self._stored_ms and not self._restored:
            self._offset_ms = max(self._offset_ms, self._clocks.agreed_ms + self._stored_ms)
        self._restored = True

    def news(self, now_ms: float) -> int:
        """What peers must be told; 0 while no clock that is known here is behind it. Peers may not know all of them."""
        return int(now_ms + self._offset_ms) if self._offset_ms - self._clocks.earliest_ms > AHEAD_MS else 0

    def to_store(self) -> int:
        """How far it is ahead of the clocks, if that must be stored for the next process of this node; else 0."""
        if self.ahead_ms <= self._stored_ms + AHEAD_MS:
            return 0
        self._stored_ms = round(self.ahead_ms)
        return self._stored_ms

    @property
    def ahead_ms(self) -> float:
        """How far it is ahead of the clocks. People are shown times without that."""
        return self._offset_ms - self._clocks.agreed_ms
