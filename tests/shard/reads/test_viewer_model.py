"""Tests that every viewer's deltas add up to its view, whatever the credit, presence, upgrades and scheduling."""

import json
from types import SimpleNamespace

import pytest

from cluster.documents.state import apply_patch
from cluster.errors import InvalidPayload, InvalidRequest, Overloaded, Unavailable
from cluster.foundation.session.operations import Reply
from cluster.ids import Principal
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.reads import fanout as fanning
from cluster.shard.reads.presence import connection_name
from tests.seeds import chance
from tests.shard.parts import STREAM
from tests.shard.persistence.disk import Disk, name
from tests.shard.reads.authored import Authored

PLAIN = """
from moot import Command, Document, Presence, Principal, Record, field, on, read

class Cursor(Record):
    at: int

class Board(Document, version=1):
    number: int = field.public(0)

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.agent != "bob" or self.number != 3

    @read.policy
    def may_see(self, who: Principal) -> bool:
        return who.agent == "alice" or self.number % 2 == 0

    lines: list[int] = field.visible(may_see)

    @on.message
    def put(self, ctx: Command, number: int) -> None:
        self.number = number
        self.lines.append(number)
"""
PRESENT = PLAIN + "\n    cursors: Presence[Cursor] = field.public()\n"
ALICE, STREAMS = Principal("alice", "acme"), [("n1", 1), ("n1", 2), ("n2", 1)]


def watch(shard, stream, number=1, key="a", **more):
    shard.fanout.open(shard.live(key), stream, number, ALICE, None, 0, turn := ReadyBuilder(), **more)
    return turn.deltas[stream][0]


def list_ended(turn):
    return sorted((stream, delta.watch) for stream, deltas in turn.deltas.items() for delta in deltas if delta.failure)


def receive(viewers, turn):
    """Apply the deltas of a turn to the viewers' copies."""
    for stream, delta in [(stream, delta) for stream, deltas in turn.deltas.items() for delta in deltas]:
        viewer = viewers[stream, delta.watch]
        assert (delta.from_epoch, delta.from_index) == viewer.position <= (delta.epoch, delta.index)
        if delta.failure is not None:
            assert (viewers.pop((stream, delta.watch)).who.agent, delta.failure.reason) == ("bob", "PERMISSION_DENIED")
            continue
        assert viewer.credit > 0
        viewer.view = json.loads(delta.body) if delta.reset else apply_patch(viewer.view, json.loads(delta.body))
        viewer.position, viewer.credit = (delta.epoch, delta.index), viewer.credit - delta.credit_bytes


@pytest.mark.parametrize("code", [PLAIN, PRESENT], ids=["plain", "presence"])
def test_viewers_with_credit_hold_their_current_view_once_the_fanout_rests(code):
    source, shard, viewers = chance(), Authored(code, "ab"), {}
    fanout = shard.fanout
    for _ in range(250):
        turn, stream, number, key = ReadyBuilder(), source.choice(STREAMS), source.randrange(2), source.choice("ab")
        viewer, shard.reads.saturated = viewers.get((stream, number)), source.random() < 0.3
        match source.choice(["open", "put", "grant", "present"] * 3 + ["close", "close stream"]):
            case "open":
                who = viewer.who if viewer else Principal(source.choice(["alice", "bob", "carol"]), "acme")
                if shard.live(key).instance.admits(who):
                    view, seen = (viewer.view, viewer.position) if viewer and viewer.key == key else (None, None)
                    fanout.open(shard.live(key), stream, number, who, seen, credit := source.choice((1, 200, 9_999)), turn)
                    viewer = SimpleNamespace(key=key, who=who, view=view, position=seen or (0, -1), credit=credit, cursor=None)
                    viewers[stream, number] = viewer
            case "put":
                commands = [shard.message(each, "put", number=source.randrange(5)) for each in source.choices("ab", k=2)]
                for live in shard.commit(commands, turn):
                    fanout.note_change(live)
            case "grant":
                fanout.grant(stream, number, credit := source.choice((-50, 100, 400)), turn)
                if viewer:
                    viewer.credit += max(credit, 0)
            case "present" if viewer and code is PRESENT:
                viewer.cursor = source.choice((None, {"at": 1}, {"at": 2}))
                fanout.present(stream, number, json.dumps(viewer.cursor).encode() if viewer.cursor else b"")
            case "close":
                fanout.close(stream, number)
                viewers.pop((stream, number), None)
            case "close stream":
                fanout.close_stream(stream)
                viewers = {each: viewer for each, viewer in viewers.items() if each[0] != stream}

        fanout.end_batch()
        while fanout.unserved or shard.reads.runnable:
            fanout.flush(turn, lambda: source.random() < 0.5)
            if not fanout.unfinished:
                shard.reads.run(turn, caught_up=True)
        receive(viewers, turn)

        for viewer in [viewer for viewer in viewers.values() if viewer.credit > 0]:
            live = shard.live(viewer.key)
            expected = json.loads(live.instance.view(viewer.who))
            if code is PRESENT:
                present = {each: other for each, other in viewers.items() if other.cursor and other.key == viewer.key}
                expected["cursors"] = {connection_name(other.who, *each): other.cursor for each, other in present.items()}
            assert (viewer.view, viewer.position, live.instance.admits(viewer.who)) == (expected, (1, live.index), True)
        assert (len(fanout), set(fanout.streams)) == (len(viewers), {stream for stream, _ in viewers})
        assert set(fanout.documents) == {name(viewer.key) for viewer in viewers.values()}
        assert (fanout.at_rest, fanout.owes, bool(fanout.deferred)) == (True, False, False)
        assert (shard.live(key).watchers is not None) == fanout.shows(name(key))


def test_a_reply_waits_for_the_delta_of_a_deferred_round():
    shard, turn = Authored(PLAIN, "a"), ReadyBuilder()
    fanout, (first, second, other) = shard.fanout, STREAMS
    watch(shard, first)
    watch(shard, second)
    shard.reads.saturated = True
    shard.put("a", 2)
    assert (shard.deltas, fanout.lags(name("a")), fanout.is_slow(name("a"))) == ([], True, False)

    for stream, number in (second, 7), (second, 9), (other, 7):
        turn.reply(stream, Reply(number))
        fanout.withhold(name("a"), stream, {7}, turn)
    assert turn.replies == {second: [Reply(9)], other: [Reply(7)]}

    shard.reads.run(turn := ReadyBuilder(), caught_up=True)
    assert (list(turn.deltas), turn.replies) == ([second, first], {second: [Reply(7)]})
    assert (fanout.lags(name("a")), fanout.is_slow(name("a")), fanout.caught_up) == (False, True, [name("a")])

    shard.reads.saturated = False
    shard.put("a", 4)
    assert (len(shard.deltas), fanout.is_slow(name("a"))) == (1, False)


@pytest.mark.parametrize(("field", "is_kept"), [("at: int", True), ("at: str", False), ("at: int; size: int = 0", False)])
def test_an_upgrade_keeps_only_the_presence_values_that_the_new_code_accepts_unchanged(field, is_kept):
    shard = Authored(PRESENT, "a")
    watch(shard, STREAM, presence=b'{"at":1}')
    shard.deploy(PRESENT.replace("at: int", field).replace("version=1", "version=2"))
    shard.upgrade("a", shard.bundle)
    assert list(json.loads(watch(shard, STREAM, 2).body)["cursors"].values()) == [{"at": 1}] * is_kept


def test_invalid_presence_clears_the_value_and_watches_are_bounded(monkeypatch):
    monkeypatch.setattr(fanning, "VIEWERS_MAX", 2)
    shard, plain = Authored(PRESENT, "a"), Disk("a")
    watch(shard, STREAM, presence=b'{"at":1}')
    watch(plain, STREAM)
    for each, number, error in (shard, 1, InvalidPayload), (shard, 2, Unavailable), (plain, 1, InvalidRequest):
        with pytest.raises(error):
            each.fanout.present(STREAM, number, b"[]")

    assert json.loads(watch(shard, STREAM, 2).body)["cursors"] == {}
    with pytest.raises(Overloaded):
        watch(shard, STREAM, 3)


def test_the_watches_of_a_silent_gateway_end_once_their_document_tracks_connections():
    shard, turn = Disk("ab"), ReadyBuilder()
    fanout, (first, second, other) = shard.fanout, STREAMS
    for stream in STREAMS:
        watch(shard, stream)
    watch(shard, first, 2, "b")
    (tracked,) = fanout.viewers(name("b"))

    fanout.node_silent("n1", turn)
    assert (list_ended(turn), fanout.departed) == ([(first, 2)], [(name("b"), tracked.connection, True)])

    watch(shard, second)  # its gateway has recovered
    fanout.viewers(name("a"))
    for key in "aab":
        fanout.end_unheard(name(key), turn)
    assert (list_ended(turn), [each.lost for each in fanout.departed]) == ([(first, 1), (first, 2)], [True, True])
    assert [viewer.stream for viewer in fanout.viewers(name("a"))] == [other, second]


def test_viewers_follow_a_document_whose_object_is_replaced():
    shard, other = Disk("a"), Disk("a")
    watch(shard, STREAM)
    other.change("aa")

    with shard.turn() as turn:
        shard.fanout.note_change(shard.cache.adopt(name("a"), other.live("a").record(), turn.batch))
        shard.fanout.flush(turn)
    assert [(delta.index, json.loads(delta.body)) for delta in shard.deltas] == [(3, {"numbers": [0, 1, 1]})]
