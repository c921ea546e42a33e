"""Simulates the rest of a test's duration after its live run.

The clocks of real processes cannot be advanced, but a document's state depends only on its history. A test that lasts longer
than its run therefore continues in `simulate()` from the end of the histories, where alarms fire and workers answer. A test of
one document has no others: messages to them stay queued, as in a network partition.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Final

from chaos.authored.checks import answer_of, check, fail_handler, give
from chaos.authored.code import classes_of, lineage_of, spaces_of
from chaos.authored.progress import OnProgress, ProgressTracker
from chaos.authored.report import moment
from chaos.authored.steps import QUIET_MS, STEPS
from chaos.authored.subject import subject_of
from chaos.checkers.violation import Violation
from chaos.live.authored.actors import LiveActorDriver, SharedRunState
from chaos.live.authored.findings import BEFORE
from cluster.chaos.actor import Run
from cluster.documents.state import Refused
from cluster.errors import ClusterError
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import DocumentId
from cluster.replay.timeline import end
from cluster.shard.model.entries import LogCommand
from cluster.simulate import Screen, Visitor
from cluster.simulate.document import OPERATOR, Simulation, end_time
from cluster.simulate.workers import SimulatedWorkers

_WHERE: Final = "after the run, while simulating the rest of `lasts` in memory"
_MS: Final = timedelta(milliseconds=1)


class SimulatedContinuation:
    """An in-memory simulation that continues a live chaos run. It implements `cluster.simulate.workers.WorkerDriver`.

    It rebuilds the documents from their histories, and opens a new watch for each actor (simulated user) that had one. No
    message may be in flight in a `World`, because a replay does not restore the tables that would recognize it as a duplicate.
    """

    def __init__(self, stage: SharedRunState, seats: Sequence[LiveActorDriver], on_progress: OnProgress | None = None) -> None:
        self._stage = stage
        self._declaration = stage.declaration
        self._on_progress = on_progress
        self._simulation = _rebuild(stage)
        self._node = self._simulation.node
        self._began = self._simulation.now
        self._subject = subject_of(stage.test, stage.declaration, self._simulation.document, stage.findings.coverage)
        self._running = self._simulation.document
        """The covered document that ran the latest command."""
        self._lines: list[str] = []
        self._places: dict[DocumentId, Simulation] = {self._simulation.document: self._simulation}
        self._functions: dict[DocumentId, SimulatedWorkers] = {}
        self._asking: dict[DocumentId, None] = {}
        """The documents that may have asks for workers."""
        self._tried: set[tuple[DocumentId, str]] = set()
        """The asks that `@answers` workers have seen since time last passed."""
        self._answering = False

        for document in sorted(self._node.documents):
            self._running = document
            self._observe()
        self._node.on_command = self._before
        self._node.restart()  # a new leader scans for the documents' pending work
        self._simulation.answering = self
        self._screens: list[tuple[LiveActorDriver, Screen]] = []
        for seat in seats:
            seat.view = None
            seat.simulation = self._simulation
            if self._subject.watched is not None:
                with suppress(ClusterError, Refused):  # the document may now deny access, or fail
                    self._screens.append((seat, Visitor.watch(self._simulation.visitor(seat.actor.who))))

    def go(self, lasts: timedelta, run: Run) -> None:
        """Advance time by `lasts`, then wait for the `eventually` checks to pass. Records a violation if they do not."""
        progress = ProgressTracker(self._on_progress, STEPS, lasts / _MS)
        for _ in range(STEPS):
            progress.note_step()
            self._pass(lasts / STEPS)
            progress.note_time((self._simulation.now - self._began) / _MS)

        ends = self._simulation.now + QUIET_MS * _MS
        while (broken := list(self._subject.broken_at_end(run))) and self._simulation.now < ends:
            self._pass(timedelta(seconds=1))
        self._report(broken)

    def _pass(self, time: timedelta) -> None:
        """Advance time, and check the resulting states and views."""
        self._tried.clear()
        self._simulation.settle()
        self._simulation.advance(time)
        self._check_state()
        for document in self._subject.lagging():
            self._node.exchange(Operation(1, Kind.READ, *document, OPERATOR))
            self._check_state()
        try:
            for failed in self._node.failures[:1]:
                fail_handler(failed)
            for seat, screen in self._screens:
                seat.view = screen.view if screen.ended is None else None
                if seat.view is not None:
                    check(self._stage.test, self._declaration.shown, seat.actor, seat.view)
        except Violation as broken:
            self._stage.findings.add(broken, before=[_WHERE])

    # -- checks ------------------------------------------------------------------------------------------------------

    def _before(self, command: LogCommand) -> None:
        """Check the state before each command, so that no position is skipped."""
        self._check_state()
        document = DocumentId(command.space, command.key)
        if self._subject.covers(document):
            self._running = document
            if line := self._subject.announce(self._node.document(document), command.kind, command.principal, command.payload):
                self._lines.append(f"{moment((self._simulation.now - self._began) / _MS)}  {line}")

    def _observe(self) -> None:
        if self._subject.observe(self._node.document(self._running)):
            self._asking[self._running] = None

    def _check_state(self) -> None:
        self._observe()
        self._report(self._subject.broken())

    def _report(self, found: Iterable[Violation]) -> None:
        for broken in found:
            if not self._stage.findings.has(broken):
                before = [_WHERE, *self._lines[1 - BEFORE :]]
                self._stage.findings.add_state(broken, self._subject, self._node.document(self._running), before)

    # -- workers -----------------------------------------------------------------------------------------------------

    @property
    def due(self) -> datetime | None:
        """See WorkerDriver."""
        if self._answering:
            return None
        return min(filter(None, (workers.due for workers in self._functions.values())), default=None)

    def run(self) -> bool:
        """See WorkerDriver."""
        if self._answering:
            return False
        self._answering = True
        try:
            self._check_state()
            answered = [self._answer(document) for document in list(self._asking)]
            return any([*answered, *(workers.run() for workers in self._functions.values())])
        finally:
            self._answering = False

    def _answer(self, document: DocumentId) -> bool:
        """Let the workers see a document's asks. Returns whether an `@answers` worker has answered one."""
        if set(self._declaration.answering).isdisjoint(self._node.document(document).waiting.asked):
            del self._asking[document]
            return False
        if document not in self._places:
            cls = classes_of(self._declaration)[document.space]
            self._places[document] = self._simulation.beside(cls, by=None, key=document.key)
        place = self._places[document]
        if self._declaration.functions and document not in self._functions:
            self._functions[document] = SimulatedWorkers(place, self._declaration.functions, 0)

        has_answered = False
        for worker in self._declaration.workers:
            for ask in Visitor.asks(place.visitor(worker.principal)):
                if (document, ask.id) in self._tried:
                    continue
                self._tried.add((document, ask.id))
                try:
                    if (answer := answer_of(self._stage.test, worker, ask.request, ask.id)) is not None:
                        has_answered = True
                        give(worker, ask, answer)
                except Violation as broken:
                    self._stage.findings.add(broken, before=[_WHERE])
        return has_answered


def _rebuild(stage: SharedRunState) -> Simulation:
    """Return a simulation that stores the documents as they are at the end of their checked histories."""
    declaration = stage.declaration
    subject = stage.histories.subject
    pasts = {document: log.exported for document, log in stage.histories.logs.items() if log.exported["commands"]}
    newest = lineage_of(declaration)[-1]
    if subject.watched is not None:
        simulation = Simulation(newest, subject.watched.key, None, 0, None, pasts[subject.watched])
        simulation.node.partition.isolate(simulation.document)
        return simulation

    now = max(filter(None, map(end_time, pasts.values())), default=None)
    simulation = Simulation(newest, subject.document.key, now, 0, None)
    _, *others = classes_of(declaration).values()
    for cls in others:
        simulation.beside(cls, by=None)
    bundles = spaces_of(declaration)
    for document, past in pasts.items():
        simulation.node.plant(end(past), [bundles[document.space]])
    return simulation
