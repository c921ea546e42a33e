"""Collects the violations of a live run, and keeps the run's clock."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from chaos.authored.coverage import ChaosCoverage
from chaos.authored.report import NEXT_STATE
from chaos.authored.subject import Subject
from chaos.checkers.violation import Violation
from chaos.live.authored.record import FailedCheck
from cluster.ids import DocumentId, Position
from cluster.replay.verify import instance_in
from cluster.shard.model.document import LiveDocument

BEFORE: Final = 15
"""The number of preceding commands or messages to show with a violation."""


def place_of(subject: Subject, document: DocumentId, position: Position) -> str:
    """Format a position for a report, with its document unless the test has only one."""
    return f"{document} {position}" if subject.watched is None else str(position)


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

    def has(self, broken: Violation) -> bool:
        """Whether the same check has failed before."""
        return any(broken.checker == known.check for known in self.violations)

    def add_state(
        self, broken: Violation, subject: Subject, live: LiveDocument, before: Sequence[str], at_s: float | None = None
    ) -> None:
        """Record a violation in the subject's newest states. `live` is the document that changed last."""
        state: Any
        if subject.watched is None:
            state = subject.describe().split(NEXT_STATE)
        else:
            instance = instance_in(live)
            state = None if instance is None else instance.state()
        self.add(broken, at_s, place_of(subject, live.id, live.position), state, before)

    def add(
        self,
        broken: Violation,
        at_s: float | None = None,
        position: str = "",
        state: Any = None,
        before: Sequence[str] = (),
    ) -> None:
        """Record a violation and end the run. `FailedCheck` describes the arguments."""
        if not self.has(broken):
            at_s = self.now_s if at_s is None else at_s
            self.violations.append(
                FailedCheck(
                    check=broken.checker, what=broken.what, at_s=at_s, position=position, state=state, before=list(before)
                )
            )
        self.over.set()
