"""Tests for when a leader scans its shards, how it computes their load, and which changes it reports."""

from __future__ import annotations

from itertools import accumulate
from types import SimpleNamespace

import pytest

from cluster.errors import StorageDamaged
from cluster.node.core.placement.load import (
    COMMANDS_MIN,
    COUNT_BYTES,
    COUNT_EVERY_MS,
    REST_MS,
    WINDOW_MS,
    LoadMeter,
    SizeCounter,
)
from cluster.shard.map.hashing import HASH_SPACE, key_hash
from cluster.shard.map.map import bootstrap
from cluster.shard.messages.placement import Weight
from cluster.shard.model.entries import Entry, LogCommand, encode_entry
from cluster.shard.placement.rules import PlacementRules
from tests.node.core.placement.stand_ins import Replica

SMALL = PlacementRules(split_bytes=8_000, split_documents=80, split_load=0.5, split_load_after_ms=3 * WINDOW_MS)


def store(replica, sizes, commands=10_000):
    """Run commands that leave the replica with checkpoints of these sizes."""
    pieces = [(b"t\0%04d" % number, bytes(size - 6)) for number, size in enumerate(sizes)]

    def read(generation, after, bytes_max):
        rest = [piece for piece in pieces if piece[0] > after]
        before = accumulate((len(name) + len(body) for name, body in rest), initial=0)
        return [piece for piece, used in zip(rest, before, strict=False) if used < bytes_max]

    replica.stored.read = read
    replica.commands_run += commands
    return replica


def scan(counter, from_ms, steps=8):
    """Take steps at the full rate. Returns the step, shard and number of documents of each completed scan."""
    results = [counter.tick(from_ms + step * COUNT_EVERY_MS) for step in range(steps)]
    return [(step, result[0], result[1].documents) for step, result in enumerate(results) if result]


class Leader:
    """The meter of a node that leads the only shard."""

    def __init__(self, rules=SMALL):
        self.routing, self.changed, self.now_ms = SimpleNamespace(map=bootstrap(["a"], 1, 1)), [], 0.0
        self.meter, self.replica = LoadMeter(self.routing, rules, self.changed.append), Replica(1)
        self.meter.look_at(self.replica)

    def tick(self, after_ms):
        self.now_ms += after_ms
        self.meter.tick({1: self.replica}, self.now_ms)

    def grow(self, sizes):
        self.meter.look_at(store(self.replica, sizes))
        for after_ms in (REST_MS, COUNT_EVERY_MS):
            self.tick(after_ms)
        return self.meter.weight(1)

    def work(self, windows_ms, keys="abcd"):
        """Spend these times in consecutive windows, on entries with a command for each key."""
        commands = [LogCommand(1, "t", key, "add", b"", "", b"", 0, 0, b"") for key in keys]
        payload = encode_entry(Entry(1, 0, bytes(32), commands)) if keys else b""
        self.replica.raft.entries = lambda first, last, bytes_max: [SimpleNamespace(payloads=[payload])]

        for ran_ms in windows_ms:
            for after_ms in (WINDOW_MS - 1, 1):
                if ran_ms:
                    self.meter.ran(1, ran_ms / 2)
                self.tick(after_ms)
        return self.meter.weight(1)


@pytest.mark.parametrize(("documents", "needed"), [(3, COMMANDS_MIN), (800, 100)])
def test_a_shard_is_scanned_again_after_commands_in_proportion_to_its_size(documents, needed) -> None:
    counter, replica = SizeCounter(PlacementRules()), Replica(1)
    for from_ms, commands in ((0, COMMANDS_MIN), (3 * REST_MS, needed)):
        counter.look_at(store(replica, [10] * documents, commands - 1))
        assert scan(counter, from_ms) == []

        counter.look_at(store(replica, [10] * documents, 1))
        assert scan(counter, from_ms + REST_MS) == [(1, 1, documents)]


def test_shards_are_scanned_one_at_a_time_at_a_limited_rate() -> None:
    counter = SizeCounter(PlacementRules())
    for shard in (1, 2):
        counter.look_at(store(Replica(shard), [COUNT_BYTES] * 2))

    assert [counter.tick(now_ms) for now_ms in (0, 1, 2, COUNT_EVERY_MS - 1)] == [None] * 4
    assert scan(counter, COUNT_EVERY_MS) == [(1, 1, 2), (4, 2, 2)]


@pytest.mark.parametrize(("took_ms", "rest_ms"), [(COUNT_EVERY_MS, REST_MS), (REST_MS, 2 * REST_MS)])
@pytest.mark.parametrize("early_ms", [0, 1])
def test_a_shard_rests_for_at_least_twice_as_long_as_its_scan_took(took_ms, rest_ms, early_ms) -> None:
    counter, replica = SizeCounter(PlacementRules()), Replica(1)
    counter.look_at(store(replica, [10]))
    assert counter.tick(500) is None
    assert counter.tick(500 + took_ms) is not None

    counter.look_at(store(replica, []))
    assert scan(counter, 500 + took_ms + rest_ms - early_ms) == [(early_ms, 1, 0)]


@pytest.mark.parametrize(
    ("limit", "counted"), [({"split_bytes": 3 * COUNT_BYTES}, 4), ({"split_documents": 2}, 3), ({"split_bytes": 1}, 2)]
)
def test_a_scan_stops_once_the_shard_is_known_to_need_a_split(limit, counted) -> None:
    counter = SizeCounter(PlacementRules(**limit))
    counter.look_at(store(Replica(1), [COUNT_BYTES] * 6))
    assert scan(counter, 0) == [(counted - 1, 1, counted)]


@pytest.mark.parametrize(("forgotten", "completed"), [(1, [(1, 2, 1)]), (2, [(0, 1, 1)])])
def test_a_forgotten_shard_is_not_scanned_until_it_is_looked_at_again(forgotten, completed) -> None:
    counter, replicas = SizeCounter(SMALL), {shard: store(Replica(shard), [10]) for shard in (1, 2)}
    for replica in replicas.values():
        counter.look_at(replica)
    counter.tick(0)

    counter.forget(forgotten)
    assert scan(counter, 1_000) == completed

    for shard, replica in replicas.items():
        counter.forget(shard)
        counter.look_at(replica)
    assert scan(counter, 2_000) == [(1, 1, 1), (3, 2, 1)], "neither rests"


def test_a_corrupt_checkpoint_ends_the_scan() -> None:
    def read(*_):
        raise StorageDamaged("bad checksum")

    counter, replica = SizeCounter(SMALL), store(Replica(1), [10])
    replica.stored.read = read
    counter.look_at(replica)
    assert scan(counter, 0) == [(0, 1, 0)]


@pytest.mark.parametrize(
    ("before", "ignored", "reported"),
    [
        ([], [500, 500], [500, 501]),
        ([], [10] * 10, [10] * 11),
        ([2_000] * 2, [1_500] * 2, [1_499, 1_500]),
        ([10] * 30, [10] * 20, [10] * 19),
        ([7_999], [4_000, 4_000], [4_000, 4_001]),
        ([4_000, 4_001], [4_000, 4_002], [4_000, 4_000]),
        ([8_000], [7_999], [8_001]),
        ([10] * 79, [10] * 80, [10] * 81),
        ([10] * 80, [10] * 79, [10] * 81),
        ([9_000], [9_001], [4_500, 4_500]),
    ],
)
def test_a_size_is_reported_after_a_large_change_or_one_that_decides_a_split(before, ignored, reported) -> None:
    leader = Leader()
    weight = leader.grow(before)
    leader.changed.clear()
    assert (leader.grow(ignored), leader.changed) == (weight, [])

    weight = leader.grow(reported)
    assert (weight.end, weight.documents, weight.bytes, leader.changed) == (HASH_SPACE, len(reported), sum(reported), [1])
    assert bool(weight.at) == (len(reported) > 1), "a single document has no split point"


@pytest.mark.parametrize(
    ("windows_ms", "permille"),
    [
        ([625] * 3, 125),
        ([5_000] * 3, 1_000),
        ([624] * 3, None),
        ([625] * 2, None),
        ([0, 625, 500, 500], 108),
        ([625, 499, 625], None),
        ([1_000, 5_000, 5_000], 400),
        ([2_000] * 3 + [3_000] * 2, 400),
        ([2_000] * 3 + [2_310] * 3, 400),
        ([2_000] * 3 + [2_315] * 3, 463),
        ([2_000] * 3 + [1_500] * 3, 300),
        ([2_000] * 3 + [499], 0),
        ([2_000] * 3 + [0], 0),
    ],
)
def test_only_sustained_load_is_reported(windows_ms, permille) -> None:
    weight = Leader().work(windows_ms)
    assert (weight and weight.load_permille) == permille
    assert permille != 0 or weight == Weight(HASH_SPACE)


def test_no_load_is_measured_if_splits_for_load_are_disabled() -> None:
    assert Leader(PlacementRules(split_load=0, split_load_after_ms=WINDOW_MS)).work([4_000] * 3) is None


@pytest.mark.parametrize(
    ("keys", "hottest", "below"),
    [
        ("baaa", "t/a", {1, 3}),
        ("baaaa", "t/a", None),
        ("", "", None),
        ("ab" * 31 + "b", "t/b", {31, 32}),
        ("ab" * 40, "t/a", None),
    ],
)
def test_load_has_a_split_point_unless_one_document_dominates_the_sample(keys, hottest, below) -> None:
    leader = Leader()
    size = leader.grow([1_000] * 2)
    leader.tick(WINDOW_MS)

    weight = leader.work([2_000] * 3, keys)
    assert (weight.bytes, weight.at, weight.load_permille, weight.hottest) == (2_000, size.at, 400, hottest)
    assert sum(key_hash("t", key) < weight.load_at for key in keys) in (below or {0})
    assert leader.work([2_000] * 3, "abcd").load_at, "a new split point is reported even if the load is the same"


@pytest.mark.parametrize("reason", ["split", "follower", "unknown"])
def test_measurements_are_discarded_when_the_range_or_the_leader_changes(reason) -> None:
    leader = Leader()
    assert leader.work([2_000] * 5) is not None
    leader.meter.look_at(store(leader.replica, [5_000]))

    if reason == "split":
        leader.routing.map = bootstrap(["a"], 2, 1)
    elif reason == "follower":
        leader.replica.follow("b")
    else:
        leader.routing.map = {}
    leader.replica.commands_run = 0
    leader.meter.look_at(leader.replica)

    assert (leader.work([2_000] * 2), leader.changed) == (None, [1, 1])
    weight = leader.work([2_000])
    assert (weight and weight.end) == (HASH_SPACE // 2 if reason == "split" else None)


@pytest.mark.parametrize(("width", "at"), [(1, 0), (2, 11)])
def test_a_range_of_one_hash_has_no_split_point(width, at) -> None:
    leader = Leader()
    leader.routing.map = {1: SimpleNamespace(start=10, end=10 + width)}
    assert leader.grow([1_000] * 2).at == at

    leader.tick(WINDOW_MS)
    assert leader.work([2_000] * 3, "a").hottest == ("t/a" if at else "")
