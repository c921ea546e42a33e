"""Tests for the market example: auctions are listed by price, and searched by title and by participant."""

from __future__ import annotations

from datetime import timedelta

import pytest

from cluster.examples.market import Auction, Outbid
from cluster.foundation.session.operations import Found


def _keys(page: Found) -> list[str]:
    return [row["document"] for row in page.rows]


def test_auctions_are_found_by_price_by_title_and_by_bidder() -> None:
    lamp = Auction.simulate(key="lamp", title="lamp", minutes=5)
    ladder = lamp.beside(Auction, key="ladder", title="ladder")
    table = lamp.beside(Auction, key="table", title="table")
    lamp.visitor("ann@acme").bid(cents=300)
    ladder.visitor("bob@acme").bid(cents=200)
    table.visitor("ann@acme").bid(cents=100)
    table.visitor("bob@acme").bid(cents=150)

    assert _keys(lamp.find("Market.listed", {"closed": False})) == ["table", "ladder", "lamp"]
    assert _keys(lamp.find("Market.listed", {"closed": False}, start=200, stop=300)) == ["ladder"]
    assert _keys(lamp.find("Market.titles", start="la", stop="lb")) == ["ladder", "lamp"]
    mine = lamp.find("Market.mine", by="ann@acme")
    assert mine.rows[0] == {"document": "lamp", "value": {"title": "lamp", "closed": False, "cents": 300}}
    assert _keys(mine) == ["lamp", "table"]
    lamp.advance(timedelta(minutes=5))
    assert _keys(lamp.find("Market.listed", {"closed": True})) == ["lamp"]
    assert _keys(lamp.find("Market.mine", {"closed": False}, by="ann@acme")) == ["table"]


def test_a_bid_must_be_higher_and_in_time() -> None:
    lamp = Auction.simulate(title="lamp", minutes=5)
    lamp.visitor("ann@acme").bid(cents=300)
    with pytest.raises(Outbid):
        lamp.visitor("bob@acme").bid(cents=300)
    lamp.advance(timedelta(minutes=5))
    with pytest.raises(Outbid):
        lamp.visitor("bob@acme").bid(cents=400)
