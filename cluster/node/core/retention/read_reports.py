"""Reports this node's `UnloggedReads` to the leaders of their documents, so that the documents do not expire early.

Invariant: each unlogged document is unsent, in flight, or waiting for a retry.
"""

from __future__ import annotations

import math
from collections import deque
from typing import Final

from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.ids import Name
from cluster.node.core.clients.streams import Streams
from cluster.node.core.context import CoreContext
from cluster.shard.model.entries import TIME_PRINCIPAL

REPORTS_AT_ONCE: Final = 256
"""The maximum number of reports per turn, and of retries per `RETRY_MS`. An outage may leave many documents unlogged."""
RETRY_MS: Final = 1_000.0


class ReadReports:
    """The background task that sends a RENEW operation for each unlogged document, until a leader has logged the read."""

    def __init__(self, context: CoreContext, streams: Streams) -> None:
        self._schedule = context.schedule
        self._streams = streams
        self._unlogged = context.unlogged_reads
        self._unlogged.wake = self._wake
        self._number = 0
        """The number of the internal stream that carries the reports."""
        self._last_id = 0
        self._in_flight: dict[int, tuple[Name, int]] = {}
        """The document and the time of the read, by operation ID."""
        self._failed: deque[Name] = deque()
        self.deadline_ms = math.inf

    def _wake(self) -> None:
        self._schedule.tasks_due = True

    @property
    def busy(self) -> bool:
        """See BackgroundTask."""
        return bool(self._unlogged.unsent)

    def tick(self, now_ms: float) -> None:
        """See BackgroundTask."""
        unsent = self._unlogged.unsent
        if now_ms >= self.deadline_ms:
            unsent.extend(_take_batch(self._failed))
            self.deadline_ms = now_ms + RETRY_MS if self._failed else math.inf
        if not unsent:
            return
        if not self._number:
            self._number = self._streams.open(self._handle_replies)
        self._streams.submit(self._number, [self._report(name) for name in _take_batch(unsent)], now_ms)

    def _report(self, name: Name) -> Operation:
        self._last_id += 1
        report = Operation(self._last_id, Kind.RENEW.value, *name, TIME_PRINCIPAL)
        report.read_ms = self._unlogged.read_ms[name]
        self._in_flight[report.id] = (name, report.read_ms)
        return report

    def _handle_replies(self, _: int, events: list[Reply | Delta], now_ms: float) -> None:
        for reply in events:
            assert isinstance(reply, Reply), "this stream has no watches"
            name, read_ms = self._in_flight.pop(reply.id)
            if reply.failure is None or not reply.failure.retryable:
                self._unlogged.settle(name, read_ms)
            else:
                self._failed.append(name)
                self.deadline_ms = min(self.deadline_ms, now_ms + RETRY_MS)


def _take_batch(names: deque[Name]) -> list[Name]:
    return [names.popleft() for _ in range(min(len(names), REPORTS_AT_ONCE))]
