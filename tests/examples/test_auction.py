"""Tests for the auction example: hidden bids, an alarm that closes it, and an ask that charges the winner."""

from __future__ import annotations

from datetime import timedelta

import pytest

from cluster.errors import AskClosed
from cluster.examples.auction import Auction
from cluster.pytest_plugin import RunChaos
from cluster.replay.timeline import causes
from tests.examples.players import Sale


@pytest.mark.slow
def test_a_sale_is_secret_ends_in_time_and_is_paid(chaos: RunChaos) -> None:
    chaos(Sale)


def test_the_payment_service_charges_the_winner_once() -> None:
    auction = Auction.simulate(by="seller@acme", title="A vase", minutes=1)
    auction.visitor("alice@acme").bid(cents=700)
    auction.visitor("bob@acme").bid(cents=900)
    payments = auction.visitor("payments@acme")
    assert payments.asks() == []
    auction.advance(timedelta(minutes=1))
    (ask,) = payments.asks()
    assert ask.request == {"bidder": "bob@acme", "cents": 900}
    assert auction.visitor("alice@acme").asks() == []
    with pytest.raises(AskClosed):
        auction.visitor("alice@acme").answer(ask.id, "a forged receipt")
    auction.restart()
    ask.answer("receipt 17")
    assert payments.asks() == []
    with pytest.raises(AskClosed):
        ask.answer("receipt 18")
    paid = [cause.after for cause in causes(auction.history(), "/paid")]
    assert paid == [False, True]


def test_an_unanswered_payment_times_out() -> None:
    auction = Auction.simulate(by="seller@acme", title="A vase", minutes=1)
    auction.visitor("bob@acme").bid(cents=900)
    payments = auction.visitor("payments@acme")
    auction.advance(timedelta(minutes=1))
    (ask,) = payments.asks()
    assert ask.deadline == auction.now + timedelta(days=1)
    auction.advance(timedelta(days=2))
    with pytest.raises(AskClosed):
        ask.answer("too late")
    assert [cause.after for cause in causes(auction.history(), "/paid")] == [False]
    assert auction.replay().equal
