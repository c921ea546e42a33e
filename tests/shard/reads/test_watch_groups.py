"""Tests for watch groups: the viewers at one node share one delta, but only while they may all see the same view."""

from __future__ import annotations

import pytest

from cluster.documents.runtime import Emission
from cluster.errors import InvalidArguments
from cluster.foundation.session.operations import Delta, Reply
from cluster.ids import NodeId, Principal, ShardId
from cluster.shard.messages.ready import ReadyBuilder, StreamKey
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.events import note_events
from cluster.shard.reads.fanout import Fanout
from cluster.shard.reads.viewers import WatchGroupLimits
from tests.node.core.tally import TallyInstance
from tests.shard.parts import Parts

NODES = NodeId("n1"), NodeId("n2")
SHARD = ShardId(7)
TO_GROUPS = -7
LIMITS = WatchGroupLimits(viewers_min=4, joining_bytes=1, credit_bytes=1_000)


class Crowded(Parts):
    """`viewers` of a document, at two nodes in turns. Each has a stream of its own."""

    def __init__(self, viewers: int = 8, limits: WatchGroupLimits = LIMITS) -> None:
        super().__init__()
        self.sent: dict[StreamKey, list[Delta]] = {}
        self.fanout = Fanout(shard=SHARD, watch_group_limits=limits)
        self.apply(self.create("a"))
        self.streams = [(NODES[number % 2], number + 1) for number in range(viewers)]
        self.joined = {stream: self.open(stream).crowd for stream in self.streams}

    def open(self, stream: StreamKey, credit: int = 1 << 20) -> Delta:
        turn, who = ReadyBuilder(), Principal(f"w{stream[1]}", "acme")
        self.fanout.open(self.live("a"), stream, 1, who, None, credit, turn)
        return turn.deltas[stream][0]

    def change(self) -> dict[StreamKey, list[Delta]]:
        """Change the document. Returns what its viewers are sent."""
        self.sent = {}
        self.apply(self.add("a", 5))
        return self.sent

    def write(self, turn: ReadyBuilder) -> None:
        for part in (*turn.earlier, turn.deltas):
            for stream, deltas in part.items():
                self.sent.setdefault(stream, []).extend(deltas)
        super().write(turn)


def test_a_change_costs_one_delta_for_each_node_however_many_viewers_it_has() -> None:
    few, many = Crowded(10), Crowded(300)
    for parts in (few, many):
        parts.change()  # those who came first gather
        sent = parts.change()
        assert [(stream, len(deltas)) for stream, deltas in sorted(sent.items())] == [((node, TO_GROUPS), 1) for node in NODES]


def test_small_audiences_are_served_individually() -> None:
    parts = Crowded(3)
    assert set(parts.joined.values()) == {0}
    assert sorted(parts.change()) == sorted(parts.streams)


def test_a_watch_group_is_rechecked_when_the_result_of_a_gate_may_change(monkeypatch: pytest.MonkeyPatch) -> None:
    parts = Crowded()
    parts.change()
    assert len(parts.change()) == 2
    monkeypatch.setattr(TallyInstance, "admits", lambda self, who: who.agent != "w3")
    monkeypatch.setattr(TallyInstance, "rights_revision", 1)
    sent = parts.change()
    assert sorted(sent) == sorted(parts.streams)
    ended = [stream for stream, deltas in sent.items() if deltas[0].failure is not None]
    assert ended == [(NODES[0], 3)]
    assert len(parts.change()) == 2, "the others have gathered again"


def test_a_watch_group_whose_node_is_slow_gets_what_it_missed_in_one_patch() -> None:
    parts = Crowded(limits=WatchGroupLimits(4, 1, 1))
    (sent,) = parts.change()[(NODES[0], TO_GROUPS)]
    assert parts.change() == parts.change() == {}
    turn = ReadyBuilder()
    parts.fanout.grant((NODES[0], TO_GROUPS), sent.watch, sent.credit_bytes, turn)
    (later,) = turn.earlier[0][(NODES[0], TO_GROUPS)]
    assert (later.from_index, later.index, later.reset) == (sent.index, sent.index + 2, False)


def test_a_viewer_whose_arguments_are_refused_gets_what_its_watch_group_has_missed() -> None:
    parts = Crowded(4, WatchGroupLimits(4, 1, 1))
    stream = parts.streams[3]
    parts.fanout.close_stream(parts.streams[1])
    (sent,) = parts.change()[(NODES[1], TO_GROUPS)]
    assert (NODES[1], TO_GROUPS) not in parts.change()
    turn = ReadyBuilder()
    with pytest.raises(InvalidArguments):
        parts.fanout.arguments(stream, 1, b'{"no":1}', 1, turn)
    parts.fanout.grant((NODES[1], TO_GROUPS), sent.watch, sent.credit_bytes, turn)
    later = [delta for part in (*turn.earlier, turn.deltas) for deltas in part.values() for delta in deltas]
    assert [delta.index for delta in later] == [sent.index + 1]


def test_events_reach_every_viewer_with_credit_even_if_its_node_is_slow(monkeypatch: pytest.MonkeyPatch) -> None:
    parts = Crowded(limits=WatchGroupLimits(4, 1, 1))
    parts.change()
    assert parts.change() == {}
    changed = Fanout.note_change

    def ring(fanout: Fanout, live: LiveDocument) -> None:
        note_events(live, [Emission("Rang", b"{}", None)])
        changed(fanout, live)

    monkeypatch.setattr(Fanout, "note_change", ring)
    sent = parts.change()
    assert sorted(sent) == sorted(parts.streams)
    assert all([event.name for event in deltas[0].emitted or ()] == ["Rang"] for deltas in sent.values())


def test_a_viewer_that_leaves_a_watch_group_keeps_its_remaining_credit() -> None:
    parts = Crowded()
    parts.change()
    stream, watched = parts.streams[6], parts.fanout._watched[("tally", "a")]
    late = parts.open(stream, credit=10_000)
    assert late.crowd
    used = sum(parts.change()[(NODES[0], TO_GROUPS)][0].credit_bytes for _ in range(3))
    assert watched.single((stream, 1)).credit_bytes == 10_000 - late.credit_bytes - used


def test_an_empty_watch_group_leaves_no_state() -> None:
    parts = Crowded()
    parts.change()
    for stream in parts.streams:
        parts.fanout.close_stream(stream)
    assert (len(parts.fanout), list(parts.fanout.documents), parts.fanout._watch_groups._by_number) == (0, [], {})


def test_a_sender_gets_its_delta_although_its_group_was_dissolved_during_the_round(monkeypatch: pytest.MonkeyPatch) -> None:
    parts = Crowded()
    parts.change()
    flush = Fanout.flush
    monkeypatch.setattr("cluster.shard.reads.fanout.VIEWERS_AT_ONCE", 0)
    monkeypatch.setattr(Fanout, "flush", lambda fanout, *_: flush(fanout, ReadyBuilder(), lambda: True))
    parts.change()
    assert parts.fanout.unfinished
    parts.fanout.viewers(("tally", "a"))
    turn = ReadyBuilder()
    turn.reply(parts.streams[0], Reply(5))
    parts.fanout.serve_answered(turn)
    assert [delta.index for delta in turn.deltas[parts.streams[0]]] == [parts.live("a").index]
