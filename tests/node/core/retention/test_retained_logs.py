"""Tests that every replica retains its log for absent followers, at no cost in memory or in a restart."""

from __future__ import annotations

import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import ShardId
from cluster.node.core.config import CoreConfig
from cluster.shard.apply.applier import Applier
from cluster.shard.compaction import CompactionConfig
from tests.node.core.world import tallies

SHARD = ShardId(1)
EVERY = 8
WRITES = 6 * EVERY


def started(nodes=3, **options):
    compaction = CompactionConfig(every_entries=EVERY, lagging_entries=EVERY, bytes_max=100_000)
    world, _ = tallies("a", nodes=nodes, shards=1, compaction=compaction, **options)
    return world


def write(world, count=WRITES):
    client = world.client(world.leader("a").name)
    return [int(client.insist(Kind.SEND, "a", "add", {"amount": 1}).payload) for _ in range(count)][-1]


def leading(world):
    return world.leader("a").core.replicas[SHARD]


def restart(world):
    world.restart_all(lose_unsynced=False)
    world.run_until(world.settled)


@pytest.mark.slow
@pytest.mark.parametrize("was_leader", [False, True])
def test_an_absent_replica_needs_no_snapshot_although_the_others_restarted(was_leader):
    world = started()
    write(world, 2)
    away = world.leader("a") if was_leader else world.others(world.leader("a"))[0]
    away.crash()
    world.run_until(lambda: world.settled_without(away))
    write(world)
    for node in world.others(away):
        node.crash()
    world.boot_all()
    world.run_until(lambda: away.core.replicas[SHARD].applied > WRITES and len(set(world.records("a"))) == 1)
    assert away.core.replicas[SHARD].cache.generation == 0


def test_retained_entries_are_counted_but_neither_cached_nor_replayed(monkeypatch):
    world = started(nodes=1)
    write(world)
    before = leading(world)
    assert before.log.snapshot.index == 1, "a new replica needs a snapshot, and no other does"
    assert before.raft.tail_bytes < before.log_size.bytes / 3

    replayed, apply = [], Applier.apply
    monkeypatch.setattr(Applier, "apply", lambda applier, *more: replayed.append(applier._shard) or apply(applier, *more))
    restart(world)
    assert 0 < replayed.count(SHARD) <= 2 * EVERY
    size = leading(world).log_size
    assert size.bytes - size.after(before.applied) == before.log_size.bytes
    assert write(world, 1) == WRITES + 1


@pytest.mark.slow
def test_a_repair_by_snapshot_keeps_the_replay_point():
    world = started()
    write(world)
    core = world.others(world.leader("a"))[0].core
    replica = core.replicas[SHARD]
    replica.found_unreadable("a corrupt checkpoint", core.context.turn)
    write(world, 1)
    world.run_until(lambda: replica.cache.generation > 0)
    assert replica.stored.replay_point >= WRITES - 2 * EVERY


@pytest.mark.slow
def test_restarts_do_not_extend_the_age_of_retained_entries():
    kept_ms = 20_000
    world = started(nodes=1, core=CoreConfig(log_kept_ms=kept_ms))
    write(world)
    old = leading(world).applied
    for start in (1, old):
        world.run(0.6 * kept_ms)
        write(world, 2 * EVERY)
        restart(world)
        world.run(1_500)
        assert start <= leading(world).log.snapshot.index <= start + 1
