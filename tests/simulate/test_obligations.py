"""Tests that a document expires only after it has settled what it owes."""

from __future__ import annotations

from contextlib import suppress

import pytest

from cluster.documents.execution import instance
from cluster.documents.handlers.flows import held_answers
from cluster.errors import HandlerFailed
from cluster.shard.model import entries
from cluster.shard.proposals import alarms
from cluster.simulate import Simulation
from tests.simulate.conftest import Define
from tests.simulate.lifetimes import HOUR, MOMENT, exists

ORDER = """
from datetime import timedelta
from moot import Command, Document, Maybe, Principal, anyone, field, on

BANK, HOUR = Principal("bank", "acme"), timedelta(hours=1)


class Order(Document, delete_after=HOUR):
    gate = anyone
    flow: str = field.public("")

    @on.message
    def begin(self, ctx: Command, debt: str) -> None:
        self.flow = ctx.start(self.pay, debt)
        if debt == "message":
            ctx.every(HOUR, self.remind)

    async def pay(self, ctx: Command, debt: str) -> None:
        if debt == "kept answer":
            await ctx.ask(BANK, 5, str, within=HOUR)
            raise ValueError("a bug")
        if debt == "undo":
            await ctx.first(self.book(ctx), ctx.sleep(HOUR))
        elif debt == "some answers":
            await ctx.all(*[ctx.ask(who, 5, str, within=3 * HOUR) for who in (BANK, Principal("absent", "acme"))])
        elif debt == "held answer":
            await self.book(ctx)
        else:
            await ctx.ask(BANK, 5, str, within=HOUR)

    async def book(self, ctx: Command) -> None:
        await ctx.all(ctx.ask(BANK, 5, str, within=HOUR), ctx.sleep(100 * HOUR))

    @on.message
    def cancel(self, ctx: Command) -> None:
        ctx.cancel(self.flow)

    @on.alarm
    def remind(self, ctx: Command) -> None:
        ctx.send(Order.cancel, "nobody", then=self.reminded)

    @on.answer
    def reminded(self, ctx: Command, result: Maybe[None]) -> None:
        pass
"""
DEBTS = ["kept answer", "held answer", "undo"]


@pytest.fixture(autouse=True)
def short_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(alarms, "LATER_MS", 30_000)
    monkeypatch.setattr(held_answers, "UNDO_WITHIN_MS", 4 * 3_600_000)


def at_end_of_period(define: Define, debt: str) -> Simulation:
    """Return an order whose period has just ended. An undo or a message arises in the entry that would delete it."""
    order = define(ORDER).Order.simulate()
    order.visitor("ann@acme").begin(debt=debt)
    (ask,) = order.visitor("bank@acme").asks()
    with suppress(HandlerFailed):
        ask.answer("receipt")
    order.advance(HOUR)
    return order


def last_kinds(order: Simulation) -> list[str]:
    return [row["kind"] for row in order.history()["commands"][-2:]]


@pytest.mark.parametrize("debt", DEBTS)
def test_expiry_waits_for_a_debt(define: Define, debt: str) -> None:
    order = at_end_of_period(define, debt)
    order.restart()
    order.advance(3 * HOUR)
    assert exists(order)
    if debt == "kept answer":
        order.deploy(define(ORDER.replace('raise ValueError("a bug")', "return")).Order)
    else:
        order.visitor("ann@acme").cancel()
    order.advance(6 * HOUR)  # no worker takes the undo ask
    assert not exists(order)
    assert order.replay().chain == "verified"


def test_some_answers_delay_expiry_only_until_the_other_asks_time_out(define: Define) -> None:
    order = at_end_of_period(define, "some answers")
    order.advance(HOUR)
    assert exists(order), "the bank's answer may be a payment, which nobody could undo after the deletion"
    order.advance(3 * HOUR)
    assert not exists(order)


def test_a_message_delays_expiry_without_restarting_the_period(define: Define) -> None:
    order = at_end_of_period(define, "message")
    order.advance(MOMENT)
    assert last_kinds(order) == ["sent", "expire"]


@pytest.mark.parametrize("debt", DEBTS)
def test_a_mutant_that_forgets_debts_is_found(define: Define, debt: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(instance, "debts_of", lambda root: [])
    assert not exists(at_end_of_period(define, debt))


@pytest.mark.parametrize(("debt", "stays"), [("kept answer", True), ("message", False)])
def test_only_the_leader_waits_under_log_version_4(
    define: Define, debt: str, stays: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    for version in entries.RULES:
        monkeypatch.setitem(entries.RULES, version, entries.RULES[min(version, 4)])
    order = at_end_of_period(define, debt)
    assert exists(order) == stays
    assert stays or last_kinds(order) != ["sent", "expire"]
    assert order.replay().chain == "verified"
