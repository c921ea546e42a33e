"""Tests that moves and splits transfer all history, which lags behind the documents, and never wait for lost history."""

from __future__ import annotations

import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId, NodeId, ShardId
from cluster.node.core.config import CoreConfig
from cluster.node.core.replicas import splits
from cluster.shard.persistence import split_data
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family
from tests.node.core.moving import KEY, SHARD, followers, holders, leader_of, move, replica_at, started, step_of
from tests.node.core.world import SHORT_LOGS, SimulatedNode, World, tallies

pytestmark = pytest.mark.slow

CHILD = ShardId(2)
DOCUMENT = DocumentId("tally", KEY)
MANY = [f"many{number}" for number in range(150)]


def with_long_history(nodes: int, replicas: int) -> World:
    """A snapshot is quick here, and the history takes seconds."""
    slow = CoreConfig(snapshot_bytes_per_second=4_000, snapshot_chunk_bytes=400)
    world = started(nodes=nodes, replication_factor=replicas, compaction=SHORT_LOGS, core=slow)
    client = world.client()
    for amount in range(100):
        client.result(Kind.SEND, KEY, "add", {"amount": amount})
    return world


def just_split(monkeypatch: pytest.MonkeyPatch) -> tuple[World, SimulatedNode, SimulatedNode]:
    """The first node has both shards, and has begun to hand over history. The other one has neither."""
    world, client = tallies(nodes=2, shards=1, replication_factor=1)
    client.submit_all(*[client.operation(Kind.CREATE, key) for key in MANY])
    world.run_until(lambda: len(client.replies) >= len(MANY))
    (old,) = world.holders(SHARD)
    (new,) = world.others(old)
    client.decide("split", shard=SHARD, at=1)
    world.run_until(lambda: CHILD in old.core.replicas)
    monkeypatch.setattr(split_data, "SLICE_ROWS", 1)
    world.run_until(lambda: old.core.replicas[CHILD].serves)
    return world, old, new


def move_all(world: World) -> None:
    old = holders(world)
    for leaving, joining in zip(old, [name for name in world.names if name not in old], strict=True):
        move(world, leaving, joining)


@pytest.mark.parametrize("replicas", [1, 3])
def test_history_survives_quick_moves_of_all_replicas(replicas: int) -> None:
    world = with_long_history(2 * replicas, replicas)
    move_all(world)
    stored = [node.core.replicas[SHARD].stored for node in world.holders(SHARD)]
    world.run_until(lambda: all(each.lacking is None for each in stored))
    assert sum(count for _, count, _ in stored[-1].history.read(DOCUMENT, 1, 1, 1_000)) == 101


def test_unreadable_history_does_not_block_a_move_indefinitely() -> None:
    world = with_long_history(2, 1)
    engine, prefix = leader_of(world).engine, keys.history_document(SHARD, DOCUMENT)
    engine.corrupt(Family.HISTORY, next(iter(engine.scan(Family.HISTORY, prefix, keys.after_prefix(prefix))))[0], b"rotten")
    move_all(world)
    assert leader_of(world).core.replicas[SHARD].stored.lacking is not None


def test_a_move_waits_for_history_that_a_busy_node_gives_later() -> None:
    """Its rate limit is used up, as by the snapshots of other shards. That must not count as a refusal."""
    world = with_long_history(2, 1)
    old = leader_of(world)
    (new,) = world.others(old)
    old.core.replica_set.changes.move_step(SHARD, old.name, new.name, world.now_ms)
    world.run_until(lambda: SHARD in new.core.replicas and new.core.replicas[SHARD].stored.lacking is not None)
    old.core.replica_set.transfers.bucket.charge(25 * world.core.snapshot_bytes_per_second, world.now_ms)
    world.run(20_000)
    move(world, old.name, new.name)
    assert new.core.replicas[SHARD].stored.lacking is None


def test_a_dead_replica_is_replaced_while_the_leader_fetches_history() -> None:
    world = with_long_history(5, 3)
    first, second = [name for name in world.names if name not in holders(world)]
    move(world, followers(world)[0], first)
    dead = next(name for name in followers(world) if name != first)
    leader_of(world).core.replica_set.changes.transfer(SHARD, first, world.now_ms)
    world.run_until(lambda: replica_at(world, first).serves)
    world.nodes[NodeId(dead)].crash()
    world.run(2 * world.core.election_timeout_ms)
    assert replica_at(world, first).stored.lacking is not None
    steps = move(world, dead, second)
    assert not [step for step in steps if "history" in step.why]


def test_the_only_replica_with_the_history_stays_although_another_one_is_offline() -> None:
    """Only the move of the offline replica need not wait."""
    world = with_long_history(6, 3)
    whole = leader_of(world).name
    leader, away, last = [name for name in world.names if name not in holders(world)]
    for leaving, joining in zip(followers(world), (leader, away), strict=True):
        move(world, leaving, joining)
    leader_of(world).core.replica_set.changes.transfer(SHARD, leader, world.now_ms)
    world.run_until(lambda: replica_at(world, leader).serves)
    world.nodes[away].crash()
    world.run(2 * world.core.election_timeout_ms)
    stored = replica_at(world, leader).stored
    assert stored.lacking is not None
    move(world, whole, last)
    assert sum(count for _, count, _ in stored.history.read(DOCUMENT, 1, 1, 1_000)) == 101


def test_a_leader_that_fetches_history_splits_only_once_it_is_complete() -> None:
    world = with_long_history(2, 1)
    (old,) = world.holders(SHARD)
    (new,) = world.others(old)
    while not (SHARD in new.core.replicas and new.core.replicas[SHARD].serves):
        step_of(world, old.name, new.name)
        world.run(10)
    world.tell_system("split", {"shard": SHARD, "at": 1})
    world.run_until(lambda: CHILD in new.core.replicas and new.core.replicas[CHILD].stored.lacking is None)
    assert sum(count for _, count, _ in new.core.replicas[CHILD].stored.history.read(DOCUMENT, 1, 1, 1_000)) == 101


@pytest.mark.parametrize("moved", [SHARD, CHILD], ids=["old", "new"])
def test_a_shard_that_is_moved_right_after_a_split_takes_no_history_with_it(
    moved: ShardId, monkeypatch: pytest.MonkeyPatch
) -> None:
    world, old, new = just_split(monkeypatch)
    while moved in old.core.replicas:
        for node in world.holders(moved):
            if node.core.replicas[moved].leads:
                node.core.replica_set.changes.move_step(moved, old.name, new.name, world.now_ms)
        world.run(10)
    stored = world.holders(CHILD)[0].core.replicas[CHILD].stored
    world.run_until(lambda: stored.lacking is None)
    assert all(stored.history.first(DocumentId("tally", key)) is not None for key in MANY)


def test_a_new_shard_expects_its_history_as_long_as_the_old_one_hands_it_over(monkeypatch: pytest.MonkeyPatch) -> None:
    """A replica on another node hears from the first one that it comes later."""
    monkeypatch.setattr(splits, "PAUSE_MS", 200.0)
    world, old, new = just_split(monkeypatch)
    world.run(100)
    old.core.replica_set.changes.move_step(CHILD, None, new.name, world.now_ms)
    world.run(20_000)
    assert [node.core.replicas[CHILD].stored.expects_history for node in (old, new)] == [True, True]
