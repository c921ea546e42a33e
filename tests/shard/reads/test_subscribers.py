"""Tests that subscribers with credit hold the current export, receive no value twice, and leave nothing behind."""

import json
from itertools import count
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from cluster.errors import Overloaded
from cluster.foundation.access import Access, Grant, Role
from cluster.foundation.session.operations import Kind, Operation
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.entries import SUBSCRIBER
from cluster.shard.model.read_observer import NO_OBSERVER
from cluster.shard.reads import subscribers as subscribing
from cluster.shard.reads.subscribers import Subscribers, caller_of
from cluster.shard.scheduling.handler_costs import EXPENSIVE_MS
from cluster.shard.scheduling.read_scheduler import VIEWS
from tests.seeds import chance
from tests.shard.parts import STREAM
from tests.shard.persistence.disk import name
from tests.shard.reads.authored import COUNTER, Authored

STREAMS = [("n1", 1), ("n2", 1)]
GUARDED = """\
    @read.policy
    def is_member(self, who: Principal) -> bool:
        return self.number < 2

    @read.export(to=is_member)
    def secret(self) -> int:
        return 7

"""


@pytest.fixture
def shard():
    shard = Authored(COUNTER, "ab")
    shard.fanout.subscribers = Subscribers(
        shard.cache, shard.damage, shard.checks, shard.fanout.reads, shard.metadata, NO_OBSERVER
    )
    return shard


@pytest.fixture
def guarded():
    """A counter whose policy holds while its number is below 2."""
    shard = Authored(COUNTER.replace("    @on.message", GUARDED + "    @on.message"), "a")
    shard.fanout.subscribers = Subscribers(
        shard.cache, shard.damage, shard.checks, shard.fanout.reads, shard.metadata, NO_OBSERVER
    )
    return shard


def permit(watch, key="a", **more):
    return order(watch, key, caller="ann@acme", export="is_member", link="", **more)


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


def list_updates(turn):
    return [json.loads(delta.body) for delta in turn.deltas.get(STREAM, [])]


def flush(shard):
    shard.fanout.flush(turn := ReadyBuilder())
    return turn


@pytest.mark.parametrize(
    ("key", "export", "link", "value", "shared"),
    [
        ("a", "line", "", {"number": 0}, True),
        ("a", "line", "l", {"number": 0}, False),
        ("a", "secret", "", None, False),
        ("a", "secret", "l", 7, False),
        ("missing", "secret", "", None, True),
    ],
)
def test_a_whole_space_shares_a_value_only_if_no_policy_guards_it(guarded, key, export, link, value, shared):
    turn = ReadyBuilder()
    guarded.fanout.subscribers.open(STREAM, replace(order(1, key, export=export, link=link), credit=9_999), turn)
    (update,) = list_updates(turn)
    assert (update["present"], update["value"], update.get("shared", False)) == (value is not None, value, shared)

    guarded.fanout.subscribers.note_change(name(key))
    assert list_updates(flush(guarded)) == [], "nothing has changed"


def test_a_permit_receives_only_changed_decisions_and_is_denied_without_a_document(guarded):
    subscribers = guarded.fanout.subscribers
    turn = ReadyBuilder()
    for watch, key in enumerate(("a", "missing")):
        subscribers.open(STREAM, permit(watch, key), turn)
    decision = {"link": "", "epoch": 0, "index": 0, "hops": 0, "value": None}
    assert list_updates(turn) == [decision | {"present": True}, decision | {"present": False}]

    subscribers.note_change(name("a"))
    assert list_updates(flush(guarded)) == []

    guarded.live("a").instance = None
    subscribers.note_change(name("a"), guarded.live("a"))
    assert list_updates(flush(guarded)) == [decision | {"present": False}]


def test_a_permit_that_is_granted_after_a_denial_is_not_evicted(guarded, monkeypatch):
    monkeypatch.setattr(subscribing, "SUBSCRIBERS_MAX", 2)
    guarded.put("a", 2)
    guarded.read(permit(1))
    guarded.put("a", 1)
    assert (guarded.read(permit(2)).failure.reason, guarded.deltas) == ("OVERLOADED", [])


def test_the_oldest_granted_permit_makes_room_once_it_may_be_idle(guarded, monkeypatch):
    monkeypatch.setattr(subscribing, "SUBSCRIBERS_MAX", 4)
    guarded.reads.scheduler.clock = lambda: 0
    assert [guarded.read(each).failure for each in (order(9, "a"), permit(1), permit(2))] == [None] * 3
    guarded.reads.scheduler.clock = lambda: subscribing.EVICTABLE_AFTER_MS
    assert guarded.read(permit(3)).failure is None
    assert [delta.watch for delta in guarded.deltas if delta.failure] == [1]


def test_the_backlog_counts_from_the_oldest_change_that_a_subscriber_lacks(shard):
    subscribers = shard.fanout.subscribers

    def backlog_at(now_ms, node=STREAM[0]):
        shard.reads.scheduler.clock = lambda: now_ms
        return subscribers.backlog(node)

    shard.read(order(1, "a"))
    assert backlog_at(1_000) == (0, [])
    shard.put("a", 0)
    assert backlog_at(2_000) == (0, []), "the value has not changed"
    shard.put("a", 1)
    assert backlog_at(2_050) == (50, []), "the subscriber has no credit"
    shard.put("a", 2)
    assert (backlog_at(2_300), backlog_at(2_300, "other")) == ((0, [(STREAM[1], 1, 300)]), (0, []))

    subscribers.grant(STREAM, 1, 9_999)
    flush(shard)
    assert backlog_at(3_000) == (0, [])


@pytest.mark.parametrize("is_saturated", [False, True])
def test_permits_and_links_are_served_before_slow_views(guarded, is_saturated):
    guarded.read(permit(1))
    guarded.read(replace(order(2, "a"), credit=9_999))
    guarded.reads.scheduler.record_read(name("a"), VIEWS, 0, 10 * EXPENSIVE_MS)
    guarded.reads.scheduler.clock = lambda: 1e6
    served_before = []
    guarded.reads.defer(name("a"), lambda _, turn: served_before.extend(delta.watch for delta in turn.deltas.get(STREAM, ())))

    guarded.fanout.note_change(*guarded.commit([guarded.message("a", "put", number=2)], ReadyBuilder()))
    guarded.reads.saturated = is_saturated
    guarded.reads.run(flush(guarded), caught_up=True)
    assert served_before == [1, 2]


def test_a_change_of_owners_revokes_the_permits_of_other_spaces(guarded):
    guarded.read(permit(1))
    guarded.read(permit(2, by="tally/x"))
    access = Access(grants=(Grant("ann@acme", Role.OWNER, "tally"),))
    guarded.metadata.absorb(replace(guarded.metadata.current, version=99, access=access))
    assert [(delta.watch, json.loads(delta.body)["present"]) for delta in flush(guarded).deltas[STREAM]] == [(1, False)]


def test_a_policy_is_charged_to_the_caller_of_its_permit(guarded):
    reported = []
    observer = SimpleNamespace(report_read_failures=lambda live, who: reported.append((live.id, str(who))))
    subscribers = Subscribers(guarded.cache, guarded.damage, guarded.checks, guarded.reads, guarded.metadata, observer)
    subscribers.open(STREAM, permit(1), ReadyBuilder())
    assert reported == [(name("a"), "ann@acme")]


def test_only_a_permit_runs_on_behalf_of_another_principal():
    operations = [
        permit(1),
        replace(permit(1), kind=Kind.UNWATCH),
        replace(permit(1), kind=Kind.READ),
        replace(permit(1), principal="eve@acme"),
        replace(permit(1), payload=b"?"),
        order(1, "a"),
    ]
    assert list(map(caller_of, operations)) == ["ann@acme", "ann@acme", SUBSCRIBER, "eve@acme", SUBSCRIBER, SUBSCRIBER]


def test_a_subscriber_that_was_out_of_credit_is_served_first(shard):
    shard.read(replace(order(1, "a"), credit=9_999))
    shard.read(order(2, "a"))
    shard.put("a", 1)
    shard.fanout.note_change(*shard.commit([shard.message("a", "put", number=2)], ReadyBuilder()))
    shard.fanout.subscribers.grant(STREAM, 2, 9_999)
    assert [delta.watch for delta in flush(shard).deltas[STREAM]] == [2, 1]


def test_slow_exports_leave_the_other_subscribers_to_the_scheduler(shard):
    for watch in range(3):
        shard.read(replace(order(watch, "a"), credit=9_999))
    shard.reads.scheduler.clock = count(step=EXPENSIVE_MS).__next__
    shard.put("a", 1)
    assert ([delta.watch for delta in shard.deltas], shard.reads.runnable) == ([0], True)
