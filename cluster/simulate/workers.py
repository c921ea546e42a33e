"""Runs `@worker` functions for a simulated document's asks, on simulated time: `room.workers(charge)`.

Invariant: a function runs only while the simulation is otherwise idle, so the order of events is deterministic.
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
from cluster.errors import ClusterError, OutcomeUnknown
from cluster.foundation.session.failures import error_of
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import Principal
from cluster.simulate.document_time import DocumentTimeLoop
from cluster.workers.attempts import DispatchedAsk, attempt
from cluster.workers.functions import Ask, Function, check
from cluster.workers.in_memory import NodeTaskBackend, run_to_end
from cluster.workers.ledger import Ledger
from cluster.workers.task_backend import Step

if TYPE_CHECKING:
    from cluster.client import Client
    from cluster.simulate.document import Simulation


class WorkerDriver(Protocol):
    """The interface through which a simulation drives the workers that answer its document's asks."""

    @property
    def due(self) -> datetime | None:
        """The time of the next scheduled work, such as a retry, or None."""
        ...

    def run(self) -> bool:
        """Handle the open asks and the work that is due. Returns whether there was any."""
        ...


class _AskState:
    """The retry state of one ask in a simulation.

    count: the number of attempts so far.
    first: the time of the first attempt.
    again: the earliest time of the next attempt.
    """

    __slots__ = ("again", "count", "first")

    def __init__(self, now: datetime) -> None:
        self.count = 0
        self.first = self.again = now


class SimulatedWorkers(NodeTaskBackend):
    """Runs the worker functions of one simulated document. It implements both `WorkerDriver` and `TaskBackend`."""

    def __init__(self, simulation: Simulation, functions: Sequence[Function[..., Any]], seed: int) -> None:
        check(functions)
        self._simulation = simulation
        self._functions: dict[str, list[Function[..., Any]]] = {}
        for function in functions:
            self._functions.setdefault(function.principal, []).append(function)
        self._random = random.Random(seed)
        self._tried: dict[str, _AskState] = {}
        self._steps: list[tuple[datetime, Step]] = []
        self._threads: dict[Future[Any], Step] = {}
        self.ledger = Ledger()
        self._running = False

    @property
    def due(self) -> datetime | None:
        """See Answering."""
        if self._running:
            return None  # a sleeping function is advancing time, and other work waits until it returns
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
        work = self._tried.setdefault(asked.id, _AskState(self.now()))
        work.count += 1
        ask = Ask(asked.id, self._simulation.document, EPOCH + timedelta(milliseconds=asked.due_ms), work.count)
        question = DispatchedAsk(ask, msgspec.json.decode(asked.request), self.now() - work.first)
        run_to_end(attempt(self._functions[who], question, self), self._loop)

    def _loop(self) -> DocumentTimeLoop:
        return DocumentTimeLoop(self.now, self._simulation.advance)

    # TaskBackend

    def now(self) -> datetime:
        """See TaskBackend."""
        return self._simulation.now

    def draw(self) -> float:
        """See TaskBackend."""
        return self._random.random()

    def client(self, who: str) -> Client:
        """See TaskBackend."""
        from cluster.simulate.client import InProcessClient  # most tests do not need the client library

        return InProcessClient(who, self._execute)

    def _execute(self, operation: Operation) -> Reply:
        reply = self._simulation.node.exchange(msgspec.structs.replace(operation, id=1))
        self._simulation.settle()
        if reply is None:
            raise OutcomeUnknown("the operation is waiting for a document on the other side of a partition")
        return reply

    def submit(self, who: str, ask: Ask, payload: bytes) -> ClusterError | None:
        """See NodeTaskBackend."""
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
        """See TaskBackend. The step runs at the test's first action after the thread finishes."""
        self._threads[thread] = step

    def report(self, text: str) -> None:
        """See TaskBackend. pytest shows the output if the test fails."""
        print(text)
