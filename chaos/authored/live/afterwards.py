"""Lets the rest of a test's time pass after its run.

Nobody can move the clocks of real processes. But what becomes of a document depends on its log alone. So a test that lasts
longer than its run goes on in `simulate()`, from the end of the log: alarms ring there, and workers answer. Other documents are
not there: what is sent to them waits, as if they could not be reached.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import timedelta
from typing import Any, Final

from chaos.authored.checks import answer_of, check, fail_handler, give
from chaos.authored.live.log import Log
from chaos.authored.live.seats import LiveSeat, Stage
from chaos.authored.steps import QUIET_MS, STEPS
from chaos.checkers.violation import Violation
from cluster.chaos.actor import Run
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.state import Refused
from cluster.errors import ClusterError
from cluster.ids import Position
from cluster.replay.verify import instance_in
from cluster.simulate import Screen, Visitor
from cluster.simulate.document import Simulation

_WHERE: Final = "after the run, while the rest of `lasts` passes in memory"


class Afterwards:
    """The document after the end of its log, and the same actors with new windows."""

    def __init__(self, stage: Stage, log: Log, seats: Sequence[LiveSeat]) -> None:
        self._stage = stage
        declaration = stage.declaration
        newest = [declaration.document, *declaration.later][-1]
        self._simulation = Simulation(newest, log.document.key, None, 0, None, log.exported)
        self._simulation.node.partition.isolate(self._simulation.document)
        if declaration.functions:
            self._simulation.workers(*declaration.functions)
        self._checked = Position(0, 0)
        self._simulation.node.on_command = lambda command: self._check_state()
        self._screens: list[tuple[LiveSeat, Screen]] = []
        for seat in seats:
            seat.view, seat.simulation = None, self._simulation
            with suppress(ClusterError, Refused):  # the document may let it not in any more, or fail
                self._screens.append((seat, Visitor.watch(self._simulation.visitor(seat.actor.who))))

    def go(self, lasts: timedelta, run: Run) -> None:
        """Let time pass. Then everything must come to hold. What does not is added to the findings."""
        for _ in range(STEPS):
            self._pass(lasts / STEPS)
        promises = self._stage.declaration.eventually
        ends = self._simulation.now + timedelta(milliseconds=QUIET_MS)
        while self._simulation.now < ends and self._present[1] is not None:
            with suppress(Violation):
                check(self._stage.test, promises, self._present[1].document, run)
                return
            self._pass(timedelta(seconds=1))
        self._examine(promises, run)

    def _pass(self, time: timedelta) -> None:
        """Let some time pass, and look at what came of it."""
        self._simulation.advance(time)
        try:
            self._answer()
            for failed in self._simulation.node.failures[:1]:
                fail_handler(failed)
            for seat, screen in self._screens:
                seat.view = screen.view if screen.ended is None else None
                if seat.view is not None:
                    check(self._stage.test, self._stage.declaration.shown, seat.actor, seat.view)
        except Violation as broken:
            self._stage.findings.add(broken, before=[_WHERE])
        self._check_state()

    def _answer(self) -> None:
        for worker in self._stage.declaration.workers:
            for ask in self._simulation.visitor(worker.principal).asks():
                answer = answer_of(self._stage.test, worker, ask.request, ask.id)
                if answer is not None:
                    give(worker, ask, answer)

    def _check_state(self) -> None:
        """Check the present state, unless that is done. Called before each command, so no position is left out."""
        position, _ = self._present
        if position > self._checked:
            self._checked = position
            self._examine(self._stage.declaration.invariants)

    def _examine(self, promises: Sequence[Callable[..., None]], *given: Any) -> None:
        position, instance = self._present
        if instance is not None:
            try:
                check(self._stage.test, promises, instance.document, *given)
            except Violation as broken:
                self._stage.findings.add(broken, position=position, state=instance.state(), before=[_WHERE])

    @property
    def _present(self) -> tuple[Position, DocumentInstance | None]:
        live = self._simulation.node.document(self._simulation.document)
        return live.position, instance_in(live)
