"""Tests for the sending side of snapshots and history: slots, timeouts, the rate limit and the retention of the log."""

import cProfile
import math

import msgspec
import pytest

from cluster.errors import InvalidRequest
from cluster.ids import DocumentId
from cluster.node.core.snapshot import sender
from cluster.node.core.snapshot.sender import SILENT_PATIENCES, SnapshotEnd, decode_end
from cluster.node.core.snapshot.transfers import NUMBER_MAX, TransferConfig, Transfers, check_item
from cluster.raft.messages import Configuration, SnapshotMeta
from cluster.shard.compaction import NOTHING_RETAINED, CompactionConfig, LogCompactor
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.messages.ready import (
    HistoryChunk,
    HistoryPull,
    ReadyBuilder,
    SnapshotChunk,
    SnapshotClose,
    SnapshotOpening,
    SnapshotPull,
    SnapshotRequest,
)
from cluster.shard.persistence.changed_documents import REQUESTED_MAX
from cluster.shard.persistence.doubts import NO_DOUBTS
from cluster.shard.persistence.snapshot import MissingHistory
from tests.node.core.snapshot.stubs import Stub, make_replica, raise_damage, take_sent, work_for
from tests.shard.stand_ins import with_real
from tests.shard.unready import make_unready

PATIENCE_MS = 100
SILENCE_MS = SILENT_PATIENCES * PATIENCE_MS
RECORDS = [(b"a", bytes(59)), (b"b", bytes(9))]
VOTERS = Configuration((1, 2, 3), highest=3)
OPENING, ABANDONED = ("n2", SnapshotOpening(1, 1, 2, 5, 1, 20, 10)), ("n2", SnapshotClose(1, 1, 2, 1, False))


@pytest.fixture(autouse=True)
def confirm_splits(monkeypatch):
    monkeypatch.setattr(sender, "is_unconfirmed", lambda replica: replica.is_unconfirmed)


def make_leader(shard=1):
    """Return a leader whose log starts after entry 10, and whose documents include all entries up to 20."""
    leader = make_replica(shard, serves=True, leads=True, settled=20, applied=21, time_ms=9, archive=None, failures=[])
    leader.is_unconfirmed, leader.log_size = False, Stub(allowance_bytes=65)
    leader.compactor = LogCompactor(leader, CompactionConfig())
    leader.cache = Stub(unready=make_unready(), generation=0, interval=(0, 99), purged=Stub(floors={}, erased={}))
    leader.raft.snapshot, leader.raft.snapshot_at = Stub(index=10), lambda index: SnapshotMeta(index, 5, VOTERS)
    leader.stored = Stub(clears=False, lacking=None, inherits_until_ms=0)
    leader.stored.read = lambda generation, after, size: [record for record in RECORDS if record[0] > after][:1]
    leader.stored.read_history = lambda wanted, size, documents: (RECORDS, b"b", 60)
    leader.stored.read_intact_history = lambda wanted, size: (RECORDS[:1], b"", 60)
    leader.save_some = lambda point, turn: True
    leader.snapshot_failed = lambda peer, now_ms, turn: leader.failures.append(peer)
    return with_real(leader, "take_snapshots_wanted")


class Sender:
    """A node that sends one byte per millisecond, in bursts of 50."""

    def __init__(self):
        self.leader, self.turn, self.silent = make_leader(), ReadyBuilder(), set()
        self.transfers = Transfers(TransferConfig(1_000, PATIENCE_MS, 50), lambda node: node not in self.silent, 0)

    def start(self, *peers, leader=None, now_ms=0):
        leader = leader or self.leader
        leader.snapshots_wanted = peers
        self.transfers.start(leader, now_ms, self.turn)
        assert not leader.snapshots_wanted
        return self.tick(now_ms)

    def tick(self, now_ms):
        self.failed = self.transfers.tick(now_ms, self.turn, work_for)
        return take_sent(self.turn)

    def receive(self, item, now_ms=0, leader=None):
        self.transfers.on_item(leader or self.leader, item, now_ms, self.turn)
        return self.tick(now_ms)

    def pull(self, after=b"", now_ms=0, point=15, number=1):
        return self.receive(SnapshotPull(1, 2, 1, number, point, after), now_ms)


def test_a_transfer_saves_then_offers_then_sends_each_requested_chunk_within_the_rate():
    node = Sender()
    leader, transfers = node.leader, node.transfers
    leader.save_some = lambda point, turn: False
    assert (node.start(2), node.start(2, now_ms=500), transfers.deadline_ms(500)) == ([], [], 500)
    leader.save_some = lambda point, turn: point == 20
    assert (node.tick(600), transfers.deadline_ms(600), leader.compactor.retention.sending) == (
        [OPENING],
        600 + SILENCE_MS,
        {2: 20},
    )

    assert node.pull(b"", 700) == [("n2", SnapshotChunk(1, 1, 2, 5, 1, b"", 21, RECORDS[:1], b"", 99))]
    assert (leader.compactor.retention.sending, transfers.taken_ms(700), leader.log_size.allowance_bytes) == (
        {2: 15},
        -math.inf,
        65,
    )
    assert (node.pull(b"a", 701), transfers.deadline_ms(701), transfers.taken_ms(705)) == ([], 711, 705)
    assert [chunk.records for _, chunk in node.tick(711)] == [RECORDS[1:]]
    assert (transfers.taken_ms(712), transfers.deadline_ms(712)) == (701, 701 + SILENCE_MS)
    assert (len(node.pull(b"a", 800)), transfers.taken_ms(801)) == (1, 701), "a repeated request is no progress"

    ((_, last),) = node.pull(b"b", 900)
    assert decode_end(last.end) == SnapshotEnd(SnapshotMeta(15, 5, VOTERS), 9, False, 0, 99)
    assert transfers.sent_bytes == leader.log_size.allowance_bytes == 80
    assert node.receive(SnapshotClose(1, 2, 1, 1, True), 950) == node.failed == leader.failures == []
    assert (transfers.taken_ms(999), transfers.deadline_ms(999), leader.compactor.retention) == (
        950,
        math.inf,
        NOTHING_RETAINED,
    )


def test_a_transfer_does_not_spin_while_a_paused_run_delays_a_checkpoint():
    node = Sender()
    node.leader.save_some = lambda point, turn: False
    node.leader.cache.unready.busy = {("a", "b"): Stub(id=DocumentId("a", "b"), lacked=21, first_unsaved=20)}
    assert (node.start(2), node.transfers.deadline_ms(0)) == ([], sender.PAUSED_RUN_POLL_MS)


def test_an_offer_is_repeated_only_to_a_receiver_that_has_been_quiet():
    node = Sender()
    node.start(2, now_ms=5)
    assert (node.start(2, now_ms=4 + PATIENCE_MS), node.start(2, now_ms=5 + PATIENCE_MS)) == ([], [OPENING])

    node.transfers.bucket.charge(10_000, 200)
    assert node.pull(b"", 200) == node.start(2, now_ms=200 + 2 * SILENCE_MS) == node.failed == []


@pytest.mark.parametrize("obstacle", ["silent", "removed", "unhealthy", "disputed"])
def test_no_transfer_starts_if_the_receiver_is_unreachable_or_the_state_is_in_doubt(obstacle):
    node = Sender()
    node.silent = {"n2"} if obstacle == "silent" else set()
    node.leader.places.pop(2 if obstacle == "removed" else 3)
    node.leader.serves = obstacle != "unhealthy"
    node.leader.cache.unready.doubts = NO_DOUBTS._replace(documents={("a", "b")} if obstacle == "disputed" else ())
    assert node.start(2) == node.receive(SnapshotRequest(1, 2)) == node.failed == []
    assert node.leader.cache.unready.doubts.withheld == ({2} if obstacle == "disputed" else set())


@pytest.mark.parametrize(
    ("archived", "matched", "interrupted", "is_damaged", "point", "retained"),
    [
        (12, None, None, False, 12, 12),
        (3, None, None, False, 10, 10),
        (12, None, None, True, 20, 20),
        (None, {2: 14}, None, False, 14, 14),
        (None, {2: 25}, 13, False, 20, 13),
        (None, {}, 3, False, 10, 10),
    ],
)
def test_a_snapshot_skips_no_entry_that_a_future_leader_needs(archived, matched, interrupted, is_damaged, point, retained):
    node = Sender()
    leader = node.leader
    leader.archive = archived and Stub(floor=lambda index: archived)
    leader.is_unconfirmed, leader.raft.progress = matched is not None, matched
    leader.compactor.retention = leader.compactor.retention._replace(interrupted={2: interrupted} if interrupted else {})

    ((_, opening),) = node.receive(SnapshotRequest(1, 2)) if is_damaged else node.start(2)
    assert (opening.point, leader.compactor.retention.sending) == (point, {2: retained})


@pytest.mark.parametrize("cause", ["silence", "refusal", "disconnect", "old", "new", "truncated", "deposed", "removed", "rot"])
def test_a_failed_transfer_is_reported_once_and_keeps_the_log_for_a_resumption(cause):
    node = Sender()
    leader = node.leader
    node.start(2)
    node.transfers.node_lost("n3", 0, node.turn, work_for)
    assert node.pull(number=2) == [("n2", SnapshotClose(1, 1, 2, 2, False))]
    assert node.receive(SnapshotClose(1, 2, 1, 2, False), SILENCE_MS - 1) == leader.failures == []

    leader.serves = leader.leads = cause != "deposed"
    leader.raft.snapshot.index = 21 if cause == "truncated" else 20
    leader.places.pop(2 if cause == "removed" else 3)
    leader.stored.read = raise_damage
    if cause == "disconnect":
        node.transfers.node_lost("n2", 0, node.turn, work_for)
    if cause == "refusal":
        sent = node.receive(SnapshotClose(1, 2, 1, 1, False))
    elif point := {"old": 19, "new": 21, "rot": 20}.get(cause):
        sent = node.pull(point=point)
    else:
        sent = node.tick(SILENCE_MS if cause == "silence" else 0)

    assert sent == [ABANDONED] * (cause not in ("silence", "refusal", "disconnect", "removed"))
    assert (node.failed, leader.failures, bool(leader.unreadable)) == ([leader], [2], cause == "rot")
    assert (leader.compactor.retention, node.transfers.taken_ms(1)) == (({}, {2: 20} if leader.leads else {}), -math.inf)
    assert node.tick(SILENCE_MS) == node.failed == []


def test_a_waiting_transfer_starts_when_a_slot_is_free_unless_its_replica_has_stopped():
    node, others = Sender(), [make_leader(shard) for shard in (2, 3, 4)]
    assert [opening.transfer for _, opening in node.start(2, 3)] == [1, 2]
    others[1].archive = Stub(floor=lambda index: 12)
    assert node.start(2, leader=others[0]) == node.receive(SnapshotRequest(3, 2), 0, others[1]) == []
    assert node.start(2, leader=others[2]) == []

    node.transfers.forget(2)
    assert node.receive(SnapshotClose(1, 2, 1, 1, True)) == [("n2", SnapshotOpening(3, 1, 2, 5, 3, 20, 10))]
    node.transfers.node_lost("n3", 0, node.turn, work_for)
    node.transfers.forget(1)
    assert ([opening.shard for _, opening in node.tick(0)], node.failed) == ([4], [])


@pytest.mark.parametrize("is_doubted_at_first", [False, True])
def test_chunks_are_marked_if_a_dispute_existed_at_any_time(is_doubted_at_first):
    node, doubts = Sender(), [NO_DOUBTS, NO_DOUBTS._replace(documents={("a", "b")}, yields=True)]
    node.leader.cache.unready.doubts = doubts[is_doubted_at_first]
    node.start(2)
    node.leader.cache.unready.doubts = doubts[not is_doubted_at_first]
    ((_, chunk),) = node.pull(b"b")
    assert (chunk.doubted, decode_end(chunk.end).doubted) == (True, True)


def refusal(**fields):
    return HistoryChunk(1, 1, 2, b"x", [], b"", False, True, 20, **fields)


SERVED = HistoryChunk(1, 1, 2, b"x", RECORDS, b"b", False, False, 20, 99)


@pytest.mark.parametrize(
    ("stored", "condition", "response"),
    [
        ({}, "", SERVED),
        ({"lacking": MissingHistory(0, 5, b"")}, "", SERVED),
        ({"lacking": MissingHistory(20, 30, b"")}, "", SERVED),
        ({"lacking": MissingHistory(0, 6, b"")}, "", refusal(gap=(0, 6))),
        ({"lacking": MissingHistory(19, 30, b""), "inherits_until_ms": 1}, "", refusal(gap=(19, 30), later=True)),
        (
            {"lacking": MissingHistory(0, 6, b"")},
            "partial",
            HistoryChunk(1, 1, 2, b"x", RECORDS[:1], b"", True, False, 20, 99, gap=(0, 6)),
        ),
        ({"clears": True}, "", refusal(later=True)),
        ({"clears": True}, "damaged", refusal()),
        ({}, "behind", refusal()),
        ({"read_history": raise_damage}, "", refusal(gap=(0, 0))),
        ({"read_intact_history": raise_damage}, "partial", refusal()),
    ],
)
def test_a_peer_serves_only_history_that_it_has_and_says_what_else_it_can_offer(stored, condition, response):
    node = Sender()
    vars(node.leader.stored).update(stored)
    node.leader.health.damaged = condition == "damaged"
    node.leader.settled -= condition == "behind"
    assert node.receive(HistoryPull(1, 2, 1, 5, 20, b"x", condition == "partial")) == [("n2", response)]


def test_a_request_for_history_waits_for_the_rate_limit_and_its_repetition_is_acknowledged():
    node, pull = Sender(), HistoryPull(1, 2, 1, 5, 20, b"x")
    assert node.receive(HistoryPull(1, 9, 1, 5, 20, b"x")) == [], "the sender is not a member"
    node.receive(pull)
    assert (node.receive(pull), node.transfers.deadline_ms(0)) == ([], 11)
    assert node.receive(pull) == [("n2", HistoryChunk(1, 1, 2, b"x", [], b"", False, False, 20, later=True))]

    node.receive(HistoryPull(1, 3, 1, 5, 20, b"x"))
    node.transfers.node_lost("n3", 0, node.turn, work_for)
    assert (node.tick(11), node.transfers.deadline_ms(11)) == ([("n2", SERVED)], SILENCE_MS)
    assert (node.tick(SILENCE_MS), node.transfers.deadline_ms(SILENCE_MS)) == ([], math.inf), "a silent receiver is forgotten"


def test_the_work_of_a_turn_grows_only_linearly_with_the_transfers_of_history():
    def count_calls(shards):
        node = Sender()
        for shard in range(1, shards + 1):
            node.transfers.on_item(make_leader(shard), HistoryPull(shard, 2, 1, 5, 20, b"x"), 0, node.turn)
        with cProfile.Profile() as profile:
            node.tick(0)
            node.transfers.deadline_ms(0)
        return sum(entry.callcount for entry in profile.getstats())

    assert count_calls(200) <= 10 * count_calls(20)


@pytest.mark.parametrize(
    ("meta", "fields", "is_valid"),
    [
        ({}, {}, True),
        ({"configured": 1}, {"end": HASH_SPACE}, True),
        *[({name: value}, {}, False) for name, value in [("index", 0), ("term", 0), ("configured", -1), ("configured", 2)]],
        *[({}, {name: value}, False) for name, value in [("now_ms", -1), ("start", -1), ("start", 1), ("end", HASH_SPACE + 1)]],
        ({"configuration": Configuration((2, 1))}, {}, False),
        ({}, {"doubted": "no"}, False),
    ],
)
def test_a_trailer_is_accepted_only_if_all_its_numbers_are_in_range(meta, fields, is_valid):
    end = SnapshotEnd(msgspec.structs.replace(SnapshotMeta(1, 1, VOTERS), **meta), 0, False, 0, 0)
    end = msgspec.structs.replace(end, **fields)
    assert decode_end(msgspec.msgpack.encode(end)) == (end if is_valid else None)


@pytest.mark.parametrize(
    ("item", "fields"),
    [
        (OPENING[1], ["term", "transfer", "point", "floor"]),
        (ABANDONED[1], ["transfer"]),
        (SnapshotPull(1, 2, 1, 1, 1, b""), ["transfer", "point"]),
        (SnapshotChunk(1, 1, 2, 5, 1, b"", 21, [], b""), ["term", "transfer", "through"]),
        (HistoryPull(1, 2, 1, 5, 20, b"", False, [b"a"] * REQUESTED_MAX), ["first", "last"]),
    ],
)
def test_a_message_with_a_number_out_of_range_is_rejected(item, fields):
    for field in fields:
        for valid, invalid in [(0, -1), (NUMBER_MAX, NUMBER_MAX + 1)]:
            check_item(msgspec.structs.replace(item, **{field: valid}))
            with pytest.raises(InvalidRequest):
                Sender().receive(msgspec.structs.replace(item, **{field: invalid}))


def test_a_request_for_too_many_documents_is_rejected():
    with pytest.raises(InvalidRequest):
        check_item(HistoryPull(1, 2, 1, 5, 20, b"", False, [b"a"] * (REQUESTED_MAX + 1)))
