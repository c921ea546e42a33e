"""Tests that splits preserve old history whose only copy is on a replica that is offline during the split."""

from __future__ import annotations

import pytest

from cluster.ids import DocumentId, ShardId
from cluster.shard.map.hashing import key_hash
from cluster.shard.replica import ShardReplica
from cluster.shard.storage.history import HistoryStore
from tests.node.core.replicas.returning_node import ORDERED, back_after_splits, split, with_one_history, write
from tests.node.core.replicas.splitting import AT, CHILD, KEYS, PARENT, started
from tests.node.core.world import SHORT_LOGS, SimulatedNode, World

pytestmark = pytest.mark.slow

THIRD = ShardId(3)
BELOW, ABOVE = (key_hash("tally", ORDERED[place]) for place in (3, 9))


def replicas(world: World) -> list[ShardReplica]:
    return [replica for node in world.nodes.values() if node.up for replica in node.core.replicas.values() if replica.id]


def check_histories(world: World) -> None:
    """Every node gets each history from its first command to its last, in the shard of its document and in no other."""
    world.run(2_000)
    world.run_until(lambda: not any(each.stored.leaving for each in replicas(world)), 120_000)
    world.run_until(lambda: not any(each.stored.lacking for each in replicas(world)), 200_000)
    world.run_until(lambda: not any(node.core.replica_set.custody.copies() for node in world.nodes.values()))
    for replica in replicas(world):
        for key in KEYS:
            rows = replica.stored.history.read(DocumentId("tally", key), 1, 1, 1_000)
            expected = replica.cache.get("tally", key).index if replica.cache.owns("tally", key) else 0
            assert sum(count for _, count, _ in rows) == expected


@pytest.mark.parametrize("places", [[AT], [AT, BELOW]], ids=["one split", "two splits"])
def test_history_survives_when_a_replica_skips_splits_by_snapshot(places: list[int]) -> None:
    world, _ = back_after_splits(*places)
    check_histories(world)


def test_a_replica_that_keeps_history_for_a_new_shard_applies_the_next_split_at_once() -> None:
    world, only = back_after_splits(AT)
    world.run_until(lambda: CHILD in only.core.replicas)
    split(world.client(only.name), PARENT, BELOW)
    world.run_until(lambda: THIRD in only.core.replicas, 1_000)
    assert only.core.replicas[CHILD].stored.expects_history
    check_histories(world)


@pytest.mark.parametrize("moved", [False, True], ids=["has it", "is elsewhere"])
def test_history_does_not_stay_behind_if_the_new_shard_does_not_need_it(moved: bool) -> None:
    """Erasures would not reach it."""
    world, client = started(compaction=SHORT_LOGS)
    late = world.others(world.leader_of(PARENT), client.node)[0]
    late.crash(lose_unsynced=False)
    split(client, PARENT, AT)
    write(client, ORDERED[:1])
    while moved and client.node.core.routing.map.shard(CHILD).replica_on(late.name) is not None:
        world.leader_of(CHILD).core.replica_set.changes.move_step(CHILD, late.name, None, world.now_ms)
        world.run(100)
    store = HistoryStore(late.engine, PARENT)
    assert store.first(DocumentId("tally", ORDERED[-1])) is not None
    late.boot()
    world.run_until(lambda: store.first(DocumentId("tally", ORDERED[-1])) is None, 5_000)


@pytest.mark.parametrize(("shard", "at"), [(PARENT, BELOW), (CHILD, ABOVE)], ids=["old shard", "new shard"])
def test_history_survives_a_second_split_before_the_first_handover_ends(shard: ShardId, at: int) -> None:
    """The old shard passes it by snapshot, once it has handed over; the new one applies it."""
    world, only = with_one_history()
    only.core.replica_set.splits._erase = lambda shard, now_ms: None
    split(world.client(only.name), PARENT, AT)
    client = world.go_on_without(only)
    split(client, shard, at)
    write(client, ORDERED[:1])
    only.boot()
    erase, only.core.replica_set.splits._erase = only.core.replica_set.splits._erase, lambda shard, now_ms: None
    world.run(5_000)
    assert (THIRD in only.core.replicas) == (shard == CHILD)
    only.core.replica_set.splits._erase = erase
    check_histories(world)


def move_away(world: World, shard: ShardId, node: SimulatedNode) -> None:
    while shard in node.core.replicas:
        for each in world.holders(shard):
            if each.core.replicas[shard].leads:
                each.core.replica_set.changes.move_step(shard, node.name, None, world.now_ms)
        world.run(20)


def beginnings(world: World) -> list[str]:
    """The documents whose first command some replica of their shard has."""
    stores = {key: [HistoryStore(node.engine, world.shard_of(key)) for node in world.nodes.values()] for key in KEYS}
    return [key for key in KEYS if 1 in [store.earliest_index(DocumentId("tally", key), 1) for store in stores[key]]]


def test_a_move_waits_for_the_history_of_a_node_that_is_back() -> None:
    """The leader's request failed while the node was away, so it has to ask again."""
    world, only = with_one_history()
    world.go_on_without(only)
    world.run_until(lambda: world.leader_of(PARENT).core.replicas[PARENT].stored.asked_in_vain, 120_000)
    only.boot()
    world.run(500)
    move_away(world, PARENT, only)
    assert beginnings(world) == KEYS


def test_a_move_by_another_leader_waits_for_history_that_is_handed_over() -> None:
    world, only = with_one_history()
    erase, only.core.replica_set.splits._erase = (
        only.core.replica_set.splits._erase,
        lambda shard, now_ms: None,
    )  # it has much to hand over
    split(world.client(only.name), PARENT, AT)
    del only.core.replica_set.transfers._sending._send_history
    other = world.others(only)[0]
    only.core.replica_set.changes.transfer(PARENT, other.name, world.now_ms)
    world.run_until(lambda: other.core.replicas[PARENT].serves)
    for _ in range(40):
        other.core.replica_set.changes.move_step(PARENT, only.name, None, world.now_ms)
        world.run(200)
    only.core.replica_set.splits._erase = erase
    move_away(world, PARENT, only)
    assert beginnings(world) == KEYS


def test_replicas_with_different_gaps_complete_each_other_after_a_restart() -> None:
    world, only = back_after_splits(AT)
    for node in world.others(only):
        world.run_until(lambda node=node: node.core.replicas[PARENT].stored.leaving is None)
    world.restart_all(lose_unsynced=False)
    check_histories(world)
