"""Simulates the rest of a test's duration after its live run.

The clocks of real processes cannot be advanced, but a document's state depends only on its history. A test that lasts longer
than its run therefore continues in `simulate()` from the end of the history, where alarms fire and workers answer. Other
documents are not simulated: messages to them stay queued, as in a network partition.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import timedelta
from typing import Any, Final

from chaos.authored.checks import answer_of, check, fail_handler, give
from chaos.authored.steps import QUIET_MS, STEPS
from chaos.checkers.violation import Violation
from chaos.live.authored.actors import LiveActorDriver, SharedRunState
from chaos.live.authored.log import Log
from cluster.chaos.actor import Run
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.state import Refused
from cluster.errors import ClusterError
from cluster.ids import Position
from cluster.replay.verify import instance_in
from cluster.simulate import Screen, Visitor
from cluster.simulate.document import Simulation

_WHERE: Final = "after the run, while simulating the rest of `lasts` in memory"


class SimulatedContinuation:
    """An in-memory simulation that continues a live chaos run after the run on the real cluster has ended.

    It rebuilds the document from the document's history, and opens a new watch for each actor (simulated user).
    """

    def __init__(self, stage: SharedRunState, log: Log, seats: Sequence[LiveActorDriver]) -> None:
        self._stage = stage
        declaration = stage.declaration
        newest = [declaration.document, *declaration.later][-1]
        self._simulation = Simulation(newest, log.document.key, None, 0, None, log.exported)
        self._simulation.node.partition.isolate(self._simulation.document)
        if declaration.functions:
            self._simulation.workers(*declaration.functions)
        self._checked = Position(0, 0)
        self._simulation.node.on_command = lambda command: self._check_state()
        self._screens: list[tuple[LiveActorDriver, Screen]] = []
        for seat in seats:
            seat.view, seat.simulation = None, self._simulation
            with suppress(ClusterError, Refused):  # the document may now deny access, or fail
                self._screens.append((seat, Visitor.watch(self._simulation.visitor(seat.actor.who))))

    def go(self, lasts: timedelta, run: Run) -> None:
        """Advance time by `lasts`, then wait for the `eventually` checks to pass. Records a violation if they do not."""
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
        """Advance time, answer open asks, and check the resulting state and views."""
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
        """Check the current state if it is new. Called before each command, so that no position is skipped."""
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
