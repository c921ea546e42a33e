"""Tests flow control on a link with one FIFO queue, which is the worst case for a small message."""

import heapq
import itertools
import random
from unittest.mock import Mock

import pytest

from cluster.errors import InvalidRequest
from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.node.core.peers import reassembly, send_queues
from cluster.node.core.peers.frames import pack_raft, unpack_raft
from cluster.node.core.peers.reassembly import PIECE_BYTES_MIN, Reassembly
from cluster.node.core.peers.send_queues import SendQueues
from cluster.node.core.peers.send_window import BYTES_FIRST, BYTES_MIN
from cluster.raft.messages import AppendEntries, Run
from cluster.shard.messages.leases import LeaseReply
from cluster.shard.messages.pieces import PIECES_PROTOCOL_VERSION, MarkItem, MarkReply, PieceItem
from cluster.shard.messages.ready import AnswerItem, CloseItem, ForwardItem, RaftItem, ReadyBuilder, ResetItem
from tests.seeds import seeds

PEER = "n2"
GROUPS, UNARY, SESSION, VIEWER, OTHER_VIEWER, SUBSCRIBERS = -1, 1, 2, 3, 4, 5
NOISE = random.Random(0).randbytes(1_000_000)


class Wire:
    """A sender, its link and the receiver. turn_ms: the receiver reads only at multiples of this time."""

    def __init__(self, bytes_per_ms, round_trip_ms, *, protocol=PIECES_PROTOCOL_VERSION, turn_ms=0.01):
        self.bytes_per_ms, self.round_trip_ms, self.turn_ms = bytes_per_ms, round_trip_ms, turn_ms
        self.turn, self.reassembly = ReadyBuilder(), Reassembly()
        watchers = Mock(has_watched=lambda key: key[1] >= VIEWER, has_subscribed=lambda key: key[1] == SUBSCRIBERS)
        liveness = Mock(generation=1, round_trip_ms=lambda node: self.heartbeat_ms)
        self.connected = {PEER}
        self.queues = SendQueues(self.turn, liveness, watchers, self.connected.__contains__)
        self.queues.on_round(protocol)
        self.now_ms = self.free_ms = 0.0
        self.arrived = []
        self.loses_replies = False
        self._events, self._order = [], itertools.count()

    @property
    def heartbeat_ms(self):
        """Heartbeats share the queue. Their recent minimum shows that only after a while."""
        return self.round_trip_ms + max(0, self.free_ms - self.now_ms) * (self.now_ms > 500)

    def send(self, *items):
        for frame in self.queues.pack(PEER, list(items), self.now_ms):
            self.free_ms = max(self.free_ms, self.now_ms) + len(frame) / self.bytes_per_ms
            at_ms = -(-(self.free_ms + self.round_trip_ms / 2) // self.turn_ms) * self.turn_ms
            heapq.heappush(self._events, (at_ms, next(self._order), frame))

    def run(self, for_ms=1e9):
        until_ms = self.now_ms + for_ms
        while self._events and self._events[0][0] <= until_ms:
            self.now_ms, _, frame = heapq.heappop(self._events)
            self._receive(frame)
            if not self._events or self._events[0][0] > self.now_ms:
                self.end_turn()
        if for_ms < 1e9:
            self.now_ms = until_ms

    def stall(self, for_ms):
        """Hold back what would arrive in this time, as a pause or a lost packet does."""
        self._events = sorted((max(at_ms, self.now_ms + for_ms), *rest) for at_ms, *rest in self._events)
        self.run(for_ms)

    def end_turn(self):
        for items in self.turn.take().raft_now.values():
            self.send(*items)

    def _receive(self, frame):
        for item in unpack_raft(frame):
            if isinstance(item, MarkReply):
                self.queues.on_reply(PEER, item, self.now_ms)
            elif isinstance(item, PieceItem):
                self.reassembly.on_piece(PEER, item, self.now_ms)
            elif not isinstance(item, MarkItem):
                self.arrived.append((self.now_ms, item))
            elif not self.loses_replies:
                (reply,) = pack_raft([MarkReply(item.sent)])
                heapq.heappush(self._events, (self.now_ms + self.round_trip_ms / 2, next(self._order), reply))
        joined, self.reassembly.complete = self.reassembly.complete, b""
        if joined:
            self._receive(joined)

    def time(self, item):
        """Send an item, and return how long it takes to arrive."""
        began_ms = self.now_ms
        self.send(item)
        while not (found := [at_ms for at_ms, each in self.arrived if each == item and at_ms > began_ms]):
            assert self._events, "the item is stuck"
            self.run(20)
        return found[0] - began_ms


def append(shard, data, number=1):
    return RaftItem(shard, 1, 2, AppendEntries(1, number, 1, 0, [Run(number + 1, 1, [data])]))


def call(stream, key, data, number=1, kind=Kind.SEND):
    return ForwardItem(1, stream, [Operation(number, kind.value, "boxes", key, "ann@acme", payload=data)])


def reply(stream, data, number=1):
    return AnswerItem(stream, [], [Reply(number, 0, 0, data)])


def delta(stream, data, number=1):
    return AnswerItem(stream, [Delta(number, 0, 0, 0, 1, False, data)], [])


BULK = {
    "large entries": lambda: [append(1, NOISE[:200_000]) for _ in range(10)],
    "small entries": lambda: [append(1, NOISE[:1_000]) for _ in range(2_000)],
    "many shards": lambda: [append(shard, NOISE[:40_000]) for shard in range(10, 60)],
    "unary calls": lambda: [call(UNARY, "large", NOISE) for _ in range(2)],
    "unary replies": lambda: [reply(UNARY, NOISE, number) for number in (2, 3)],
    "views": lambda: [delta(OTHER_VIEWER, NOISE) for _ in range(2)],
}
SMALL = [append(2, b"x"), call(UNARY, "small", b"x"), reply(UNARY, b"x"), reply(VIEWER, b"x"), LeaseReply(1, 0.0, [])]


@pytest.mark.parametrize("bulk", BULK)
def test_a_small_message_waits_for_about_one_round_trip_of_bulk_data(bulk):
    wire = Wire(500, 70)
    for item in BULK[bulk]():
        wire.send(item)
    assert wire.time(SMALL[0]) < 35 + 1.6 * BYTES_FIRST / 500
    wire.run(200)
    for item in SMALL * 3:
        assert wire.time(item) < 35 + 2 * 70
    assert wire.queues.find_saturated(1_000, wire.now_ms)[PEER] == pytest.approx(500_000, rel=0.1)
    wire.run()
    assert wire.now_ms < 1.1 * 2_000_000 / 500 + 70
    assert not wire.queues.find_saturated(0, wire.now_ms)


@pytest.mark.parametrize(("round_trip_ms", "turn_ms"), [(140, 0.01), (0.2, 0.01), (0.2, 150)])
def test_the_window_fills_a_fast_link_and_outlasts_a_pause(round_trip_ms, turn_ms):
    wire = Wire(50_000, round_trip_ms, turn_ms=turn_ms)
    wire.send(*[append(shard, NOISE * 2) for shard in range(15)])
    wire.run()
    assert wire.now_ms < 1.05 * 30_000_000 / 50_000 + 6 * round_trip_ms + 15 * turn_ms
    wire.run(60_000)
    assert wire.time(append(1, NOISE)) < round_trip_ms / 2 + turn_ms + 21


def test_occasional_stalls_do_not_open_the_window_of_a_thin_link():
    wire = Wire(500, 70)
    wire.send(*[append(1, NOISE) for _ in range(5)])
    for _ in range(8):
        wire.stall(300)
        wire.run(700)
        assert wire.queues._links[PEER].window.size < 2 * 500 * 120


@pytest.mark.parametrize(("size", "count"), [(200, 2_000), (50_000, 4)])
def test_late_acknowledgements_of_a_light_load_do_not_close_the_window(size, count):
    wire = Wire(50_000, 70)
    for _ in range(count):
        wire.send(append(1, NOISE[:size]))
        wire.stall(1_000)
        wire.run(100)
    assert wire.queues._links[PEER].window.size >= BYTES_FIRST


def test_the_window_follows_a_link_that_changes():
    wire = Wire(5_000, 20)
    wire.send(*[append(1, NOISE * 2) for _ in range(15)])
    wire.run(500)
    wire.bytes_per_ms = 500
    wire.run(4_000)
    assert wire.time(SMALL[0]) < 10 + 2 * 50
    wire.bytes_per_ms, wire.round_trip_ms = 5_000, 300
    wire.run()
    assert wire.now_ms < 20_000


def must_precede(earlier, later):
    """Whether sessions, watches, leases or Raft rely on the order of two items."""
    kinds = {type(earlier), type(later)}
    if ResetItem in kinds:
        return True
    if kinds == {RaftItem}:
        return earlier.shard == later.shard
    if kinds == {AnswerItem}:
        streams = {earlier.stream, later.stream}
        return not streams & {UNARY, SESSION} and (len(streams) == 1 or GROUPS in streams)
    if kinds == {AnswerItem, LeaseReply}:
        return getattr(earlier, "stream", None) == SUBSCRIBERS
    if not kinds <= {ForwardItem, CloseItem} or earlier.stream != later.stream:
        return False
    operations = [each.operations[0] for each in (earlier, later) if isinstance(each, ForwardItem)]
    return len({each.key for each in operations}) < 2 or any(each.kind == Kind.WATCH for each in operations)


def draw_item(chance, number):
    data = chance.choice((b"x", NOISE[:3_000], NOISE[:30_000], bytes(30_000)))
    stream = chance.choice((UNARY, SESSION))
    return chance.choice(
        (
            append(chance.randint(1, 2), data, number),
            call(stream, chance.choice("abc"), data, number, chance.choice((Kind.SEND, Kind.READ, Kind.SEND, Kind.WATCH))),
            reply(chance.choice((UNARY, VIEWER, SUBSCRIBERS)), data, number),
            delta(chance.choice((GROUPS, VIEWER, OTHER_VIEWER, SUBSCRIBERS)), data, number),
            LeaseReply(1, float(number), []),
        )
    )


@pytest.mark.parametrize("seed", seeds(range(6)))
def test_each_message_arrives_once_and_after_those_that_it_must_follow(seed):
    chance, wire = random.Random(seed), Wire(500, 70)
    sent = [draw_item(chance, number) for number in range(200)]
    for item in (CloseItem(UNARY), CloseItem(SESSION), ResetItem()):
        sent.insert(chance.randrange(len(sent)), item)
    for first in range(0, len(sent), 3):
        wire.send(*sent[first : first + 3])
        wire.run(chance.choice((0, 0, 50)))
    wire.run()

    order = [sent.index(item) for _, item in wire.arrived]
    assert sorted(order) == list(range(len(sent))) != order
    overtaken = [(first, then) for then, first in itertools.combinations(order, 2) if first < then]
    assert [(first, then) for first, then in overtaken if must_precede(sent[first], sent[then])] == []
    backlog = wire.queues._links[PEER].backlog
    assert not any((backlog.size, backlog._last, backlog._below, wire.reassembly._held_bytes[PEER]))


def test_a_backlog_continues_after_its_acknowledgements_were_lost():
    wire = Wire(500, 70)
    wire.loses_replies = True
    wire.send(append(1, NOISE))
    wire.run()
    assert not wire.arrived
    wire.loses_replies = False
    wire.queues.on_round(PIECES_PROTOCOL_VERSION)
    wire.end_turn()
    wire.run()
    assert len(wire.arrived) == 1


def test_nothing_of_an_abandoned_backlog_arrives():
    wire = Wire(500, 70)
    wire.send(append(1, NOISE), append(1, b"x"))
    wire.queues.forget(PEER)
    wire.send(ResetItem(), append(1, NOISE, 2))
    wire.run()
    assert [item for _, item in wire.arrived] == [ResetItem(), append(1, NOISE, 2)]


def test_a_late_reply_to_a_peer_that_has_left_leaves_nothing_behind():
    wire = Wire(500, 70)
    wire.send(reply(UNARY, b"x"))
    wire.connected.clear()
    wire.queues.forget(PEER)
    wire.send(reply(UNARY, NOISE))
    wire.queues.on_round(PIECES_PROTOCOL_VERSION)
    assert wire.turn.empty
    assert not wire.queues._links


def test_a_full_backlog_drops_only_entries_and_leaves_the_excess_to_the_transport(monkeypatch):
    monkeypatch.setattr(send_queues, "ENTRIES_BYTES_MAX", 500_000)
    monkeypatch.setattr(send_queues, "BACKLOG_BYTES_MAX", 1_500_000)
    wire = Wire(500, 70)
    wire.send(append(1, NOISE), append(2, NOISE), reply(UNARY, NOISE))
    assert 1_400_000 < wire.queues._links[PEER].backlog.size <= 1_500_000
    wire.run()
    assert [item for _, item in wire.arrived] == [append(1, NOISE), reply(UNARY, NOISE)]


def test_an_older_peer_gets_whole_frames():
    items = [append(1, NOISE)]
    assert Wire(500, 70, protocol=PIECES_PROTOCOL_VERSION - 1).queues.pack(PEER, items, 0) == pack_raft(items)


def test_a_frame_that_has_lost_a_piece_is_dropped():
    pieces = Reassembly()
    size = BYTES_MIN // send_queues.PIECES
    for place in (0, 2, 1, 2):
        pieces.on_piece(PEER, PieceItem(1, place * size, 3 * size, False, bytes(size)), 0)
    assert not pieces.complete


def test_tiny_pieces_cannot_begin_countless_frames():
    with pytest.raises(InvalidRequest, match="too small"):
        Reassembly().on_piece(PEER, PieceItem(1, 0, PIECE_BYTES_MIN, False, bytes(PIECE_BYTES_MIN - 1)), 0)


@pytest.mark.parametrize(
    ("size", "is_compressed", "data"),
    [(5, False, b""), (1, False, b"xx"), (1 << 40, False, b"x"), (11, False, bytes(11)), (2, True, b"xx")],
)
def test_an_invalid_piece_is_rejected(monkeypatch, size, is_compressed, data):
    monkeypatch.setattr(reassembly, "HELD_BYTES_MAX", 10)
    with pytest.raises(InvalidRequest):
        Reassembly().on_piece(PEER, PieceItem(1, 0, size, is_compressed, data), 0)
