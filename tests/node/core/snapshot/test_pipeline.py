"""Tests that the sender of a snapshot or of history keeps several chunks in flight to a distant receiver."""

import math

import pytest

from cluster.node.core.bulk_links import BulkLinks
from cluster.node.core.snapshot import sender
from cluster.node.core.snapshot.rate_limit import TokenBucket
from cluster.node.core.snapshot.sender import SILENT_PATIENCES, TRANSFERS_MAX, SnapshotSender
from cluster.raft.messages import Configuration, SnapshotMeta
from cluster.raft.replication import THIN_BYTES_PER_MS
from cluster.shard.compaction import CompactionConfig, LogCompactor
from cluster.shard.messages.ready import HistoryPull, ReadyBuilder, SnapshotPull
from tests.node.core.snapshot.stubs import Stub, make_replica, take_sent, work_for
from tests.shard.unready import make_unready

ROUND_TRIP_MS = 100
PATIENCE_MS = 1_000
CHUNK_BYTES = 1_024
NAMES = [bytes([name]) for name in b"abcdefg"]
each_kind = pytest.mark.parametrize("kind", ["snapshot", "history"])


class Sender:
    """A leader that sends one record or row per chunk to n2.

    reads: the number of chunks that it has read from its disk.
    """

    def __init__(self, kind):
        self.kind = kind
        self.round_trip_ms = ROUND_TRIP_MS
        self.reads = 0
        self.turn = ReadyBuilder()
        self.leader = self._make_leader()
        bucket = TokenBucket(1 << 30, 1 << 30, 0)
        self.sender = SnapshotSender(bucket, PATIENCE_MS, CHUNK_BYTES, bool, BulkLinks(lambda node: self.round_trip_ms))
        if kind == "snapshot":
            self.sender.open(self.leader, 2, 0, self.turn)
            self.sender.tick(0, self.turn, work_for)
            take_sent(self.turn)

    def _make_leader(self):
        leader = make_replica(serves=True, leads=True, settled=20, applied=20, time_ms=9, archive=None)
        leader.log_size = Stub(allowance_bytes=0)
        leader.compactor = LogCompactor(leader, CompactionConfig())
        leader.cache = Stub(unready=make_unready(), generation=0, interval=(0, 99), purged=Stub(floors={}, erased={}))
        leader.raft.snapshot = Stub(index=10)
        leader.raft.snapshot_at = lambda index: SnapshotMeta(index, 5, Configuration((1, 2, 3), highest=3))
        leader.stored = Stub(clears=False, lacking=None, read_history=self._read_history)
        leader.stored.read = lambda generation, after, size: self._read(after)
        leader.stored.read_intact_history = self._read_history
        leader.save_some = lambda point, turn: True
        leader.snapshot_failed = lambda peer, now_ms, turn: None
        return leader

    def _read(self, after):
        self.reads += 1
        return [(name, bytes(CHUNK_BYTES)) for name in NAMES if name > after][:1]

    def _read_history(self, wanted, size, documents=None):
        rows = self._read(wanted.after)
        return rows, rows[0][0] if rows else b"", CHUNK_BYTES

    def request(self, after, now_ms, first=5, **fields):
        """Receive a request. Returns the name after which each of the chunks starts that are then sent."""
        if self.kind == "snapshot":
            self.sender.on_pull(self.leader, SnapshotPull(1, 2, 1, 1, 20, after), now_ms, self.turn)
        else:
            self.sender.on_history_pull(self.leader, HistoryPull(1, 2, 1, first, 20, after, **fields), now_ms, self.turn)
        for _ in range(len(NAMES) + 1):
            self.sender.tick(now_ms, self.turn, work_for)
        assert self.sender.deadline_ms(now_ms) > now_ms, "the sender must not spin"
        return [chunk.after for _, chunk in take_sent(self.turn)]

    def fill_window(self):
        assert self.request(b"", 0) == [b""]
        assert self.request(b"a", 100) == [b"a", b"b", b"c"]


@pytest.fixture(autouse=True)
def confirm_splits(monkeypatch):
    monkeypatch.setattr(sender, "is_unconfirmed", lambda replica: False)


@each_kind
def test_the_window_triples_per_round_trip_and_only_the_last_chunk_waits_for_its_request(kind):
    node = Sender(kind)
    node.fill_window()
    assert node.request(b"d", 200) == [b"d", b"e", b"f"]
    reads = node.reads
    assert (node.request(b"e", 300), node.request(b"f", 300), node.reads) == ([], [], reads)
    assert node.request(b"g", 300) == [b"g"]


@each_kind
def test_a_repeated_request_makes_the_sender_go_back_and_open_its_window_again(kind):
    node = Sender(kind)
    node.fill_window()
    assert node.request(b"d", 200) == [b"d", b"e", b"f"]
    assert node.request(b"d", 1_000) == [b"d"]
    assert node.request(b"e", 1_100) == [b"e", b"f"]


@each_kind
def test_a_receiver_may_be_silent_for_longer_on_a_link_that_has_become_distant(kind):
    node = Sender(kind)
    node.round_trip_ms = 0
    node.request(b"", 0)
    assert node.sender.deadline_ms(0) == SILENT_PATIENCES * PATIENCE_MS

    node.round_trip_ms = ROUND_TRIP_MS
    node.request(b"", 50)
    transit_ms = 2 * ROUND_TRIP_MS + TRANSFERS_MAX * CHUNK_BYTES / THIN_BYTES_PER_MS
    assert node.sender.deadline_ms(50) == 50 + SILENT_PATIENCES * PATIENCE_MS + transit_ms


def test_the_sender_wakes_up_for_the_receiver_that_has_been_silent_longest():
    node = Sender("snapshot")
    due_ms = node.sender.deadline_ms(0)
    node.kind = "history"
    node.request(b"", 500)
    assert node.sender.deadline_ms(500) == due_ms


@pytest.mark.parametrize("fields", [{"partial": True}, {"documents": [b"a"]}])
def test_no_history_is_sent_ahead_if_only_the_receiver_knows_what_it_wants_next(fields):
    node = Sender("history")
    assert [node.request(b"", 0, **fields), node.request(b"a", 100, **fields)] == [[b""], [b"a"]]


def test_chunks_in_flight_do_not_answer_a_request_for_another_range_of_history():
    node = Sender("history")
    node.fill_window()
    assert node.request(b"b", 200, first=6) == [b"b"]


def test_a_stream_of_history_ends_with_its_last_chunk_or_with_its_own_connection():
    node = Sender("history")
    node.fill_window()
    for lost, is_over in [("n3", False), ("n2", True)]:
        node.sender.node_lost(lost, 100, node.turn, work_for)
        assert (node.sender.deadline_ms(100) == math.inf) == is_over
    assert (node.request(b"g", 200), node.sender.deadline_ms(200)) == ([b"g"], math.inf)
