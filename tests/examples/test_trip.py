"""Tests for the trip example: a traveler who has paid gets a seat or a refund, even across node restarts."""

from __future__ import annotations

from datetime import timedelta

import pytest

from cluster.examples.trip import PAYMENTS, Train, Trip
from cluster.simulate import Simulation, Visitor
from tests.examples.upsets import Upset, nothing

MINUTE = timedelta(minutes=1)
ANN = "ann@acme"


class Traveller:
    """A trip, and its train. upset: comes before and after everything that happens."""

    def __init__(self, upset: Upset, seats: int = 1) -> None:
        self.trip = Trip.simulate(key="7", by=None)
        self.train: Simulation = self.trip.beside(Train, key="night", by="railway@acme", seats=seats)
        self.payments: Visitor = self.trip.visitor(PAYMENTS)
        self._upset = upset
        self.trip.visitor(ANN).create(train="night", cents=500)

    def wait(self, time: timedelta = timedelta(0)) -> None:
        for _ in range(2):
            self._upset(self.trip, Trip)
            self.trip.advance(time)
            time = timedelta(0)

    def pay(self, receipt: str) -> None:
        (ask,) = self.payments.asks()
        ask.answer(receipt)
        self.wait()

    def refund(self) -> str:
        """Answer the request for a refund. Returns its receipt."""
        (ask,) = self.payments.asks()
        ask.answer(True)
        return str(ask.request["receipt"])

    @property
    def status(self) -> str:
        return str(self.trip.state["status"])


@pytest.mark.slow
def test_a_payment_is_tried_again_and_the_seat_is_taken(upset: Upset) -> None:
    ann = Traveller(upset)
    for attempt in (1, 2):
        (ask,) = ann.payments.asks()
        assert ask.request == {"cents": 500, "attempt": attempt}
        ann.wait(MINUTE)
        assert ann.payments.asks() == []
        ann.wait(attempt * MINUTE)
    ann.pay("r17")
    assert ann.status == "paid"
    ann.wait(timedelta(days=1))
    assert (ann.status, ann.train.state["travellers"]) == ("seat 1", [ANN])
    assert ann.trip.visitor(ANN).call_off() is False
    assert ann.trip.replay().equal


@pytest.mark.extended
def test_the_payment_is_refunded_if_no_seat_is_left(upset: Upset) -> None:
    ann = Traveller(upset, seats=0)
    ann.pay("r17")
    ann.wait(timedelta(days=1))
    ann.wait(10 * MINUTE)
    assert ann.refund() == "r17"
    assert ann.status == "refunded"
    assert ann.trip.replay().equal


@pytest.mark.extended
def test_a_traveller_can_cancel_and_gets_a_refund(upset: Upset) -> None:
    ann = Traveller(upset)
    ann.pay("r17")
    assert ann.trip.visitor("eve@acme").call_off() is False
    assert ann.trip.visitor(ANN).call_off() is True
    ann.wait(10 * MINUTE)
    assert ann.status == "refunding"
    assert ann.refund() == "r17"
    ann.wait(timedelta(days=2))
    assert (ann.status, ann.train.state["travellers"], ann.payments.asks()) == ("refunded", [], [])
    assert ann.trip.replay().equal


def test_a_declined_card_ends_the_booking() -> None:
    ann = Traveller(nothing)
    ann.pay("")
    assert ann.status == "not paid"


def test_payment_stops_after_four_attempts() -> None:
    ann = Traveller(nothing)
    ann.wait(timedelta(days=1))
    assert (ann.status, ann.trip.state["attempts"]) == ("not paid", 4)
