"""Counts the round trips and bytes of files, snapshots, history and code on links with delay or little bandwidth."""

import hashlib
import math
from collections import Counter, defaultdict

import pytest

from cluster.foundation.session.operations import Kind
from cluster.foundation.window import NEAR_MS, WINDOW_BYTES_MAX
from cluster.ids import DocumentId
from cluster.node.core.bulk_links import (
    MEASURED_BYTES_MIN,
    QUEUED_BYTES_MAX,
    BulkLinks,
)
from cluster.node.core.config import CoreConfig
from cluster.node.core.peers import frames
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.snapshot.sender import CHUNK_BYTES
from cluster.node.core.snapshot.timeouts import AdaptiveTimeout
from cluster.raft.config import RaftConfig
from cluster.raft.replication import THIN_BYTES_PER_MS
from cluster.shard.messages.files import PartReply
from cluster.shard.messages.ready import BundleReply, HistoryChunk, SnapshotChunk
from cluster.shard.storage.bundles import bundle_hash
from cluster.shard.storage.files import PART_BYTES
from tests.node.core.alarm_cluster import authored
from tests.node.core.files.album import film, has, opened
from tests.node.core.lone_node import LoneNode
from tests.node.core.world import SHORT_LOGS, tallies

MIB = 1 << 20
ROUND_TRIP_MS = 70
MODEST_BYTES_PER_MS = 300
NOTES = """
from cluster import Command, Document, anyone, field, on

class Note(Document, on_missing="create"):
    gate = anyone
    text: str = field.private("")

    @on.message
    def write(self, ctx: Command, text: str) -> None:
        self.text = text
"""


class Network:
    """Delays all frames, limits the rate of the bulk connections, and records their items.

    sent: the receiver, the time and the item, by the item's type.
    flying_bytes_max: the most that one connection has had in flight.
    loses: selects the items whose frames are lost.
    """

    def __init__(self, world, bytes_per_ms=math.inf, round_trip_ms=ROUND_TRIP_MS):
        self.world, self.bytes_per_ms, self.round_trip_ms = world, bytes_per_ms, round_trip_ms
        self.sent, self.flying_bytes_max, self.loses = defaultdict(list), 0, lambda item: False
        self._free_ms, self._flying, self._send = Counter(), defaultdict(list), world.send
        world.send = self.send
        world.run(2_000)  # the nodes measure the round trip

    def send(self, sender, receiver, lane, frame):
        now_ms, link, delay_ms = self.world.now_ms, (sender, receiver), self.round_trip_ms / 2
        if lane is Lane.BULK:
            items = frames.unpack_bulk(frame)
            for item in items:
                self.sent[type(item)].append((receiver, now_ms, item))
            if any(map(self.loses, items)):
                return True
            self._free_ms[link] = max(self._free_ms[link], now_ms) + len(frame) / self.bytes_per_ms
            delay_ms += self._free_ms[link] - now_ms
            self._flying[link] = [each for each in self._flying[link] if each[0] > now_ms] + [(now_ms + delay_ms, len(frame))]
            self.flying_bytes_max = max(self.flying_bytes_max, sum(size for _, size in self._flying[link]))
        self.world.delay_ms = lambda *_: delay_ms
        return self._send(sender, receiver, lane, frame)

    def round_trips(self, kind):
        """Return the round trips between the first and the last chunk of a kind."""
        return (self.sent[kind][-1][1] - self.sent[kind][0][1]) / self.round_trip_ms

    def duplicates(self, kind, identify):
        chunks = [(receiver, identify(item)) for receiver, _, item in self.sent[kind]]
        assert chunks, f"no {kind.__name__} was sent"
        return len(chunks) - len(set(chunks))

    def lose_once(self, kind, number):
        self.loses = lambda item: type(item) is kind and len(self.sent[kind]) == number


def replicate_files(sizes, loses=0, **link):
    """Upload files at their leader, and run until all nodes have them. Returns the network."""
    world, _ = opened(shards=1)
    network = Network(world, **link)
    network.lose_once(PartReply, loses)
    leader, films = world.leader_of(1), [film(seed, size) for seed, size in enumerate(sizes)]
    client = world.client(leader.name)
    client.result(Kind.SEND, "a", "take_down", {"name": ""}, space="album")
    for number, data in enumerate(films):
        upload = f"{number:032x}"
        for at in (-1, *range(0, len(data), PART_BYTES)):
            part = data[at : at + PART_BYTES] if at >= 0 else b""
            client.result(Kind.UPLOAD, "a", upload, part, credit=len(data), index=at, space="album")
    hashes = [hashlib.sha256(data).hexdigest() for data in films]
    world.run_until(lambda: all(has(node, hash) for node in world.nodes.values() for hash in hashes), 120_000)
    return network


def catch_up(size, prepare=lambda network: None, core=None, **link):
    """Let a replica fetch a snapshot and history of about `size` bytes each. Returns the network."""
    world, _ = authored("notes", NOTES, shards=1, compaction=SHORT_LOGS, core=core, raft=RaftConfig())
    leader = world.leader_of(1)
    late, client = world.others(leader)[0], world.client(leader.name)
    late.crash()
    for number in range(64):
        client.result(Kind.SEND, f"k{number}", "write", {"text": film(number, size // 128).hex()}, space="notes")
    network = Network(world, **link)
    prepare(network)
    late.boot()
    transfers = late.core.replica_set.transfers
    world.run_until(lambda: transfers.installed and not late.core.replicas[1].incomplete, 120_000)
    for number in range(64):
        assert late.core.replicas[1].cache.record(DocumentId("notes", f"k{number}")) is not None
    return network


@pytest.mark.slow
def test_a_large_file_is_replicated_in_a_few_round_trips():
    network = replicate_files([8 * MIB])
    assert network.round_trips(PartReply) < 4
    assert network.duplicates(PartReply, lambda part: part.number) == 0


@pytest.mark.slow
def test_the_files_from_one_node_share_a_window():
    network = replicate_files([12 * MIB] * 3)
    assert WINDOW_BYTES_MAX / 2 < network.flying_bytes_max <= WINDOW_BYTES_MAX + 4 * PART_BYTES


@pytest.mark.slow
@pytest.mark.parametrize("bytes_per_ms", [MODEST_BYTES_PER_MS, THIN_BYTES_PER_MS - 20])
def test_files_cross_a_thin_link_once(bytes_per_ms):
    network = replicate_files([MIB // 2] * 4, bytes_per_ms=bytes_per_ms)
    assert network.duplicates(PartReply, lambda part: (part.hash, part.number)) == 0
    assert network.round_trips(PartReply) * ROUND_TRIP_MS < 2 * MIB / bytes_per_ms, "the link is never idle"


@pytest.mark.slow
def test_a_file_arrives_although_a_chunk_in_the_middle_of_a_window_is_lost():
    assert replicate_files([4 * MIB], loses=12).duplicates(PartReply, lambda part: part.number) > 1


@pytest.mark.slow
def test_a_snapshot_and_its_history_take_a_few_round_trips():
    network = catch_up(8 * MIB)
    for kind in (SnapshotChunk, HistoryChunk):
        assert len(network.sent[kind]) > 16
        assert network.round_trips(kind) < 7
        assert network.duplicates(kind, lambda chunk: chunk.after) == 0
    assert network.flying_bytes_max <= WINDOW_BYTES_MAX + 2 * CHUNK_BYTES


@pytest.mark.slow
def test_a_window_keeps_to_the_rate_limit():
    network = catch_up(4 * MIB, core=CoreConfig(snapshot_bytes_per_second=4 * MIB, snapshot_chunk_bytes=128 * 1024))
    assert 900 < network.round_trips(SnapshotChunk) * ROUND_TRIP_MS < 1_400


@pytest.mark.slow
def test_a_snapshot_and_its_history_cross_a_thin_link_once():
    network = catch_up(2 * MIB, bytes_per_ms=MODEST_BYTES_PER_MS)
    assert [network.duplicates(kind, lambda chunk: chunk.after) for kind in (SnapshotChunk, HistoryChunk)] == [0, 0]
    assert network.flying_bytes_max < 2 * CHUNK_BYTES, "no queue builds up"


@pytest.mark.slow
@pytest.mark.parametrize("kind", [SnapshotChunk, HistoryChunk])
def test_a_sender_goes_back_to_a_lost_chunk(kind):
    network = catch_up(MIB, lambda network: network.lose_once(kind, 6), CoreConfig(snapshot_chunk_bytes=40_000))
    assert network.duplicates(kind, lambda chunk: chunk.after) > 1, "the chunks behind the lost one were in flight"


@pytest.mark.slow
def test_code_crosses_a_thin_link_once():
    world, _ = tallies("a", shards=1, compaction=SHORT_LOGS)
    late = next(node for node in world.nodes.values() if node not in (world.leader_of(0), world.leader_of(1)))
    client, code = world.client(world.leader_of(1).name), b"tally 2 " + film(1, 200_000).hex().encode()
    late.crash()
    client.deploy("tally", code)
    for number in range(30):
        client.deploy(f"space{number}", b"tally 1")
    client.result(Kind.SEND, "a", "add", {"amount": 1})
    network = Network(world, MODEST_BYTES_PER_MS)
    late.boot()
    world.run_until(lambda: late.core.code.bundles.get(bundle_hash(code)) == code)
    assert sum(item.bundle == code for _, _, item in network.sent[BundleReply]) == 1


def test_a_wait_on_a_near_and_idle_link_is_not_extended():
    assert BulkLinks(lambda node: 0.5).of("n2").expect(MIB, 100).ends_ms(2_000) == 2_100


def test_other_frames_restart_a_wait_only_as_far_as_they_can_explain_it():
    link = BulkLinks().of("n2")
    wait = link.expect(MIB, 0)
    link.note_frame(5 * THIN_BYTES_PER_MS, 1_500)
    assert wait.extension_ms == 10
    link.note_frame(MIB, 1_900)
    assert wait.extension_ms == 1_900
    link.note_frame(100 * QUEUED_BYTES_MAX, 10**9)
    assert wait.extension_ms == 2 * QUEUED_BYTES_MAX / THIN_BYTES_PER_MS


def test_a_late_chunk_extends_later_waits_until_a_chunk_is_fast():
    link = BulkLinks().of("n2")
    link.expect(MIB, 0)
    link.note_frame(MIB, 5_000)
    assert link.expect(MIB, 5_000).extension_ms == 10_000
    link.note_frame(MIB, 5_001)
    assert link.expect(MIB, 5_001).extension_ms == 2


def test_a_new_measurement_never_shortens_a_wait():
    round_trips_ms = {"n2": 100}
    wait = BulkLinks(round_trips_ms.get).of("n2").expect(MIB, 0)
    ends_ms = wait.ends_ms(1_000)
    round_trips_ms["n2"] = 0
    assert wait.ends_ms(1_000) == ends_ms > 1_200, "no event would wake the task that waits"


def test_a_request_on_a_distant_link_gets_the_time_that_a_thin_link_needs():
    timeout = AdaptiveTimeout(1_000, 8_000)
    timeout.record_request(100, BulkLinks(lambda node: NEAR_MS).of("n2").expect(MIB, 100))
    assert timeout.ends_ms == 1_100 + 2 * NEAR_MS + MIB / THIN_BYTES_PER_MS


def test_only_a_large_frame_that_was_awaited_measures_the_link():
    link = BulkLinks().of("n2")
    for awaited_ms, size, now_ms, transit_ms in [
        (None, MIB, 100, 0),
        (100, MEASURED_BYTES_MIN - 1, 200, 0),
        (200, MEASURED_BYTES_MIN, 300, 200),
        (300, MIB, 300, 0),
    ]:
        if awaited_ms is not None:
            link.expect(size, awaited_ms)
        link.note_frame(size, now_ms)
        assert link.transit_ms(0) == transit_ms


def test_frames_from_before_a_wait_do_not_extend_it():
    link = BulkLinks().of("n2")
    link.note_frame(MIB, 900)
    wait = link.expect(MIB, 1_000)
    link.note_frame(5 * THIN_BYTES_PER_MS, 1_500)
    assert wait.extension_ms == 10
    link.note_frame(MIB, 1_600)
    assert wait.extension_ms == 600


def test_a_node_counts_the_bulk_frames_of_the_current_connection():
    node = LoneNode()
    links = node.context.bulk_links
    link = links.of("n1")
    node.network.on_frame("n1", Lane.RAFT, bytes(5), 2_000)
    node.network.on_frame("n1", Lane.BULK, bytes(7), 3_000)
    assert (link.received_bytes, link.heard_ms) == (7, 3_000)
    node.network.on_disconnected("n1", False, 4_000)
    assert links.of("n1").received_bytes == 0
