"""Exponential backoff for documents whose background commands or views keep exhausting their step budget.

A client that receives `BUDGET_EXCEEDED` stops sending, but nothing stops an alarm or a viewer. Failures are counted per
document. The delay applies only to the principal for whom the code ran, so one viewer cannot lock out the others. It is a
multiple of the wasted time, so a small budget causes only a short delay.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from cluster.ids import Name

FAILURES_TOLERATED: Final = 2
"""The number of exhausted budgets that cause no delay."""
DELAY_MS_MAX: Final = 60_000.0
RESET_MS: Final = 60_000.0
"""A document's count is reset if no budget is exhausted for this long after its last delay."""


class BackedOff(NamedTuple):
    """A document that is backing off.

    cause: the kind of code that last exhausted its budget.
    failures: the number of exhausted budgets since the count was reset.
    """

    document: Name
    cause: str
    failures: int
    delay_ms: float


@dataclass(slots=True)
class _Streak:
    """The recent failures of one document. `until_ms` has the end of each principal's delay."""

    latest: BackedOff
    resets_ms: float
    until_ms: dict[str, float] = field(default_factory=dict)


class Backoffs:
    """The documents on one node that have recently exhausted a budget.

    streaks: ordered by their last failure. Callers may skip `until_ms` while it is empty.
    """

    __slots__ = ("streaks",)

    def __init__(self) -> None:
        self.streaks: dict[Name, _Streak] = {}

    def record_exhaustion(self, document: Name, principal: str, cause: str, now_ms: float, took_ms: float) -> None:
        """Record a run that has exhausted its budget after `took_ms`."""
        self._expire(now_ms - took_ms)
        before = self.streaks.pop(document, None)
        if before is not None and before.resets_ms < now_ms - took_ms:
            before = None
        failures = 1 if before is None else before.latest.failures + 1
        excess = failures - FAILURES_TOLERATED
        delay_ms = min(took_ms * 2.0 ** min(excess, 32), DELAY_MS_MAX) if excess > 0 else 0.0
        delayed = {} if before is None else {who: at_ms for who, at_ms in before.until_ms.items() if at_ms > now_ms}
        latest = BackedOff(document, cause, failures, delay_ms)
        self.streaks[document] = _Streak(latest, now_ms + delay_ms + RESET_MS, delayed | {principal: now_ms + delay_ms})

    def until_ms(self, document: Name, principal: str) -> float:
        """Return when the document's code may next run for this principal."""
        streak = self.streaks.get(document)
        return -math.inf if streak is None else streak.until_ms.get(principal, -math.inf)

    def current(self, now_ms: float) -> list[BackedOff]:
        """Return the documents that are backing off, including those that are between two delays."""
        self._expire(now_ms)
        return [each.latest for each in self.streaks.values() if each.latest.delay_ms and each.resets_ms >= now_ms]

    def forget(self, space: str) -> None:
        """End all delays in a space, because its code has changed."""
        self.streaks = {name: streak for name, streak in self.streaks.items() if name[0] != space}

    def _expire(self, now_ms: float) -> None:
        while self.streaks and self.streaks[oldest := next(iter(self.streaks))].resets_ms < now_ms:
            del self.streaks[oldest]
