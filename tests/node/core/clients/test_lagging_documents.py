"""Tests that feeds and aggregates miss no change of a busy or parked document, which applies entries after its shard."""

import traceback

import msgspec
import pytest

from cluster.documents.fibers import FIBERS
from cluster.documents.runaways import Interrupt
from cluster.foundation.session.operations import Kind
from cluster.ids import ShardId
from cluster.shard.faults import parking
from tests.documents.pauses import pausing
from tests.node.core.alarm_cluster import authored
from tests.node.core.clients.feed_cluster import SCORE, SOURCE, Follower, put

CRAWL = """
    @on.message
    def crawl(self, ctx: Command, number: int) -> None:
        while self.number < number:
            self.number += 1

    @on.delete"""


class Scores:
    """One node with the scores a, b and c. The command `crawl` stays paused while `holds`, and then runs away if `fails`."""

    def __init__(self):
        self.holds = self.fails = False
        self.world, self.client = authored("score", SOURCE.read_text().replace("\n    @on.delete", CRAWL), nodes=1, shards=1)
        for key in "abc":
            put(self.client, key, 1)
        self.cache = self.world.nodes["n1"].core.replicas[ShardId(1)].cache

    def on_pause_point(self):
        if FIBERS.current is None or all(frame.f_code.co_name != "crawl" for frame, _ in traceback.walk_stack(None)):
            return False
        while self.holds and not FIBERS.current.cancelled:
            FIBERS.pause()
        if self.fails:
            raise Interrupt("time")
        return False

    def pause(self, number):
        self.holds = True
        self.client.submit(Kind.SEND, "a", "crawl", {"number": number}, **SCORE)
        self.world.run_until(lambda: self.cache.unready.busy)

    def park(self):
        self.holds, self.fails = False, True
        self.world.run_until(lambda: self.cache.unready.parked)

    def ask(self, payload=b""):
        """Send a query, give it time to be answered, and return its ID."""
        number = self.client.submit(Kind.QUERY, "", "Scores", payload, **SCORE)
        self.world.run(100)
        return number

    def total(self, number):
        return msgspec.json.decode(self.client.reply_to(number).payload)["value"]["total"]


@pytest.fixture
def scores():
    scores = Scores()
    with pausing(scores.on_pause_point):
        yield scores


@pytest.fixture
def stall(monkeypatch):
    """A function that keeps parked documents from catching up until the function that it returns is called."""

    def stall():
        monkeypatch.setattr(parking, "can_catch_up", lambda replica, parked: False)
        return monkeypatch.undo

    return stall


def test_a_feed_delivers_a_paused_command_that_later_entries_have_overtaken(scores):
    follower = Follower(scores.client)
    follower.catch_up()
    scores.pause(5)
    put(scores.client, "b", 2)
    assert scores.total(scores.ask()) == 4, "an aggregate does not wait for a command that is not acknowledged"
    page = scores.ask(msgspec.json.encode(follower.after))

    scores.holds = False
    follower.take(scores.client.reply_to(page))
    scores.world.run_until(lambda: not scores.cache.unready.busy)
    assert follower.catch_up() == {"a": 5, "b": 2, "c": 1}


def test_a_feed_delivers_what_a_parked_document_applies_when_it_catches_up(scores, stall):
    follower = Follower(scores.client)
    follower.catch_up()
    put(scores.client, "a", 3)
    scores.pause(5)
    put(scores.client, "b", 2)
    resume = stall()
    scores.park()
    page = scores.ask(msgspec.json.encode(follower.after))

    resume()
    put(scores.client, "c", 4)
    follower.take(scores.client.reply_to(page))
    scores.world.run_until(lambda: not scores.cache.unready.parked)
    assert follower.catch_up() == {"a": 3, "b": 2, "c": 4}


@pytest.mark.parametrize("was_queried", [False, True])
def test_an_aggregate_includes_the_acknowledged_commands_that_a_parked_document_repeats(scores, stall, was_queried):
    if was_queried:
        assert scores.total(scores.ask()) == 3
    put(scores.client, "a", 3)
    scores.pause(5)
    resume = stall()
    scores.park()
    query = scores.ask()

    resume()
    put(scores.client, "c", 1)
    assert scores.total(query) == 5
