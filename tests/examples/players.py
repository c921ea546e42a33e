"""Simulated users of the example documents."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

from cluster.chaos import Actor, Chaos, Run, answers, eventually, invariant, rule, shown
from cluster.examples.auction import Auction
from cluster.examples.cards import SUITS, Cards
from cluster.examples.text import SharedText
from cluster.examples.visitors import ENTRIES_SHOWN, Visitors


class Sale(Chaos[Auction]):
    """Two people of the house bid, and one of another house would like to."""

    actors = ("ann@acme", "bob@acme", "eve@elsewhere")
    create = {"title": "A vase", "minutes": 10}  # noqa: RUF012 - as an author writes it
    lasts = timedelta(minutes=15)

    def __init__(self) -> None:
        self.last: dict[str, int] | None = None

    @rule
    async def bid(self, me: Actor) -> None:
        await me.bid(cents=me.random.randint(1, 1_000))

    @answers("payments@acme")
    def charge(self, request) -> str:
        self.charged = request
        return "receipt 17"

    @invariant
    def no_bid_comes_after_the_end(self, sale: Auction) -> None:
        bids = {str(bid.bidder): bid.cents for bid in sale.bids}
        assert not sale.closed or self.last in (None, bids)
        self.last = bids if sale.closed else None

    @shown
    def bids_are_secret_until_the_end(self, me: Actor, view) -> None:
        assert me.who.endswith("@acme")
        assert view["closed"] or view["bids"].keys() <= {me.who}

    @eventually
    def the_winner_has_paid(self, sale: Auction, run: Run) -> None:
        assert sale.closed
        assert sale.paid == bool(len(sale.bids))
        assert not sale.paid or self.charged["cents"] == max(bid.cents for bid in sale.bids)


NAMES = ("ann@acme", "ben@acme", "cleo@acme", "dan@acme")


class Table(Chaos[Cards]):
    """Three people play, and a fourth may only look on once the cards are dealt."""

    actors = NAMES

    @rule
    async def sit(self, me: Actor) -> None:
        await me.sit()

    @rule
    async def deal(self, me: Actor) -> None:
        if len(me.view["players"]) > 2:
            await me.deal()

    @rule(weight=9)
    async def play(self, me: Actor) -> None:
        cards = [held["card"] for held in me.view["hands"].values()]
        fitting = [card for card in cards if fits(card, me.view)]
        if fitting:
            card = me.random.choice(fitting)
            await me.play(**card, call=me.random.choice(SUITS) if card["rank"] == "8" else None)

    @rule
    async def draw(self, me: Actor) -> None:
        await me.draw()

    @invariant
    def no_card_is_dealt_twice(self, game: Cards) -> None:
        held = [held.card for held in game.hands]
        cards = [(card.rank, card.suit) for card in (*game.stock, *held, *([game.top] if game.top else []))]
        assert len(cards) == len(set(cards))

    @invariant
    def who_has_no_cards_left_has_won(self, game: Cards) -> None:
        counts = game.counts()
        assert game.winner == next((who for who in game.players if game.top and not counts[who]), None)
        if game.winner:
            self.reached("somebody won")

    @shown
    def nobody_sees_the_cards_of_others(self, me: Actor, view) -> None:
        assert {held["owner"] for held in view["hands"].values()} <= {me.who}
        assert "stock" not in view


def fits(card: dict[str, Any], view: dict[str, Any]) -> bool:
    return view["top"] is not None and (card["rank"] in ("8", view["top"]["rank"]) or card["suit"] == view["suit"])


class Writers(Chaos[SharedText]):
    """Everybody writes letters of an own alphabet, in order, wherever there is room."""

    @rule
    async def write(self, me: Actor) -> None:
        letter = chr(0x4E00 + 1_000 * self.actors.index(me.who) + len(me.calls))
        patches = [{"at": me.random.randint(0, len(me.view["body"])), "insert": letter}]
        await me.edit(patches=patches, base=me.position.index)

    @eventually
    def every_letter_is_there_once(self, text: SharedText, run: Run) -> None:
        for call in run.calls("edit"):
            assert str(text.body).count(call.parameters["patches"][0]["insert"]) == call.applied, call


class Guests(Chaos[Visitors]):
    """Guests sign the book, and parcels come and go. Now and then the owner closes it."""

    @rule(weight=9)
    async def sign(self, me: Actor) -> None:
        await me.http.post("/sign", form={"text": f"{me.who} {len(me.calls)}"})

    @rule(weight=3)
    async def look(self, me: Actor) -> None:
        feed = (await me.http.get("/feed")).json
        mine = [call for call in me.calls if call.channel == "POST /sign" and call.outcome == "done"]
        if len(feed) < ENTRIES_SHOWN:
            assert sum(entry["author"] == me.who for entry in feed) >= len(mine), "what was signed is in the feed"

    @rule(weight=3)
    async def bring(self, me: Actor) -> None:
        await me.http.post("/parcels", json={"parcel": f"P{me.random.randint(1, 3)}"})

    @rule
    async def collect(self, me: Actor) -> None:
        await me.http.delete(f"/parcels/P{me.random.randint(1, 3)}")

    @rule(weight=0.2)
    async def close(self, me: Actor) -> None:
        await me.close()

    @eventually
    def each_signature_is_there_once(self, book: Visitors, run: Run) -> None:
        texts = [entry.text for entry in book.entries]
        for call in run.calls("POST /sign"):
            assert texts.count(call.parameters["form"]["text"]) == call.applied, call
