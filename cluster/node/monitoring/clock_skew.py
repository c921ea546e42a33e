"""Logs a warning when this machine's clock is skewed, and explains the consequences.

Other nodes see only the symptoms. In a secure cluster, they drop this node's gossip once the skew reaches a minute
(`cluster.foundation.security.gossip_encryption`), and then consider it dead.
"""

from __future__ import annotations

import logging
from typing import Final

from cluster.foundation.humanize import duration
from cluster.foundation.logs import log_event
from cluster.node.core.clocks import RESIGN_OFF_MS, Clocks

RIGHT_MS: Final = RESIGN_OFF_MS / 2
"""The skew below which the clock counts as correct again. The hysteresis prevents repeated warnings near the limit."""
_log = logging.getLogger(__name__)


class ClockSkewMonitor:
    """A monitor that logs the skew of this machine's clock relative to the other nodes.

    clocks: this node's estimates of the clock offsets.
    """

    def __init__(self, clocks: Clocks) -> None:
        self._clocks = clocks
        self._wrong = False

    def look(self, nodes: int) -> None:
        """Log when the clock becomes skewed or recovers. nodes: the size of the cluster."""
        if not self._clocks.off and not self._wrong:
            return
        ahead_ms = self._clocks.own_ahead_ms(nodes)
        if ahead_ms is None:
            return

        if not self._wrong and abs(ahead_ms) > RESIGN_OFF_MS:
            self._wrong = True
            _log.warning(
                "the clock of this machine is %(by)s %(direction)s the other nodes; until it is synchronized (chrony, "
                "timedatectl), this node leads no shards and peers may consider it dead",
                log_event(
                    "clock_wrong",
                    ahead_ms=round(ahead_ms),
                    by=duration(abs(ahead_ms)),
                    direction="ahead of" if ahead_ms > 0 else "behind",
                ),
            )
        elif self._wrong and abs(ahead_ms) < RIGHT_MS:
            self._wrong = False
            _log.info("the clock of this machine is synchronized again", log_event("clock_right"))
