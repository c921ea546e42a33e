"""Everybody whom a document asks: functions with @worker, and those whom the test plays with `@answers`.

They live by the time of the document, so five minutes between two attempts cost no more than an alarm. What they do depends on
the seed and on the question only.

Functions run as `moot worker` runs them, but in one thread. Sometimes their process is killed just before it answers, or the
answer comes when the time is up.

Invariant: nobody works on a question that is closed, but to undo what was done for it.
"""

from __future__ import annotations

import asyncio
import copy
import inspect
import random
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Any, Final, Protocol

from chaos.authored.checks import answer_of, repeatable
from chaos.authored.payloads import decoded, encoded
from chaos.authored.report import in_one_line
from chaos.authored.steps import TWICE
from chaos.authored.timetable import Timetable
from chaos.checkers.violation import Violation
from chaos.sim.event_loop import SimulatedLoop
from cluster.chaos.declaration import Chaos, Declaration, Worker
from cluster.documents.handlers.context import EPOCH
from cluster.documents.runtime import OpenAsk
from cluster.errors import ClusterError, InvalidPayload, TooLarge
from cluster.ids import DocumentId, Principal
from cluster.workers import functions
from cluster.workers.attempts import Question, attempt, chosen
from cluster.workers.calls import call
from cluster.workers.functions import Ask, Function
from cluster.workers.in_memory import AnsweringBackend
from cluster.workers.ledger import Ledger
from cluster.workers.task_backend import Step

_MS: Final = timedelta(milliseconds=1)
ANSWERS_MS: Final = (1.0, 800.0)
"""Workers begin within this time."""
KILLED: Final = 0.2
"""Share of answers before which the process of a function is killed."""
LATE: Final = 0.1
"""Share of answers of functions that come when the time is up, if the run lasts so long."""
REPLACE: Final = "let the test replace it, as in `shop.workers.provider = Provider()`: a run repeats with its seed only"

Told = Callable[[ClusterError | None], None]


class Submit(Protocol):
    """Sends an answer. told: called when its end is known, with the error if there is one."""

    def __call__(self, who: str, payload: bytes, key: bytes, told: Told) -> None: ...


class Workers:
    """All of one run. note: tells in the log who has done what. ends: when the time of the test is over. underway: how many
    answers were sent whose end is not known.
    """

    def __init__(
        self,
        test: Chaos[Any],
        declaration: Declaration,
        document: DocumentId,
        timetable: Timetable,
        submit: Submit,
        note: Callable[[str, str], None],
        seed: int,
    ) -> None:
        self.test, self.document, self.timetable, self.note, self.seed = test, document, timetable, note, seed
        self.ends = self.now + timedelta(milliseconds=declaration.lasts_ms)
        self.underway = 0
        self._submit = submit
        self._planned = 0
        self._open: set[str] = set()
        self._begun: set[str] = set()
        served: dict[str, list[Function[..., Any]]] = {}
        for function in declaration.functions:
            served.setdefault(function.principal, []).append(_in_one_thread(function))
        self._served = [_Served(self, *each) for each in served.items()]
        answering: list[_Played | _Served] = [_Played(self, worker) for worker in declaration.workers]
        self._all = [(Principal.parse(each.principal), each) for each in (*answering, *self._served)]

    @property
    def now(self) -> datetime:
        """The time of the document."""
        return EPOCH + timedelta(milliseconds=self.timetable.now_ms)

    @property
    def busy(self) -> bool:
        """Whether somebody works on something, or will try again."""
        return bool(self.underway or self._planned) or any(each.loop.busy for each in self._served)

    def look(self, open_asks: Callable[[Principal], Iterable[OpenAsk]]) -> None:
        """Begin to work on new questions. open_asks: those that the document now has for somebody."""
        asked = [(worker, ask) for principal, worker in self._all for ask in open_asks(principal)]
        self._open = {ask.id for _, ask in asked}
        for worker, ask in asked:
            if ask.id not in self._begun:
                self._begun.add(ask.id)
                source = random.Random(f"{self.seed}/{ask.id}")
                self.after(source.uniform(*ANSWERS_MS), worker.begin, ask, source)

    def is_open(self, ask: str) -> bool:
        """Whether a question still waits for an answer."""
        return ask in self._open

    def after(self, delay_ms: float, action: Callable[..., object], *given: Any) -> None:
        """Do something later. Until then, somebody is busy."""

        def planned() -> None:
            self._planned -= 1
            action(*given)

        self._planned += 1
        self.timetable.after(delay_ms, "call", planned)

    def send(self, who: str, payload: bytes, source: random.Random, told: Told = lambda error: None) -> None:
        """Send an answer. Raises Violation later if no handler can take it: not here, because functions may raise anything."""
        given = decoded(payload)
        what = f"answers {given['value']!r}" if "value" in given else f"gives no answer: {given['refused']}"

        def ended(error: ClusterError | None) -> None:
            self.underway -= 1
            if error is not None:  # otherwise the log has it as a command of the document
                self.note(who, f"{what} -> {error.details.get('name') or type(error).__name__}")
            if isinstance(error, InvalidPayload | TooLarge):
                raise Violation(f"worker {who}", error.message) from error
            told(error)

        self.underway += 1
        self.timetable.after(0.0, "call", self._submit, who, payload, source.randbytes(16), ended)

    def end(self) -> None:
        """The run is over."""
        for each in self._served:
            each.loop.end_now()


class _Played:
    """Somebody whose answers the test gives."""

    def __init__(self, workers: Workers, worker: Worker) -> None:
        self.principal = worker.principal
        self._workers = workers
        self._worker = worker

    def begin(self, ask: OpenAsk, source: random.Random) -> None:
        """Answer a question, sometimes twice."""
        workers = self._workers
        answer = None if ask.is_undo else answer_of(workers.test, self._worker, decoded(ask.request), ask.id)
        if answer is None:
            return
        payload = encoded(answer.payload(ask.id))
        workers.send(self.principal, payload, source)
        if source.random() < TWICE:
            workers.after(source.uniform(*ANSWERS_MS), workers.send, self.principal, payload, source)


@dataclass(frozen=True, slots=True)
class _Work:
    """A question that a function was called for. source: of what happens to it. first: when that was."""

    ask: OpenAsk
    source: random.Random
    first: datetime


class _Served(AnsweringBackend):
    """The functions of one principal. See `cluster.workers.task_backend.TaskBackend`."""

    def __init__(self, workers: Workers, principal: str, functions: list[Function[..., Any]]) -> None:
        self.principal = principal
        self.loop = SimulatedLoop(workers.timetable, self._run)
        self._workers = workers
        self._functions = functions
        self.ledger = Ledger()
        self._work: dict[str, _Work] = {}
        self._source = random.Random(f"{workers.seed}/{principal}")

    def _run(self, action: Callable[[], None]) -> None:
        with repeatable(lambda: f"worker {self.principal}", lambda what: REPLACE):
            action()

    def begin(self, ask: OpenAsk, source: random.Random, number: int = 1) -> None:
        """Try to answer a question, unless it is closed. number: of the attempt."""
        if self._workers.is_open(ask.id):
            request = decoded(ask.request)
            if not ask.is_undo and chosen(self._functions, request) is None:
                raise Violation(f"worker {self.principal}", f"no function of the test takes what the document asks: {request}")
            work = self._work.setdefault(ask.id, _Work(ask, source, self.now()))
            tried = Ask(ask.id, self._workers.document, EPOCH + timedelta(milliseconds=ask.due_ms), number)
            self.loop.begin(attempt(self._functions, Question(tried, request, self.now() - work.first), self))

    # -- what an attempt needs ---------------------------------------------------------------------------------------

    def now(self) -> datetime:
        """See TaskBackend."""
        return self._workers.now

    def draw(self) -> float:
        """See TaskBackend."""
        return self._source.random()

    async def answer(self, who: str, ask: Ask, answer: bytes, since: datetime) -> ClusterError | None:
        """See TaskBackend."""
        source = self._work[ask.id].source
        killed, late = source.random() < KILLED, source.random() < LATE
        if killed:
            answer = await self._again(ask, answer)
        if late and ask.deadline < self._workers.ends:
            await asyncio.sleep((ask.deadline - self.now()).total_seconds())
        return await super().answer(who, ask, answer, since)

    async def _again(self, ask: Ask, answer: bytes) -> bytes:
        """The process was killed before it could answer, and another one calls the function again. If that fails, the first
        answer counts: nobody would undo it.
        """
        self._workers.note(self.principal, "is killed before it has answered, and begins again")
        found = chosen(self._functions, decoded(self._work[ask.id].ask.request))
        assert found is not None, "it has answered"
        function, request = found
        arguments = function.arguments(request, replace(ask, attempt=ask.attempt + 1))
        try:
            return functions.encoded(await call(function.function, arguments, function.timeout))
        except Exception:
            return answer

    async def submitted(self, who: str, ask: Ask, payload: bytes) -> ClusterError | None:
        """See AnsweringDesk."""
        told: asyncio.Future[ClusterError | None] = asyncio.get_running_loop().create_future()
        self._workers.send(who, payload, self._work[ask.id].source, told.set_result)
        return await told

    def give_back(self, ask: Ask, after: timedelta) -> None:
        """See TaskBackend."""
        work = self._work[ask.id]
        self._workers.after(after / _MS, self.begin, work.ask, work.source, ask.attempt + 1)

    def later(self, after: timedelta, step: Step) -> None:
        """See TaskBackend."""

        async def taken() -> None:
            await step()

        self._workers.after(after / _MS, lambda: self.loop.begin(taken()))

    def when_done(self, thread: Future[Any], step: Step) -> None:
        """See TaskBackend."""
        raise AssertionError("a run has no threads: see _in_one_thread")

    def told(self, text: str) -> None:
        """See TaskBackend. The log has no room for a traceback."""
        self._workers.note(self.principal, in_one_line(text))


def _in_one_thread(function: Function[..., Any]) -> Function[..., Any]:
    """The same functions, as coroutines: a run has no threads."""

    def awaited(plain: Callable[..., Any] | None) -> Callable[..., Any] | None:
        if plain is None or inspect.iscoroutinefunction(plain):
            return plain

        async def called(*arguments: Any) -> Any:
            return plain(*arguments)

        return called

    found = copy.copy(function)
    found.function, found.undoes = awaited(function.function), awaited(function.undoes)  # type: ignore[assignment]
    return found
