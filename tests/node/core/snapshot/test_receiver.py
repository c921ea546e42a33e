"""Tests for the receiving side of snapshots: which offers and chunks it accepts, its retries, and when it installs."""

import math
import random

import msgspec
import pytest

from cluster.ids import DocumentId
from cluster.node.core.snapshot import merging
from cluster.node.core.snapshot.receiver import PATIENCES_MAX, REPEATS_MAX, STALLS_MAX
from cluster.node.core.snapshot.sender import SnapshotEnd
from cluster.node.core.snapshot.transfers import TransferConfig, Transfers
from cluster.raft.events import SnapshotInstalled
from cluster.raft.messages import Configuration, SnapshotMeta
from cluster.shard.messages.ready import (
    ReadyBuilder,
    SnapshotChunk,
    SnapshotClose,
    SnapshotOpening,
    SnapshotPull,
    SnapshotRequest,
)
from cluster.shard.model.document import CheckpointHead
from cluster.shard.model.purge_summary import PurgeRecord
from cluster.shard.persistence.snapshot import PartialSnapshot, StoredShard
from cluster.shard.storage import keys
from cluster.shard.storage.checkpoints import CheckpointStore
from cluster.shard.storage.memory import MemoryEngine
from tests.node.core.snapshot.stubs import Stub, make_replica, raise_damage, take_sent, work_for
from tests.seeds import chance

PATIENCE_MS = 100
META = SnapshotMeta(20, 5, Configuration((1, 2, 3), highest=3))
A, B, C = (keys.checkpoint(b"", DocumentId("tally", key)) for key in "abc")
REFUSED, DONE = ([("n2", SnapshotClose(1, 1, 2, 7, done))] for done in (False, True))


def encode_checkpoint(entry, owner=""):
    return msgspec.msgpack.encode(CheckpointHead(1, entry, 1, 1, False, owner, b""))


def make_follower(shard=1):
    """Return a follower that has applied its whole log of 8 entries. Its store is real, but it only records an installation."""
    follower = make_replica(shard, leads=False, wants_snapshot=False, settled=8, applied=8, catching_up=(), leader_node="n2")
    follower.cache = Stub(generation=0, interval=(10, 99), written_through=0, owns=lambda *name: True)
    follower.cache.note_history = lambda is_awaited: None
    follower.cache.purged, follower.events = PurgeRecord(), []
    follower.cache.note_purged = lambda purged, batch: follower.events.append("floors")
    follower.engine, log = MemoryEngine(), Stub(last_index=8, snapshot=Stub(index=0))
    follower.records = CheckpointStore(follower.engine, shard)
    follower.stored = StoredShard(follower.records, None, log, follower.cache, None, None)
    follower.raft.commit_index, follower.snapshot_index_min = 8, 8
    follower.raft.needs_snapshot, follower.raft.committed_by = lambda meta: True, lambda meta: 8
    follower.install = lambda meta, metadata, resets_log, **_: follower.events.append((metadata.now_ms, resets_log))
    follower.handle = lambda event, now_ms, turn: follower.events.append(event)
    return follower


class Receiver:
    """A node to whose follower the leader on n2 sends transfer 7, a snapshot at entry 20."""

    def __init__(self):
        self.follower, self.turn = make_follower(), ReadyBuilder()
        self.transfers = Transfers(TransferConfig(patience_ms=PATIENCE_MS), lambda node: True, 0)

    def receive(self, item, now_ms=0, follower=None, **changes):
        self.transfers.on_item(follower or self.follower, msgspec.structs.replace(item, **changes), now_ms, self.turn)
        return take_sent(self.turn)

    def offer(self, follower=None, **changes):
        return self.receive(SnapshotOpening(1, 2, 1, 5, 7, 20, 10), 0, follower, **changes)

    def send(self, after, *names, now_ms=0, **changes):
        records = [(name, encode_checkpoint(1)) for name in names]
        return self.receive(SnapshotChunk(1, 2, 1, 5, 7, after, 25, records, b""), now_ms, **changes)

    def finish(self, after=b"", now_ms=0, **changes):
        end = msgspec.structs.replace(SnapshotEnd(META, 9, False, 10, 99), **changes)
        return self.send(after, now_ms=now_ms, end=msgspec.msgpack.encode(end))

    def tick(self, now_ms):
        self.transfers.tick(now_ms, self.turn, work_for)
        return take_sent(self.turn)

    def look_after(self):
        self.transfers.look_after(self.follower, 0, self.turn)
        return take_sent(self.turn)

    @property
    def is_idle(self):
        return self.transfers.deadline_ms(0) == math.inf


def pull(after=b"", point=20, number=7):
    return [("n2", SnapshotPull(1, 1, 2, number, point, after))]


@pytest.mark.parametrize("doubted", ["nothing", "chunk", "trailer"])
def test_each_chunk_is_stored_once_and_the_last_one_installs_the_snapshot(doubted):
    node = Receiver()
    assert (node.offer(), node.offer(), node.look_after()) == (pull(), [], [])
    assert node.send(b"", A, transfer=6) == [("n2", SnapshotClose(1, 1, 2, 6, False))]
    assert node.send(b"", A, now_ms=50, doubted=doubted == "chunk") == pull(A)
    assert (node.send(b"", A), node.transfers.deadline_ms(0)) == ([], 50 + 3 * 50)

    assert node.finish(A, doubted=doubted == "trailer") == DONE
    assert node.follower.events == [(9, True), "floors", SnapshotInstalled(2, META)]
    assert (node.transfers.installed, node.follower.stored.copied_through) == (1, 0 if doubted == "nothing" else 25)
    assert (node.is_idle, node.send(A, B)) == (True, REFUSED)


@pytest.mark.parametrize(
    ("wants", "changes", "response"),
    [
        (False, {"receiver": 3}, REFUSED),
        (False, {"term": 4}, REFUSED),
        (False, {"floor": 21}, REFUSED),
        (False, {"floor": 20}, pull()),
        (False, {"point": 8, "floor": 0}, DONE),
        (False, {"point": 9, "floor": 0}, pull(point=9)),
        (True, {"point": 8, "floor": 0}, pull(point=8)),
        (True, {"point": 7, "floor": 0}, REFUSED),
        (False, {"sender": 9}, []),
        (False, {"sender": 9, "term": 4}, []),
    ],
)
def test_an_offer_is_accepted_only_if_it_is_current_and_useful(wants, changes, response):
    node = Receiver()
    node.follower.wants_snapshot = wants
    assert node.offer(**changes) == response


@pytest.mark.parametrize(
    ("point", "floor", "resumed"), [(30, 20, pull(A, 20, 8)), (15, 10, pull(A, 15, 8)), (30, 21, pull(b"", 30, 8))]
)
def test_a_transfer_resumes_if_the_next_senders_log_reaches_back_to_it(point, floor, resumed):
    node = Receiver()
    node.offer()
    node.send(b"", A)
    assert node.offer(transfer=8, point=point, floor=floor) == resumed


def test_slots_are_limited_and_an_outdated_offer_frees_one_with_its_chunks():
    node, second, third = Receiver(), make_follower(2), make_follower(3)
    node.offer()
    node.offer(second)
    assert node.offer(third) == [("n2", SnapshotClose(3, 1, 2, 7, False))]
    assert node.offer(transfer=8) == pull(number=8)

    assert (node.offer(point=8, floor=0), node.follower.stored.partial) == (DONE, None)
    assert node.offer(third) == [("n2", SnapshotPull(3, 1, 2, 7, 20, b""))]


@pytest.mark.parametrize("obstacle", ["leads", "may_vote", "no_room", "term"])
def test_a_replica_that_may_not_install_refuses_offers_and_chunks(obstacle):
    node = Receiver()
    follower = node.follower
    node.offer()
    follower.leads, follower.raft.term = obstacle == "leads", 5 + (obstacle == "term")
    follower.health.may_vote, follower.health.no_room = obstacle != "may_vote", obstacle == "no_room"
    assert (node.send(b"", A), node.is_idle, node.offer()) == (REFUSED, True, REFUSED)

    follower.wants_snapshot = True
    assert node.look_after() == [("n2", SnapshotRequest(1, 1))] * (obstacle == "term")
    follower.leader_node = None
    assert node.look_after() == []


@pytest.mark.parametrize("names", [(), (B, A)])
def test_an_empty_or_unordered_chunk_ends_the_transfer(names):
    node = Receiver()
    node.offer()
    assert (node.send(b"", *names), node.is_idle, node.follower.stored.partial.after) == (REFUSED, True, b"")


def test_a_request_is_repeated_with_backoff_until_the_transfer_is_abandoned():
    node, now_ms = Receiver(), 0
    node.offer()
    for repeats in range(REPEATS_MAX + 1):
        now_ms += PATIENCE_MS * min(2**repeats, PATIENCES_MAX)
        assert (node.transfers.deadline_ms(0), node.tick(now_ms - 1)) == (now_ms, [])
        assert node.tick(now_ms) == (pull() if repeats < REPEATS_MAX else [])
    assert node.is_idle


@pytest.mark.parametrize(
    "interrupt",
    [
        lambda node, own: node.receive(SnapshotClose(1, 2, 1, 7 if own else 6, False)),
        lambda node, own: node.transfers.sender_lost("n2" if own else "n3", {1: node.follower}),
        lambda node, own: node.transfers.forget(1 if own else 2),
    ],
)
def test_an_interrupted_transfer_keeps_its_chunks_until_the_log_has_caught_up(interrupt):
    node = Receiver()
    node.offer()
    for own in (False, True):
        interrupt(node, own)
        assert node.is_idle == own

    for node.follower.raft.commit_index in (19, 20):
        node.look_after()
        assert (node.follower.stored.partial is None) == (node.follower.raft.commit_index == 20)


@pytest.mark.parametrize(
    ("wants", "least", "committed", "response", "installs"),
    [(False, 0, 20, DONE, False), (True, 20, 20, DONE, True), (True, 21, 21, REFUSED, False), (True, 8, 19, REFUSED, False)],
)
def test_a_replica_that_keeps_its_log_installs_only_a_committed_snapshot_it_needs(wants, least, committed, response, installs):
    node = Receiver()
    follower = node.follower
    node.offer()
    follower.raft.needs_snapshot, follower.raft.commit_index, follower.applied = lambda meta: False, committed, 0
    follower.wants_snapshot, follower.snapshot_index_min = wants, least
    assert (node.finish(), follower.events[:1]) == (response, [(9, False)] * installs)
    assert (follower.stored.partial is not None) == installs


@pytest.mark.parametrize("changes", [{"meta": msgspec.structs.replace(META, index=19)}, {"start": 11}, {"doubted": "no"}])
def test_a_snapshot_with_a_trailer_that_does_not_fit_is_erased(changes):
    node = Receiver()
    node.offer()
    assert (node.finish(**changes), node.follower.events, node.follower.stored.partial) == (REFUSED, [], None)


@pytest.mark.parametrize(("chunk_end", "trailer_end", "end"), [(50, 99, 50), (0, 60, 60), (10, 99, 10), (9, 99, 9)])
def test_a_narrower_snapshot_waits_until_the_lost_range_has_another_copy(chunk_end, trailer_end, end):
    node, narrowed = Receiver(), []
    node.follower.narrow = lambda interval, heir, turn: narrowed.append(interval)
    node.offer()
    node.send(b"", A, interval_end=chunk_end)
    assert (node.finish(A, 5, end=trailer_end), node.transfers.deadline_ms(5)) == ([], 5 + PATIENCE_MS)

    node.transfers.guard_narrowing(lambda replica, lost_from: lost_from == end)
    assert (node.finish(A, end=trailer_end), narrowed) == ((DONE, [(10, end)]) if end >= 10 else (REFUSED, []))


@pytest.mark.parametrize("relief", ["applied", "damaged", "halted", "stalled"])
def test_a_snapshot_waits_for_the_committed_entries_unless_they_cannot_be_applied(relief):
    node = Receiver()
    follower = node.follower
    node.offer()
    follower.catching_up = ["a document"]
    assert node.finish() == []
    follower.catching_up, follower.applied, follower.health.stalled = (), 7, relief == "stalled"
    assert not any(node.finish() for _ in range(STALLS_MAX))

    follower.applied += relief == "applied"
    follower.health.damaged, follower.health.halted = relief == "damaged", relief == "halted"
    assert node.finish() == DONE


def test_a_chunk_that_is_cut_by_the_merge_is_requested_again_from_the_cut(monkeypatch):
    monkeypatch.setattr(merging, "READ_BYTES", 1)
    node = Receiver()
    follower = node.follower
    for name in (A, B):
        follower.records.put_named(node.turn.batch, 0, name, encode_checkpoint(8))
    follower.engine.write(node.turn.batch)
    follower.wants_snapshot, follower.snapshot_index_min = True, 1
    node.offer(point=7, floor=0)
    assert (node.send(b"", C), node.send(A, C)) == (pull(A, 7), pull(C, 7))


def test_a_merge_keeps_exactly_the_checkpoints_that_are_newer_than_the_snapshot():
    source, names = chance(), [b"%d" % number for number in range(6)]
    for _ in range(150):
        own, offered = ({name: source.randint(4, 7) for name in names if source.random() < 0.6} for _ in range(2))
        expected = {name: encode_checkpoint(entry, "sender") for name, entry in offered.items()}
        expected |= {name: encode_checkpoint(entry) for name, entry in own.items() if entry > max(5, offered.get(name, 0))}
        assert merge_all(own, offered, random.Random(source.random())) == sorted(expected.items())


def merge_all(own, offered, source):
    """Merge a snapshot at entry 5 in chunks and reads of random lengths."""

    def read(entries, after, owner=""):
        return [(name, encode_checkpoint(entry, owner)) for name, entry in entries.items() if name > after][
            : source.randint(1, 3)
        ]

    stored = Stub(newest_entry=6, read=lambda generation, after, size: read(own, after))
    replica, merged, after = make_replica(stored=stored, cache=Stub(generation=0)), [], b""
    while True:
        chunk = read(offered, after, "sender")
        records, cut_at = merging.merge_newer(replica, PartialSnapshot(1, 5, 5, after), chunk, None)
        merged += records
        if not (chunk or cut_at):
            return merged
        after = cut_at or chunk[-1][0]


@pytest.mark.parametrize("fault", ["none", "damaged", "older", "unreadable", "corrupt"])
def test_a_merge_keeps_no_checkpoint_that_may_be_wrong(fault):
    own, chunk = [(A, b"rotten" if fault == "corrupt" else encode_checkpoint(1))], [(A, b"also rotten")]
    stored = Stub(newest_entry=int(fault != "older"), read=raise_damage if fault == "unreadable" else lambda *_: own)
    replica = make_replica(stored=stored, cache=Stub(generation=0))
    replica.health.damaged = fault == "damaged"
    assert merging.merge_newer(replica, PartialSnapshot(1, 0, 0, b""), chunk, None) == (own if fault == "none" else chunk, b"")
    assert bool(replica.unreadable) == (fault == "unreadable")


def test_a_sender_that_has_left_the_shard_is_awaited_without_spinning():
    node = Receiver()
    node.offer()
    del node.follower.places[2]
    now_ms = node.transfers.deadline_ms(0)
    node.transfers.tick(now_ms, node.turn, work_for)
    assert take_sent(node.turn) == []
    assert now_ms < node.transfers.deadline_ms(now_ms) < math.inf
