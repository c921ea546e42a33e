"""Tests for workers when the cluster aborts commands or has frozen the document, and when functions hang."""

from __future__ import annotations

import asyncio
import threading
from datetime import UTC, datetime, timedelta

import pytest

from cluster.client.asks import Ask as LeasedAsk
from cluster.client.worker_runner import WorkerPool
from cluster.client.worker_slots import Slots
from cluster.errors import Applied, AskClosed, BudgetExceeded, DocumentFrozen, Poisoned, Unauthenticated, Unavailable
from cluster.simulate.document_time import DocumentTimeLoop
from cluster.v1 import documents_pb2 as wire
from cluster.workers import attempts
from cluster.workers.delivery import HOLD
from cluster.workers.functions import worker
from cluster.workers.in_memory import run_to_end

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
HOUR = timedelta(hours=1)
FROZEN, ABORTED = DocumentFrozen(), BudgetExceeded.of("time")


class Cluster:
    """A client of one document, and a worker that uses it. replies: the errors of the next calls; then `otherwise`.

    events: the calls that succeeded, and those of the worker's functions. released: the delay of each ask that was given back.
    """

    def __init__(self, *replies, otherwise=None):
        self.replies, self.otherwise = list(replies), otherwise
        self.now = EPOCH
        self.events, self.released, self.told = [], [], []
        self.working = WorkerPool(1, self.told.append, lambda: (self.now - EPOCH) // timedelta(milliseconds=1))
        self.queue = asyncio.Queue()

    def hand_out(self, ask="7", request=b"5"):
        leased = wire.LeasedAsk(ask=ask, request=request, deadline_ms=3_600_000, attempt=1)
        self.queue.put_nowait(LeasedAsk(leased, None, None, lambda _, after_ms: self.released.append(after_ms / 1000)))

    async def asks(self, space, *, take, lease, undoes):
        while True:
            yield await self.queue.get()

    async def answer(self, space, key, ask, value, *, idempotency_key):
        self._reply(f"answer {value.decode()}")

    async def refuse(self, space, key, ask, reason, *, idempotency_key):
        self._reply(f"refuse {reason.partition(':')[0]}")

    def _reply(self, event):
        if error := self.replies.pop(0) if self.replies else self.otherwise:
            raise error
        self.events.append(event)

    def serve(self, function, *others):
        @function.undo
        async def refund(receipt, cents, ask):
            self.events.append(f"undo {receipt}")

        self.working.serve(self, "shop", [function, *others])

    def charge_once(self, *, again_after=None, lasts=2 * HOUR):
        """Hand out one ask in simulated time. again_after: when it is handed out a second time, as after a change of leader."""

        @worker("payments@acme")
        async def charge(cents: int) -> str:
            self.events.append("run")
            return "r17"

        async def scenario():
            self.serve(charge)
            self.hand_out()
            if again_after is not None:
                await asyncio.sleep(again_after)
                self.hand_out()
            await asyncio.sleep(lasts.total_seconds())
            await self.working.stop(0)

        run_to_end(scenario(), lambda: DocumentTimeLoop(lambda: self.now, self._advance))
        return self.events

    def _advance(self, time):
        self.now += time

    async def until(self, condition):
        while not condition():  # noqa: ASYNC110 - the conditions are on plain lists
            await asyncio.sleep(0)


@pytest.mark.parametrize("error", [*map(BudgetExceeded.of, ("time", "memory", "recursion", "crash")), Poisoned()], ids=str)
def test_an_aborted_answer_is_undone_after_its_ask_has_ended(error):
    assert Cluster(error).charge_once() == ["run", "refuse the answer could not be delivered", "undo r17"]


def test_a_handler_that_exceeds_its_steps_consumes_the_ask():
    assert Cluster(BudgetExceeded.of("steps")).charge_once() == ["run", "undo r17"]


@pytest.mark.parametrize("replies", [[FROZEN] * 8, [ABORTED, ABORTED, ABORTED, FROZEN, FROZEN], [RuntimeError("a bug")] * 4])
def test_an_answer_is_held_until_the_document_accepts_it(replies):
    cluster = Cluster(*replies)
    assert cluster.charge_once(again_after=1) == ["run", 'answer "r17"']
    assert cluster.released == [HOLD.total_seconds()] * 2, "other documents get the leases meanwhile"


def test_a_held_answer_is_undone_at_the_deadline_and_not_before():
    assert Cluster(otherwise=FROZEN).charge_once(lasts=HOUR + timedelta(seconds=1)) == ["run", "undo r17"]
    cluster = Cluster(otherwise=FROZEN)
    assert cluster.charge_once(lasts=HOUR - timedelta(seconds=1)) == ["run"]
    assert "unfinished work for ask 7" in cluster.told[-1]


def test_an_ask_redispatched_during_an_outage_does_not_rerun_the_function():
    cluster = Cluster(*[Unavailable()] * 8)
    assert cluster.charge_once(again_after=1) == ["run", 'answer "r17"']
    assert cluster.released == [0]


def test_an_answer_that_may_have_arrived_is_not_undone_because_a_later_call_is_rejected():
    assert Cluster(Unavailable(applied=Applied.UNKNOWN), otherwise=Unauthenticated()).charge_once() == ["run"]


def hanging(go_on):
    @worker("payments@acme", timeout=timedelta(milliseconds=1))
    def charge(cents: int) -> str:
        go_on.wait()
        return "r17"

    return charge


@pytest.mark.parametrize(("late", "undone"), [(timedelta(minutes=4), True), (timedelta(minutes=6), False)])
async def test_a_hung_function_frees_its_slot_and_its_late_value_is_undone_unless_it_may_count(late, undone):
    @worker("payments@acme")
    async def mail(text: str) -> bool:
        return True

    cluster, go_on = Cluster(None, AskClosed()), threading.Event()
    cluster.serve(hanging(go_on), mail)
    cluster.hand_out()
    cluster.hand_out("8", b'"hello"')
    await cluster.until(lambda: cluster.events)
    assert "thread cannot be stopped" in cluster.told[0]
    cluster.now += late
    go_on.set()
    await cluster.working.stop(60)
    assert cluster.events == ["answer true", "undo r17"][: 1 + undone]
    assert any('accepted "r17" for ask 7' in text for text in cluster.told) != undone


async def test_a_function_with_too_many_hung_threads_gets_no_more_asks(monkeypatch):
    monkeypatch.setattr(attempts, "ABANDONED_MAX", 2)
    cluster, go_on = Cluster(), threading.Event()
    cluster.serve(hanging(go_on))
    for ask in "789":
        cluster.hand_out(ask)
    await cluster.until(lambda: len(cluster.released) == 3)
    assert "2 earlier calls" in cluster.told[2]
    go_on.set()
    await cluster.working.stop(60)
    assert cluster.events == ['answer "r17"'] * 2


@pytest.mark.parametrize("slots", [1, 2])
@pytest.mark.parametrize("again_after", [0, 1])
@pytest.mark.parametrize(("fails", "events"), [(False, ["run", 'answer "r17"']), (True, ["run"])])
def test_a_second_dispatch_joins_the_running_call(slots, again_after, fails, events):
    cluster = Cluster()
    cluster.working.slots = Slots(slots)

    @worker("payments@acme")
    async def charge(cents: int) -> str:
        cluster.events.append("run")
        await asyncio.sleep(100)
        assert cluster.released == [], "the process keeps the new lease"
        if fails:
            raise ConnectionError
        return "r17"

    async def scenario():
        cluster.serve(charge)
        cluster.hand_out()
        await asyncio.sleep(again_after)
        cluster.hand_out()
        await asyncio.sleep(250)
        await cluster.working.stop(0)

    run_to_end(scenario(), lambda: DocumentTimeLoop(lambda: cluster.now, cluster._advance))
    assert cluster.events == events
    assert [delay > 0 for delay in cluster.released] == [fails]
