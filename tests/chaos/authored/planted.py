"""Chaos tests that distinguish the buggy documents in `planted_documents` from their corrected versions."""

from cluster.chaos import Actor, Chaos, Run, eventually, invariant, rule, shown
from tests.chaos.authored import planted_documents as documents
from tests.chaos.authored.shop import Shop


class Players(Chaos[documents.Deck]):
    @rule
    async def draw(self, me: Actor) -> None:
        await me.draw()

    @shown
    def cards_of_others_are_secret(self, me: Actor, view) -> None:
        told = {word for word in view["news"].split() if word.isdecimal()}
        assert told <= {str(held["card"]) for held in view["hands"].values()}


class ChattyPlayers(Players, Chaos[documents.ChattyDeck]):
    """A chaos test for a document whose view reveals the last card drawn to all viewers."""


class Watchers(Chaos[documents.Watched]):
    @rule(weight=5)
    async def wave(self, me: Actor) -> None:
        await me.wave()

    @rule
    async def leave(self, me: Actor) -> None:
        me.leave()

    @eventually
    def who_looks_on_is_here(self, document: documents.Watched, run: Run) -> None:
        for actor in run.actors:
            if actor.view is not None:
                assert actor.who in actor.view["here"].values(), f"{actor.who} is missing"


class PeopleWatching(Watchers, Chaos[documents.WatchedByPeople]):
    """A chaos test for a document whose `on.disconnect` removes the user instead of the connection."""


class Writers(Chaos[documents.Notes]):
    later = (documents.RenamedNotes,)

    @rule
    async def write(self, me: Actor) -> None:
        await me.write(text=f"{me.who} {len(me.calls)}")

    @eventually
    def what_was_written_is_there(self, document, run: Run) -> None:
        written = list(document.lines if hasattr(document, "lines") else document.notes)
        for call in run.calls("write"):
            assert written.count(call.parameters["text"]) == call.applied, call


class ForgottenWriters(Writers):
    """A chaos test for a document in which a field was renamed without `was=`."""

    later = (documents.ForgottenNotes,)


class Listeners(Chaos[documents.Metronome]):
    @rule
    async def look(self, me: Actor) -> None:
        await me.look()

    @invariant
    def no_beat_is_missing(self, document: documents.Metronome) -> None:
        passed = (document.now - document.began) / documents.BEAT
        assert abs(passed - document.beats) <= 2


class CountingListeners(Listeners, Chaos[documents.CountingMetronome]):
    """A chaos test for a metronome that counts its beats, and misses some while its shard has no leader."""


class Bidders(Chaos[documents.Auction]):
    @rule
    async def bid(self, me: Actor) -> None:
        await me.bid(cents=me.random.randint(1, 1_000))

    @invariant
    def no_bid_is_late(self, document: documents.Auction) -> None:
        assert all(bid.at < document.closes for bid in document.bids)


class LateBidders(Bidders, Chaos[documents.PatientAuction]):
    """A chaos test for an auction that refuses bids only after its closing alarm has fired."""


class Sellers(Chaos[Shop]):
    """A chaos test that messages between documents, and their results, arrive exactly once."""

    @rule
    async def sell(self, me: Actor) -> None:
        await me.sell()

    @eventually
    def everything_is_noted(self, shop: Shop, run: Run) -> None:
        sold = sum(call.applied for call in run.calls("sell"))
        assert (shop.noted, shop.heard, shop.total.value) == (sold, sold, sold)
