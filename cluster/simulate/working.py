"""Runs functions with @worker for what a simulated document asks, in the simulated time: `room.workers(charge)`.

Invariant: a function runs only while nothing else happens. So the same test has the same order of events.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from concurrent.futures import Future
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Protocol

import msgspec

from cluster.documents.handlers.context import EPOCH
from cluster.documents.runtime import OpenAsk
from cluster.errors import ClusterError
from cluster.ids import Principal
from cluster.session.failures import error_of
from cluster.session.operations import Kind
from cluster.simulate.document_time import DocumentTimeLoop
from cluster.workers.attempts import Question, attempt
from cluster.workers.functions import Ask, Function, check
from cluster.workers.in_memory import NodeTaskBackend, run_to_end
from cluster.workers.ledger import Ledger
from cluster.workers.task_backend import Step

if TYPE_CHECKING:
    from cluster.simulate.document import Simulation


class Answering(Protocol):
    """Somebody who answers a simulated document, when its simulation says so."""

    @property
    def due(self) -> datetime | None:
        """When there is something to do without a new question; None if nothing is."""
        ...

    def run(self) -> bool:
        """Answer what is asked now, and do what is due. Returns whether there was something."""
        ...


class _Work:
    """A question that was tried. count: how often. first, again: when that was, and when it may be tried again."""

    __slots__ = ("again", "count", "first")

    def __init__(self, now: datetime) -> None:
        self.count = 0
        self.first = self.again = now


class SimulatedWorkers(NodeTaskBackend):
    """The functions that answer one document: `Answering` for its simulation, and a `Desk` for them."""

    def __init__(self, simulation: Simulation, functions: Sequence[Function[..., Any]], seed: int) -> None:
        check(functions)
        self._simulation = simulation
        self._functions: dict[str, list[Function[..., Any]]] = {}
        for function in functions:
            self._functions.setdefault(function.principal, []).append(function)
        self._random = random.Random(seed)
        self._tried: dict[str, _Work] = {}
        self._steps: list[tuple[datetime, Step]] = []
        self._threads: dict[Future[Any], Step] = {}
        self.ledger = Ledger()
        self._running = False

    @property
    def due(self) -> datetime | None:
        """See Answering."""
        if self._running:
            return None  # time passes for a function that sleeps, and the others come after it
        now = self.now()
        later = [work.again for work in self._tried.values() if work.again > now]
        return min([*later, *(at for at, _ in self._steps)], default=None)

    def run(self) -> bool:
        """See Answering."""
        if self._running:
            return False
        self._running = True
        try:
            now = self.now()
            steps = [step for at, step in self._steps if at <= now]
            self._steps = [each for each in self._steps if each[0] > now]
            steps += [self._threads.pop(thread) for thread in list(self._threads) if thread.done()]
            for step in steps:
                run_to_end(step(), self._loop)
            asked = [(who, ask) for who in self._functions for ask in self._simulation.open_asks(Principal.parse(who))]
            self._tried = {ask.id: work for _, ask in asked if (work := self._tried.get(ask.id)) is not None}
            ready = [each for each in asked if (work := self._tried.get(each[1].id)) is None or work.again <= now]
            for who, ask in ready:
                self._try(who, ask)
            return bool(steps or ready)
        finally:
            self._running = False

    def _try(self, who: str, asked: OpenAsk) -> None:
        work = self._tried.setdefault(asked.id, _Work(self.now()))
        work.count += 1
        ask = Ask(asked.id, self._simulation.document, EPOCH + timedelta(milliseconds=asked.due_ms), work.count)
        question = Question(ask, msgspec.json.decode(asked.request), self.now() - work.first)
        run_to_end(attempt(self._functions[who], question, self), self._loop)

    def _loop(self) -> DocumentTimeLoop:
        return DocumentTimeLoop(self.now, self._simulation.advance)

    # -- what an attempt needs ---------------------------------------------------------------------------------------

    def now(self) -> datetime:
        """See TaskBackend."""
        return self._simulation.now

    def draw(self) -> float:
        """See TaskBackend."""
        return self._random.random()

    def submit(self, who: str, ask: Ask, payload: bytes) -> ClusterError | None:
        """See NodeDesk."""
        reply = self._simulation.visitor(who)._reply(Kind.ANSWER, "", payload)
        return None if reply.failure is None else error_of(reply.failure)

    def give_back(self, ask: Ask, after: timedelta) -> None:
        """See TaskBackend."""
        if (work := self._tried.get(ask.id)) is not None:
            work.again = self.now() + after

    def later(self, after: timedelta, step: Step) -> None:
        """See TaskBackend."""
        self._steps.append((self.now() + after, step))

    def when_done(self, thread: Future[Any], step: Step) -> None:
        """See TaskBackend. The step runs when the test next acts after that."""
        self._threads[thread] = step

    def told(self, text: str) -> None:
        """See TaskBackend. Pytest shows it if the test fails."""
        print(text)
