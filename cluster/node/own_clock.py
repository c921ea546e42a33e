"""Tells the log of this machine that its clock is wrong, and what that costs.

The other nodes only see that something is wrong with this one. In a secure cluster they drop its gossip from a minute on
(`cluster.security.sealing`), and take it for dead.
"""

from __future__ import annotations

import logging
from typing import Final

from cluster.core.clocks import RESIGN_OFF_MS, Clocks
from cluster.logs import log_event
from cluster.overview.words import duration

RIGHT_MS: Final = RESIGN_OFF_MS / 2
"""Below this the clock counts as right again, so that one at the limit is not reported again and again."""
_log = logging.getLogger(__name__)


class OwnClock:
    """clocks: what this node knows of all clocks."""

    def __init__(self, clocks: Clocks) -> None:
        self._clocks = clocks
        self._wrong = False

    def look(self, nodes: int) -> None:
        """Compare the clock with the others, and log it if it went wrong or is right again. nodes: how many the cluster has."""
        if not self._clocks.off and not self._wrong:
            return
        ahead_ms = self._clocks.own_ahead_ms(nodes)
        if ahead_ms is None:
            return
        if not self._wrong and abs(ahead_ms) > RESIGN_OFF_MS:
            self._wrong = True
            _log.warning(
                "the clock of this machine is %(by)s %(direction)s those of the other nodes: set it (chrony, timedatectl); "
                "until then this node leads nothing, and others may take it for dead",
                log_event(
                    "clock_wrong",
                    ahead_ms=round(ahead_ms),
                    by=duration(abs(ahead_ms)),
                    direction="ahead of" if ahead_ms > 0 else "behind",
                ),
            )
        elif self._wrong and abs(ahead_ms) < RIGHT_MS:
            self._wrong = False
            _log.info("the clock of this machine is right again", log_event("clock_right"))
