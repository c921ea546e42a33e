"""Records failures of document code on this node for `moot space errors`, the metrics and the log.

Invariant: a log line contains the error ID that the client received, and none of the message's contents.
"""

from __future__ import annotations

import logging
from collections import Counter, deque
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from cluster.errors import shortened
from cluster.logs import log_event, named
from cluster.shard.apply.applier import HandlerFailure

KEPT_MAX: Final = 1000
LOGGED_EVERY_MS: Final = 1000.0
"""Rate-limits the log, because code can fail on every message."""
_log = logging.getLogger(__name__)


class HandlerFailures:
    """A record of the failures of document code on this node.

    recent: the latest failures, oldest first.
    by_space: the number of failures in each space since startup.
    flows: for each space, how many of those failures block a flow until its code is fixed.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self.recent: deque[HandlerFailure] = deque(maxlen=KEPT_MAX)
        self.by_space: Counter[str] = Counter()
        self.flows: Counter[str] = Counter()
        self._clock = clock
        self._logged_ms = float("-inf")
        self._unlogged = 0

    def note(self, failure: HandlerFailure) -> None:
        """Record a failure, and log it subject to the rate limit."""
        space = failure.document.space
        self.recent.append(replace(failure, traceback=shortened(failure.traceback)))
        self.by_space[space] += 1
        self.flows[space] += failure.flow_waits
        if self._clock() - self._logged_ms < LOGGED_EVERY_MS:
            self._unlogged += 1
            return
        place = {"space": space, "channel": failure.channel, "request": failure.error_id, "trace": failure.trace}
        _log.warning(
            f"the code of space %(space)s failed in %(channel)s ({named(failure.trace)}, %(before)d earlier failures not "
            "logged); see moot space errors",
            log_event("code_failed", **place, before=self._unlogged),
        )
        self._logged_ms, self._unlogged = self._clock(), 0
