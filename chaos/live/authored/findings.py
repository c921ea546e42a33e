"""Collects the violations of a live run, and keeps the run's clock."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from chaos.authored.coverage import ChaosCoverage
from chaos.checkers.violation import Violation
from chaos.live.authored.record import FailedCheck
from cluster.ids import Position

BEFORE: Final = 15
"""The number of preceding commands or messages to show with a violation."""


class Findings:
    """The violations that a live run has found so far. Only the first violation of each check is kept.

    over: set when the actors (simulated users) must stop, which is at the end of the run or at the first violation.
    """

    def __init__(self) -> None:
        self.over = asyncio.Event()
        self.violations: list[FailedCheck] = []
        self.coverage = ChaosCoverage()
        self.begin()

    def begin(self) -> None:
        """Restart the run's clock when the actors start. `began_at_s` is the corresponding Unix time."""
        self._began_s = time.monotonic()
        self.began_at_s = time.time()

    @property
    def now_s(self) -> float:
        """Seconds since the run began."""
        return round(time.monotonic() - self._began_s, 3)

    async def goes_on(self, for_s: float) -> bool:
        """Sleep for `for_s` seconds. Returns False as soon as the run is over, and True otherwise."""
        with suppress(TimeoutError):
            await asyncio.wait_for(self.over.wait(), max(0.0, for_s))
        return not self.over.is_set()

    def add(
        self,
        broken: Violation,
        at_s: float | None = None,
        position: Position | None = None,
        state: Any = None,
        before: Sequence[str] = (),
    ) -> None:
        """Record a violation and end the run. `FailedCheck` describes the arguments."""
        if all(broken.checker != known.check for known in self.violations):
            at_s = self.now_s if at_s is None else at_s
            place = "" if position is None else str(position)
            self.violations.append(
                FailedCheck(check=broken.checker, what=broken.what, at_s=at_s, position=place, state=state, before=list(before))
            )
        self.over.set()
