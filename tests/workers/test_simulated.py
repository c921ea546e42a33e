"""Tests for worker functions that answer a simulated document: results, retries and undo."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from datetime import timedelta
from itertools import pairwise
from typing import Any

import pytest
from moot.workers import Ask, Backoff, Final, Function, worker

from tests.documents.handlers.errands import Errands
from tests.workers.parcels import Order, Parcel, Receipt, Shop

PAYMENTS = "payments@acme"


def charging(charge: Callable[[Order, Ask], Receipt], **options: Any) -> tuple[Function[..., Any], list[str]]:
    """A worker that charges so, and the numbers of the receipts that were undone."""
    undone: list[str] = []

    @worker(PAYMENTS, **options)
    async def charged(order: Order, ask: Ask) -> Receipt:
        return charge(order, ask)

    @charged.undo
    def refund(receipt: Receipt | None, order: Order, ask: Ask) -> None:
        undone.append(receipt.number if receipt else "unknown")

    return charged, undone


def test_the_type_of_the_request_chooses_the_function() -> None:
    @worker(PAYMENTS)
    def pack(parcel: Parcel) -> str:
        return f"parcel to {parcel.to}"

    charge, _ = charging(lambda order, ask: Receipt(f"{order.buyer} paid {order.cents}"))
    shop = Shop.simulate()
    shop.visitor("ann@acme").buy(cents=5)
    shop.workers(charge, pack)
    shop.visitor("ann@acme").send_off()
    assert shop.state["log"] == ["ann@acme paid 5", "parcel to ann@acme"]
    assert shop.replay().chain == "verified"


def test_failed_attempts_are_retried_with_growing_backoff_under_one_id() -> None:
    tried: list[tuple[float, int, str]] = []

    def charge(order: Order, ask: Ask) -> Receipt:
        tried.append(((shop.now - began).total_seconds(), ask.attempt, ask.id))
        if len(tried) < 5:
            raise ConnectionError("the provider is down")
        return Receipt("17")

    function, _ = charging(charge, retry=Backoff(first=1, most=4))
    shop = Shop.simulate()
    shop.workers(function)
    began = shop.now
    shop.visitor("ann@acme").buy(cents=5)
    assert (len(tried), shop.state["log"]) == (1, [])
    shop.advance(timedelta(minutes=1))
    assert shop.state["log"] == ["17"]
    assert [attempt for _, attempt, _ in tried] == [1, 2, 3, 4, 5]
    assert len({id for _, _, id in tried}) == 1
    moments = [at for at, _, _ in tried]
    pauses = [after - before for before, after in pairwise(moments)]
    assert all(most / 2 <= pause <= most + 0.002 for pause, most in zip(pauses, (1, 2, 4, 4), strict=True))


@pytest.mark.slow
def test_a_flow_gets_what_a_function_returns_and_why_it_returned_nothing() -> None:
    numbers = iter(("1", "2"))

    def charge(order: Order, ask: Ask) -> Receipt:
        number = next(numbers, None)
        if number is None:
            raise Final("card expired")
        return Receipt(number)

    function, undone = charging(charge)
    shop = Shop.simulate()
    shop.workers(function)
    shop.visitor("ann@acme").subscribe(cents=5)
    shop.advance(timedelta(days=100))
    assert (shop.state["log"], undone) == (["1", "2", "ended: card expired"], [])
    assert shop.flows() == []


def test_final_ends_an_ask_and_so_does_the_overall_timeout() -> None:
    def charge(order: Order, ask: Ask) -> Receipt:
        if order.cents == 13:
            raise Final("card refused")
        raise ConnectionError

    function, undone = charging(charge, within=timedelta(seconds=10))
    shop = Shop.simulate()
    shop.workers(function)
    shop.visitor("ann@acme").buy(cents=13)
    shop.visitor("ann@acme").buy(cents=5)
    assert shop.state["log"] == ["unpaid: card refused"]
    shop.advance(timedelta(seconds=10))
    assert shop.state["log"][1].startswith("unpaid: no answer after ")
    assert undone == ["unknown"], "a request that failed may have been carried out"


def withdrawn_after_a_failure(*, is_last_attempt: bool) -> list[object]:
    """Cancel an ask during its last attempt or after its first, both of which fail. Returns what was undone."""
    undone: list[object] = []

    @worker("bob@acme", within=timedelta(milliseconds=1) if is_last_attempt else None)
    async def decide(request: Any) -> bool:
        if is_last_attempt:
            ann.withdraw()
        raise ConnectionError

    decide.undo(lambda answer, request, ask: undone.append(answer))
    errands = Errands.simulate(by="ann@acme")
    errands.workers(decide)
    ann = errands.visitor("ann@acme")
    ann.begin(what="shown")
    ann.withdraw()
    errands.advance(timedelta(hours=2))
    return undone


def test_a_worker_reports_the_failed_attempts_that_it_cannot_undo(capsys: pytest.CaptureFixture[str]) -> None:
    assert withdrawn_after_a_failure(is_last_attempt=True) == []
    assert "does not undo its failed attempts: ask " in capsys.readouterr().out


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="see docs/internals/known-faults.md")
def test_an_ask_that_is_cancelled_between_attempts_is_undone() -> None:
    assert withdrawn_after_a_failure(is_last_attempt=False) == [None]


@pytest.mark.slow
def test_an_answer_that_a_flow_keeps_after_a_bug_counts_and_is_not_undone() -> None:
    @worker("bob@acme")
    def decide(request: Any) -> str:
        return "broken"

    undone: list[object] = []

    @decide.undo
    def take_back(answer: str | None, request: Any, ask: Ask) -> None:
        undone.append(answer)

    errands = Errands.simulate(by="ann@acme")
    errands.workers(decide)
    errands.visitor("ann@acme").begin(what="race", number=0)
    assert [flow.failures for flow in errands.flows()] == [1]
    assert undone == []


def test_a_timed_out_attempt_reports_the_timeout_without_runner_internals(capsys: pytest.CaptureFixture[str]) -> None:
    @worker(PAYMENTS, timeout=timedelta(milliseconds=1))
    async def charge(order: Order, ask: Ask) -> Receipt:
        await asyncio.Event().wait()
        raise AssertionError

    shop = Shop.simulate()
    shop.workers(charge)
    shop.visitor("ann@acme").buy(cents=5)
    told = capsys.readouterr().out
    assert "TimeoutError: stopped after 0.001 s" in told
    assert "no running event loop" not in told


def test_an_answer_that_comes_late_or_is_refused_is_undone_until_that_succeeds() -> None:
    def charge(order: Order, ask: Ask) -> Receipt:
        if order.cents == 60:
            shop.advance(timedelta(hours=1))
        return Receipt(str(order.cents))

    function, undone = charging(charge)
    refund = function.undoes
    assert refund is not None
    tried: list[str] = []

    @function.undo
    async def undo(receipt: Receipt, order: Order, ask: Ask) -> None:
        tried.append(receipt.number)
        if len(tried) < 3:
            raise ConnectionError
        refund(receipt, order, ask)

    shop = Shop.simulate()
    shop.workers(function)
    ann = shop.visitor("ann@acme")
    ann.buy(cents=60)
    assert shop.state["log"] == ["unpaid: no time"]
    assert (tried, undone) == (["60"], [])
    shop.advance(timedelta(seconds=10))
    assert (tried, undone) == (["60"] * 3, ["60"])
    for cents in (1, 2, 3):
        ann.buy(cents=cents)
    assert shop.state["log"][1:] == ["1", "2", "unpaid: SoldOut"]
    assert undone == ["60", "3"]


@pytest.mark.parametrize(
    ("answer", "cause"),
    [(object(), "has no JSON form"), ({"id": 17}, "invalid answer for paid"), (Receipt("x" * 1_100_000), "bytes")],
    ids=["no JSON form", "wrong type", "too large"],
)
def test_an_answer_that_cannot_be_delivered_ends_the_ask_and_is_undone_with_its_value(answer: Any, cause: str) -> None:
    runs, undone = [], []

    @worker(PAYMENTS)
    async def charge(order: Order, ask: Ask) -> Any:
        runs.append(ask.attempt)
        if len(runs) > 1:
            raise Final("it ran again")
        return answer

    @charge.undo
    async def refund(receipt: Any, order: Order, ask: Ask) -> None:
        undone.append(receipt)

    shop = Shop.simulate()
    shop.workers(charge)
    shop.visitor("ann@acme").buy(cents=5)
    (heard,) = shop.state["log"]
    assert heard.startswith("unpaid: the answer could not be delivered: ")
    assert cause in heard
    shop.advance(timedelta(hours=2))
    assert runs == [1]
    assert [each is answer for each in undone] == [True]


@pytest.mark.parametrize(
    ("second", "log", "refunds"),
    [(None, ["first"], []), ("first", ["first"], []), ("second", ["second"], ["first"])],
    ids=["the question is still open", "an equal answer counts", "another answer counts"],
)
def test_the_value_of_a_thread_that_returns_after_its_timeout_is_consumed_or_undone(
    second: str | None, log: list[str], refunds: list[str]
) -> None:
    hanging, go_on, undone = [], threading.Event(), []

    @worker(PAYMENTS, timeout=timedelta(milliseconds=1), retry=Backoff(first=60, most=60))
    def charge(order: Order, ask: Ask) -> Receipt:
        if ask.attempt > 1:
            return Receipt(second)
        hanging.append(threading.current_thread())
        go_on.wait()
        return Receipt("first")

    @charge.undo
    async def refund(receipt: Receipt, order: Order, ask: Ask) -> None:
        undone.append(receipt.number)

    shop = Shop.simulate()
    shop.workers(charge)
    shop.visitor("ann@acme").buy(cents=5)
    assert shop.state["log"] == []
    charge.timeout = timedelta(minutes=5)
    if second is not None:
        shop.advance(timedelta(minutes=1))
    go_on.set()
    hanging[0].join()
    shop.advance(timedelta(seconds=1))
    assert (shop.state["log"], undone) == (log, refunds)


def test_functions_sleep_by_the_time_of_the_document(capsys: pytest.CaptureFixture[str]) -> None:
    pauses_s = {1: 100, 2: 1_000}

    @worker(PAYMENTS, timeout=timedelta(minutes=10))
    async def charge(order: Order, ask: Ask) -> Receipt:
        await asyncio.gather(*[asyncio.sleep(pauses_s[order.cents] / count) for count in (1, 2, 3)])
        return Receipt(await asyncio.to_thread(str, shop.now - began))

    shop = Shop.simulate()
    shop.workers(charge)
    ann, began = shop.visitor("ann@acme"), shop.now
    ann.buy(cents=1)
    assert (shop.state["log"], shop.now - began) == (["0:01:40"], timedelta(seconds=100))
    ann.buy(cents=2)
    assert shop.now - began == timedelta(seconds=700)
    assert "TimeoutError: stopped after 600 s" in capsys.readouterr().out


async def test_functions_answer_in_tests_with_an_event_loop_too() -> None:
    function, _ = charging(lambda order, ask: Receipt("17"))
    shop = Shop.simulate()
    shop.workers(function)
    shop.visitor("ann@acme").buy(cents=5)
    assert shop.state["log"] == ["17"]


def test_a_wrong_answer_and_a_request_of_unknown_type_are_reported(capsys: pytest.CaptureFixture[str]) -> None:
    @worker(PAYMENTS)
    def charge(order: Order) -> str:
        return "17"

    shop = Shop.simulate()
    shop.workers(charge)
    shop.visitor("ann@acme").buy(cents=5)
    assert "could not be delivered: invalid answer for paid" in capsys.readouterr().out
    shop.visitor("ann@acme").send_off()
    assert "no worker function accepts the request from shop/document: {'to': 'ann@acme'}" in capsys.readouterr().out
