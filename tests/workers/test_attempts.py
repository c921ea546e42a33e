"""Tests for attempts that crash their process, or whose function outlives its time limit."""

from concurrent.futures import Future
from datetime import UTC, datetime, timedelta
from inspect import CORO_CLOSED, getcoroutinestate

import pytest

from cluster.ids import DocumentId
from cluster.workers import Ask, worker
from cluster.workers.attempts import ALONE_AFTER, CRASHED, DispatchedAsk, attempt
from cluster.workers.calls import Abandoned, ThreadOutcome
from cluster.workers.ledger import Ledger

NOW = datetime(2030, 1, 1, tzinfo=UTC)
ASK = Ask("1.1", DocumentId("s", "a"), NOW + timedelta(days=1), 5)


@worker("echo@acme")
def echo(word: str) -> str:
    pytest.fail("the backend runs no function")


class AbandoningBackend:
    """A `TaskBackend` that abandons every call, and leaves it with the outcome `late`."""

    def __init__(self, late=None):
        self.ledger = Ledger()
        self.reports = []
        self.report = self.reports.append
        self.pauses = []
        self.answers = []
        self._late = late
        self._steps = []

    def now(self):
        return NOW

    def client(self, who):
        pytest.fail("no function needs a client")

    def draw(self):
        return 0.0

    async def call(self, function, arguments, limit):
        raise abandoned(self._late)

    async def answer(self, who, ask, answer, since):
        self.answers.append(answer)

    def give_back(self, ask, after):
        self.pauses.append(after)

    def finish(self, ask):
        pass

    def when_done(self, thread, step):
        self._steps.append(step)

    async def end_threads(self):
        while self._steps:
            await self._steps.pop()()


def abandoned(outcome):
    thread = Future()
    thread.set_result(outcome)
    return Abandoned("too slow", thread)


async def test_an_attempt_that_crashed_alone_counts_as_failed_and_is_retried_later():
    backend = AbandoningBackend()
    await attempt([echo], DispatchedAsk(ASK, "tea", lost=ALONE_AFTER + 1, interrupted=True), backend)
    assert backend.reports == [f"{echo.name} failed for s/a, attempt 4, retrying in 4.0 s\n{CRASHED}"]
    assert backend.pauses == [timedelta(seconds=4)]


async def test_the_value_of_a_call_that_was_abandoned_twice_is_delivered():
    backend = AbandoningBackend(ThreadOutcome(error=abandoned(ThreadOutcome("tea"))))
    await attempt([echo], DispatchedAsk(ASK, "tea"), backend)
    await backend.end_threads()
    assert (backend.answers, backend.ledger.abandoned[echo.name]) == ([b'"tea"'], 0)


async def test_a_coroutine_that_is_returned_too_late_never_begins():
    backend = AbandoningBackend(ThreadOutcome(coroutine := AbandoningBackend().end_threads()))
    await attempt([echo], DispatchedAsk(ASK, "tea"), backend)
    await backend.end_threads()
    assert (backend.answers, getcoroutinestate(coroutine)) == ([], CORO_CLOSED)
