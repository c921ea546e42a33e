"""Tests that subscribers with credit hold the current export, receive no value twice, and leave nothing behind."""

import json

import pytest
from msgspec.structs import replace

from cluster.errors import Overloaded
from cluster.foundation.access import Access, Grant, Role
from cluster.foundation.session.operations import Kind, Operation
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.entries import SUBSCRIBER
from cluster.shard.model.read_observer import NO_OBSERVER
from cluster.shard.reads import subscribers as subscribing
from cluster.shard.reads.subscribers import Subscribers
from tests.seeds import chance
from tests.shard.parts import STREAM
from tests.shard.persistence.disk import name
from tests.shard.reads.authored import COUNTER, Authored

STREAMS = [("n1", 1), ("n2", 1)]


@pytest.fixture
def shard():
    shard = Authored(COUNTER, "ab")
    shard.fanout.subscribers = Subscribers(
        shard.cache, shard.damage, shard.checks, shard.fanout.reads, shard.metadata, NO_OBSERVER
    )
    return shard


def order(watch, key, **more):
    payload = json.dumps({"by": "other/x", "export": "line", "link": "l", **more}).encode()
    return Operation(watch, Kind.WATCH, "tally", key, SUBSCRIBER, "", payload)


def test_subscribers_with_credit_have_the_current_value_after_every_flush(shard):
    source, fanout, numbers, model = chance(), shard.fanout, {"a": 0, "b": 0}, {}
    for _ in range(300):
        turn, stream, watch, key = ReadyBuilder(), source.choice(STREAMS), source.randrange(3), source.choice("ab")
        match source.choice(["open"] * 3 + ["put", "grant"] * 4 + ["close", "close stream", "end"]):
            case "open":
                fanout.subscribers.open(stream, order(watch, key), turn)
                model[stream, watch] = {"key": key, "number": None, "credit": 1}
            case "put":
                numbers[key] = source.randrange(3)
                fanout.note_change(*shard.commit([shard.message(key, "put", number=numbers[key])], turn))
            case "grant":
                fanout.grant(stream, watch, credit := source.choice((-500, 60, 200)), turn)
                if (stream, watch) in model:
                    model[stream, watch]["credit"] += max(credit, 0)
            case "close":
                fanout.close(stream, watch)
                model.pop((stream, watch), None)
            case "close stream":
                fanout.close_stream(stream)
                model = {each: state for each, state in model.items() if each[0] != stream}
            case "end":
                fanout.end_document(name(key), Overloaded("busy"), turn)
                ended = {(at, each.watch) for at, deltas in turn.deltas.items() for each in deltas if each.failure.retryable}
                assert ended == {each for each, state in model.items() if state["key"] == key}
                model, turn = {each: state for each, state in model.items() if each not in ended}, ReadyBuilder()

        shard.reads.saturated = source.random() < 0.3
        if fanout.unserved:
            fanout.flush(turn)
        shard.reads.run(turn, caught_up=True)
        for stream, delta in [(stream, delta) for stream, deltas in turn.deltas.items() for delta in deltas]:
            state, update = model[stream, delta.watch], json.loads(delta.body)
            assert state["credit"] > 0
            assert state["number"] != update["value"]["number"]
            assert (update["epoch"], update["index"]) == (delta.epoch, delta.index) == (1, shard.live(state["key"]).index)
            state.update(number=update["value"]["number"], credit=state["credit"] - delta.credit_bytes)

        assert all(state["number"] == numbers[state["key"]] for state in model.values() if state["credit"] > 0)
        assert (len(fanout), set(fanout.streams), fanout.unserved) == (len(model), {stream for stream, _ in model}, False)
        assert fanout.shows(name(key)) == any(state["key"] == key for state in model.values())


def test_granted_permits_may_take_only_half_of_the_subscriptions(monkeypatch):
    policy = "    @read.policy\n    def is_member(self, who: Principal) -> bool:\n        return True\n\n    @on.message"
    shard = Authored(COUNTER.replace("    @on.message", policy), "ab")
    monkeypatch.setattr(subscribing, "SUBSCRIBERS_MAX", 4)
    permits = [order(watch, "b", caller="ann@acme", export="is_member") for watch in range(3)]
    orders = permits + [order(watch, "a") for watch in range(3, 6)]
    assert [shard.read(each).failure is None for each in orders] == [True, True, False, True, True, False]

    for watch in 0, 1:
        assert (shard.fanout.guarding, shard.fanout.subscribers.depends_on_links(name("b"))) == ([name("b")], True)
        shard.fanout.close(STREAM, watch)
    assert (shard.fanout.guarding, shard.fanout.subscribers.depends_on_links(name("b"))) == ([], False)


def test_a_change_of_owners_withdraws_the_value_from_other_spaces(shard):
    shard.read(replace(order(1, "a"), credit=9_999))
    shard.read(replace(order(2, "b", by="tally/x"), credit=9_999))
    access = Access(grants=(Grant("ann@acme", Role.OWNER, "tally"),))
    shard.metadata.absorb(replace(shard.metadata.current, version=99, access=access))
    assert shard.fanout.unserved

    with shard.turn() as turn:
        shard.fanout.flush(turn)
    assert [(delta.watch, json.loads(delta.body).get("present", False)) for delta in shard.deltas] == [(1, False)]
    assert not shard.fanout.unserved


def test_subscriptions_end_when_their_source_leaves_the_shard(shard):
    shard.read(order(1, "a"))
    shard.fanout.note_change(shard.live("a"))
    shard.cache.narrow((0, 1))

    with shard.turn() as turn:
        shard.fanout.flush(turn)
    assert ([delta.failure.reason for delta in shard.deltas], len(shard.fanout)) == (["UNAVAILABLE"], 0)
