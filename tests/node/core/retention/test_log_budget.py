"""Tests that the logs of a node share one budget in bytes."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.foundation.session.operations import Kind
from cluster.ids import ShardId
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.node.core.retention.log_budget import RETRY_MS, fair_limit
from cluster.shard.compaction import CompactionConfig
from cluster.shard.storage.engine import Family
from tests.node.core.archiving.store import Store
from tests.node.core.world import tallies
from tests.seeds import thinned

SHARD = ShardId(1)
KEYS = [f"key-{number}" for number in range(12)]
BUDGET = CompactionConfig(bytes_max=4_000)
LIMIT = BUDGET.bytes_max + BUDGET.review_bytes


def log_bytes(node):
    return sum(len(value) for _, value in node.engine.scan(Family.LOG, b"", b"\xff"))


def write(world, count, keys=KEYS):
    """Send messages, and return the largest total size that the logs of a running node have had."""
    client, peak = world.client(world.leader(keys[0]).name), 0
    for amount in range(count):
        assert client.insist(Kind.SEND, keys[amount % len(keys)], "add", {"amount": amount}).failure is None
        peak = max(peak, *[log_bytes(node) for node in world.nodes.values() if node.up])
    return peak


def follower_of(world, keys=KEYS):
    return next(node for node in world.nodes.values() if node is not world.leader(keys[0]) and node.name != "n1")


def converge(world, keys=KEYS):
    world.run_until(lambda: all(len(set(world.records(key))) == 1 for key in keys), within_ms=120_000)


@given(st.lists(st.integers(0, 100), max_size=8), st.integers(0, 400))
def test_the_fair_limit_is_the_largest_that_fits(sizes, total):
    fitting = [limit for limit in range(total + 1) if sum(min(size, limit) for size in sizes) <= total]
    assert fair_limit(sizes, total) == max(fitting)


@pytest.mark.slow
@pytest.mark.parametrize(("shards", "every_entries"), thinned([(1, 2048), (1, 4), (6, 4)], 2))
def test_the_budget_holds_for_any_number_of_shards_and_loses_nothing_in_a_restart(shards, every_entries):
    world, _ = tallies(*KEYS, shards=shards, compaction=replace(BUDGET, every_entries=every_entries))
    assert BUDGET.bytes_max * 3 // 4 < write(world, 120) <= LIMIT
    converge(world)
    before = [world.records(key) for key in KEYS]
    world.restart_all(lose_unsynced=False)
    world.run_until(lambda: [world.records(key) for key in KEYS] == before)
    assert write(world, 60) <= LIMIT, "the entries from before the restart count too"


@pytest.mark.slow
@pytest.mark.parametrize(("missed", "by_snapshot"), [(18, False), (90, True)])
def test_a_follower_gets_the_log_within_the_budget_and_a_snapshot_beyond_it(missed, by_snapshot):
    world, _ = tallies(*KEYS, shards=1, compaction=BUDGET)
    leader = world.leader(KEYS[0])
    while log_bytes(leader) < BUDGET.bytes_max * 5 // 8:
        write(world, 1)
    converge(world)
    late, start = follower_of(world), leader.core.replicas[SHARD].log.snapshot.index
    late.crash()
    assert write(world, missed) <= LIMIT
    assert leader.core.replicas[SHARD].log.snapshot.index > start
    late.boot()
    converge(world)
    assert (late.core.replicas[SHARD].cache.generation > 0) is by_snapshot


@pytest.mark.slow
@pytest.mark.parametrize("receiver_fails", [False, True])
def test_a_stalled_snapshot_does_not_retain_the_log(receiver_fails):
    slow = CoreConfig(snapshot_bytes_per_second=100, snapshot_chunk_bytes=1)
    world, _ = tallies(*KEYS, shards=1, compaction=BUDGET, core=slow)
    late, leading = follower_of(world), world.leader(KEYS[0]).core.replicas[SHARD]
    late.crash()
    write(world, 60)
    late.boot()
    world.run_until(lambda: leading.log_size.allowance_bytes > 0)
    if receiver_fails:
        late.crash()
    assert write(world, 120) <= LIMIT + leading.log_size.allowance_bytes
    world.boot_all()
    converge(world)


@pytest.mark.extended
def test_a_snapshot_that_is_larger_than_the_budget_may_retain_as_much_of_the_log():
    keys = [f"key-{number}" for number in range(100)]
    slow = CoreConfig(snapshot_bytes_per_second=2_000, snapshot_chunk_bytes=400)
    world, _ = tallies(*keys, shards=1, compaction=BUDGET, core=slow)
    late, leading = follower_of(world, keys), world.leader(keys[0]).core.replicas[SHARD]
    late.crash()
    write(world, 60, keys)
    late.boot()
    world.run_until(lambda: leading.log_size.allowance_bytes > 2 * BUDGET.bytes_max)
    (point,) = leading.compactor.retention.sending.values()
    assert write(world, 60, keys) > LIMIT
    assert leading.log.snapshot.index <= point
    converge(world, keys)
    world.run(2 * RETRY_MS)
    assert write(world, 10, keys) <= LIMIT


@pytest.mark.slow
def test_the_archive_retains_entries_beyond_the_budget_until_its_store_is_back():
    world, _ = tallies(*KEYS, shards=1, compaction=BUDGET, core=CoreConfig(archive=ArchiveConfig(every_ms=100)))
    assert write(world, 90) > 2 * BUDGET.bytes_max
    store = Store(world)
    store.run(3 * RETRY_MS)
    assert all(log_bytes(node) <= BUDGET.bytes_max for node in world.nodes.values()), "no further write is needed"
    assert sorted(store.entries()) == list(range(1, world.leader(KEYS[0]).core.replicas[SHARD].applied + 1))


@pytest.mark.slow
def test_a_halted_replica_does_not_keep_its_unapplied_entries_in_memory():
    config = CompactionConfig(cached_bytes_max=2_000)
    world, _ = tallies(*KEYS, shards=1, compaction=config)
    halted = follower_of(world)
    halted.marker.halts = True
    write(world, 60)
    raft = halted.core.replicas[SHARD].raft
    assert raft.last_index - raft.applied_index >= 50
    for node in world.nodes.values():
        assert sum(each.raft.tail_bytes for each in node.core.replicas.values()) <= 2_000 + config.review_bytes
