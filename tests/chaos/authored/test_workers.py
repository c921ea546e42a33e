"""Tests for the ways to answer asks in chaos tests: `@worker` functions, actors, and workers that never respond."""

from __future__ import annotations

import asyncio
import itertools
import random
import time
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest

from chaos.authored import single_node
from chaos.authored.report import Failure
from chaos.sim.authored_seeds import run_seed
from cluster.chaos import Actor, Chaos, Run, Silent, answers, eventually, rule
from cluster.chaos.actor import Call
from cluster.chaos.declaration import read_declaration
from cluster.documents.handlers.context import EPOCH
from cluster.documents.runtime import OpenAsk
from cluster.examples.tricks import Tricks
from cluster.workers import Ask, Backoff, Final, Function, worker
from tests.workers.parcels import Order, Parcel, Receipt, Shop

pytestmark = pytest.mark.slow

PAYMENTS = "payments@acme"
RUNNERS = pytest.mark.parametrize("runner", [single_node.run, run_seed])
Runner = Callable[..., Failure | None]


class Provider:
    """Takes money, and gives it back. Each third call fails, before it has done anything."""

    def __init__(self) -> None:
        self.paid: set[str] = set()
        self.calls = 0

    async def called(self) -> None:
        self.calls += 1
        await asyncio.sleep(0.2)
        if self.calls % 3 == 0:
            raise ConnectionError("the provider is down")


provider = Provider()


@worker(PAYMENTS, retry=Backoff(first=60, most=300))
async def charge(order: Order, ask: Ask) -> Receipt:
    await provider.called()
    if order.cents % 5 == 0:
        raise Final("card refused")
    provider.paid.add(ask.id)
    return Receipt(ask.id)


@charge.undo
async def refund(receipt: Receipt | None, order: Order, ask: Ask) -> None:
    await provider.called()
    provider.paid.discard(ask.id)


@worker(PAYMENTS)
def pack(parcel: Parcel) -> str:
    """A function without `async`."""
    return f"parcel to {parcel.to}"


class Sale(Chaos[Shop]):
    workers = (charge, pack)
    lasts = timedelta(hours=2)

    def __init__(self) -> None:
        global provider
        self.provider = provider = Provider()
        self.prices = itertools.count(5)  # the card is refused for the first, and then for every fifth

    @rule(weight=5)
    async def buy(self, me: Actor) -> None:
        await me.buy(cents=next(self.prices))

    @rule
    async def send_off(self, me: Actor) -> None:
        await me.send_off()

    @eventually
    def who_has_paid_has_something(self, shop: Shop, run: Run) -> None:
        receipts = {line for line in shop.log if not line.startswith(("unpaid", "parcel", "lost"))}
        assert receipts == self.provider.paid
        assert len(receipts) == 2
        assert "unpaid: card refused" in shop.log
        assert any(line.startswith("parcel to ") for line in shop.log)


@RUNNERS
@pytest.mark.extended
def test_workers_are_retried_and_undo_unaccepted_results(runner: Runner) -> None:
    assert runner(read_declaration(Sale), 1) is None


def without_undo() -> Function[..., Any]:
    return worker(PAYMENTS, retry=Backoff(first=60, most=300))(charge.function)


@RUNNERS
@pytest.mark.extended
def test_a_worker_that_undoes_nothing_is_found_and_the_seed_repeats(runner: Runner) -> None:
    class Careless(Sale):
        workers = (without_undo(), pack)

    first = next(filter(None, (runner(read_declaration(Careless), seed) for seed in range(1, 21))))
    again = runner(read_declaration(Careless), first.seed)
    assert again is not None
    assert first.check == "who_has_paid_has_something"
    assert first.log == again.log
    told = "\n".join(first.log)
    assert "-> SoldOut" in told
    assert "-> ConnectionError: the provider is down" in told


@RUNNERS
@pytest.mark.extended
def test_a_hung_attempt_times_out_in_document_time(runner: Runner) -> None:
    @worker(PAYMENTS, timeout=timedelta(minutes=20), within=timedelta(minutes=30))
    async def hang(order: Order) -> Receipt:
        await asyncio.Event().wait()
        raise AssertionError

    class Slow(Chaos[Shop]):
        workers = (hang,)

        @rule
        async def buy(self, me: Actor) -> None:
            await me.buy(cents=1)

        @eventually
        def nobody_has_answered(self, shop: Shop, run: Run) -> None:
            assert set(shop.log) == {"unpaid: no answer after 2 attempts"}

    assert runner(read_declaration(Slow), 1) is None


@pytest.mark.parametrize("wrong", [lambda: random.random(), lambda: time.monotonic()])  # noqa: TID251 - the mistake
def test_a_function_without_a_seed_gets_a_hint(wrong: Callable[[], object]) -> None:
    @worker(PAYMENTS)
    def charge(order: Order) -> Receipt:
        wrong()
        return Receipt("17")

    class Chance(Sale):
        workers = (charge, pack)

    failure = single_node.run(read_declaration(Chance), 1)
    assert failure is not None
    assert failure.check == f"worker {PAYMENTS}"
    assert "replace it with a fake" in failure.what


@RUNNERS
def test_an_unhandled_ask_or_answer_is_an_error_in_the_test(runner: Runner) -> None:
    @worker(PAYMENTS)
    def vague(order: Order) -> str:
        return "paid"

    class Half(Sale):
        workers = (pack,)

    class Vague(Sale):
        workers = (vague, pack)

    for test, why in ((Half, "no @worker function"), (Vague, "invalid answer")):
        failure = runner(read_declaration(test), 1)
        assert failure is not None
        assert failure.check == f"worker {PAYMENTS}"
        assert why in failure.what


def test_a_principal_can_have_only_one_responder() -> None:
    class Twice(Sale):
        @answers(PAYMENTS)
        def pay(self, request: Any) -> Any:
            return {"number": "17"}

    class Plain(Sale):
        workers = (len,)

    with pytest.raises(TypeError, match=r"charge and an @answers method .* payments@acme"):
        read_declaration(Twice)
    with pytest.raises(TypeError, match=r"Plain\.workers must be functions with @worker, not <built-in function len>"):
        read_declaration(Plain)


@pytest.mark.parametrize("runner", [single_node.run, pytest.param(run_seed, marks=pytest.mark.extended)])
def test_an_ask_may_stay_unanswered_until_its_deadline(runner: Runner) -> None:
    class Lazy(Chaos[Shop]):
        lasts = timedelta(hours=3)

        @rule
        async def buy(self, me: Actor) -> None:
            await me.buy(cents=me.random.randint(1, 2))

        @answers(PAYMENTS)
        def pay(self, request: Any, ask: str) -> Any:
            if request["cents"] == 2:
                raise Silent
            return {"number": ask}

        @eventually
        def some_have_waited_in_vain(self, shop: Shop, run: Run) -> None:
            assert set(shop.log) > {"unpaid: no time"}
            assert shop.left == 0

    assert runner(read_declaration(Lazy), 1) is None


@RUNNERS
def test_actors_answer_what_the_document_asks_them(runner: Runner) -> None:
    class Players(Chaos[Tricks]):
        lasts = timedelta(minutes=5)

        @rule
        async def sit(self, me: Actor) -> None:
            await me.sit()

        @rule(weight=5)
        async def play(self, me: Actor) -> None:
            for ask in me.asks():
                assert ask.deadline > me.now
                cards = me.view["hands"][me.who]["cards"]
                await ask.answer("lowest" if "round" in ask.request else me.random.choice(cards))

        @rule
        async def pass_on(self, me: Actor) -> None:
            for ask in me.asks():
                await ask.refuse("no idea")

        @eventually
        def what_was_played_is_on_the_table(self, game: Tricks, run: Run) -> None:
            answered = [call for call in run.calls("ask.answer") if call.applied]
            played = [card for call in answered if isinstance(card := call.parameters["value"], int)]
            assert len(set(played)) == len(played) > 0
            assert not any(card in hand.cards for hand in game.hands for card in played)

    assert runner(read_declaration(Players), 1) is None


class OldSeat:
    """A seat whose questions are older than the answers."""

    view = None
    now = EPOCH + timedelta(seconds=5)

    def __init__(self, outcomes: dict[str, str]) -> None:
        self._outcomes = outcomes

    def asks(self, document: None) -> list[OpenAsk]:
        return [OpenAsk(name, "", b"1", 4_000 if name == "late" else 9_000) for name in (*self._outcomes, "late", "new")]

    def send(self, call: Call) -> None:
        call.outcome = self._outcomes[call.parameters["ask"]]

    def leave(self) -> None:
        raise AssertionError("nobody leaves")


def test_actors_are_not_offered_asks_they_know_are_closed() -> None:
    outcomes = {"taken": "done", "closed": "AskClosed", "refused": "TooLow", "lost": "unknown"}
    me = Actor("ann@acme", OldSeat(outcomes))
    assert [ask.id for ask in me.asks()] == [*outcomes, "new"]
    for ask in me.asks()[:-1]:
        next(ask.answer(1).__await__(), None)
    assert [ask.id for ask in me.asks()] == ["refused", "lost", "new"]
