"""Records failures of document code on this node for `moot space errors`, the metrics and the log.

Invariant: a log line contains the error ID that the client received, and none of the message's contents.
"""

from __future__ import annotations

import itertools
import logging
from collections import Counter, deque
from collections.abc import Callable, Reversible
from dataclasses import replace
from typing import Final

from cluster.errors import shortened
from cluster.foundation.logs import error_format, log_event
from cluster.shard.model.failures import HandlerFailure

KEPT_MAX: Final = 1000
FAILURE_BYTES_MIN: Final = 4096
"""The size that a smaller failure counts as, so that the limit on bytes also limits the number."""
KEPT_BYTES_MAX: Final = KEPT_MAX * FAILURE_BYTES_MIN
KEPT_MS: Final = 30 * 86_400_000
"""A failure may quote erased data, so it must expire before the date that the erasure prints."""
LOGGED_EVERY_MS: Final = 1000.0
"""Rate-limits the log, because code can fail on every message."""
_log = logging.getLogger(__name__)


class HandlerFailures:
    """A record of the failures of document code on this node.

    When the record is full, the space that occupies the most loses its oldest failure. Every space thus keeps an equal share,
    and may use what the others leave.

    recent: the retained failures, oldest first.
    by_space: the number of failures in each space since startup.
    flows: for each space, how many of those failures block a flow until its code is fixed.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self._kept: dict[int, HandlerFailure] = {}
        self._serials = itertools.count()
        self._serials_by_space: dict[str, deque[int]] = {}
        self._bytes_by_space: Counter[str] = Counter()
        self.recent: Reversible[HandlerFailure] = self._kept.values()
        self.by_space: Counter[str] = Counter()
        self.flows: Counter[str] = Counter()
        self._clock = clock
        self._logged_ms = float("-inf")
        self._unlogged = 0

    def note(self, failure: HandlerFailure) -> None:
        """Record a failure, and log it subject to the rate limit."""
        space = failure.document.space
        self._keep(replace(failure, traceback=shortened(failure.traceback)))
        self.by_space[space] += 1
        self.flows[space] += failure.flow_waits
        if self._clock() - self._logged_ms < LOGGED_EVERY_MS:
            self._unlogged += 1
            return
        fields = {"space": space, "channel": failure.channel, "request": failure.error_id, "trace": failure.trace}
        _log.warning(
            f"the code of space %(space)s failed in %(channel)s ({error_format(failure.trace)}, %(before)d earlier failures "
            "not logged); see `moot space errors`",
            log_event("code_failed", **fields, before=self._unlogged),
        )
        self._logged_ms = self._clock()
        self._unlogged = 0

    def expire(self, wall_ms: int) -> None:
        """Drop the failures that are older than KEPT_MS."""
        failures = list(self._kept.values())
        self._kept.clear()
        self._serials_by_space.clear()
        self._bytes_by_space.clear()
        for failure in failures:
            if wall_ms - failure.time_ms < KEPT_MS:
                self._keep(failure)

    def _keep(self, failure: HandlerFailure) -> None:
        space = failure.document.space
        serial = next(self._serials)
        sizes = self._bytes_by_space
        self._kept[serial] = failure
        self._serials_by_space.setdefault(space, deque()).append(serial)
        sizes[space] += _size_of(failure)
        while sizes.total() > KEPT_BYTES_MAX:
            [(largest, _)] = sizes.most_common(1)
            sizes[largest] -= _size_of(self._kept.pop(self._serials_by_space[largest].popleft()))
            if not sizes[largest]:
                del sizes[largest], self._serials_by_space[largest]


def _size_of(failure: HandlerFailure) -> int:
    texts = (failure.error_id, *failure.document, failure.channel, failure.sender, failure.traceback, failure.trace)
    return max(FAILURE_BYTES_MIN, sum([len(text.encode(errors="replace")) for text in texts]))
