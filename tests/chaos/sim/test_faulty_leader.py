"""Tests for the simulator's rule for when a cluster can tolerate the loss of a leader."""

from __future__ import annotations

import random
from collections.abc import Iterator

import pytest

from chaos.determinism.guard import sealed
from chaos.plans.operations import ScheduledOperation
from chaos.sim.faulty_leader import LeaderFault, begin_leader_fault, keeps_state
from chaos.sim.node import SimulatedNode
from chaos.sim.scenario import Scenario
from chaos.sim.warm_up import warm_up
from chaos.sim.world import World
from cluster.foundation.session.operations import Kind
from cluster.ids import ShardId
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.storage.engine import Family
from tests.chaos.sim.scenarios import SMALL

pytestmark = [pytest.mark.slow, pytest.mark.extended]

SHARD = ShardId(1)


@pytest.fixture
def world() -> Iterator[World]:
    """A running cluster whose shard has records."""
    with sealed():
        world = World(Scenario(1, SMALL, 2, (), (), sites=False))
        warm_up(world)
        world.after(0.0, "work", ScheduledOperation(0.0, 0, Kind.CREATE, "ledger", "a"))
        world.run_until(world.now_ms + 500.0)
        write(world)
        yield world


def write(world: World) -> None:
    """Write twenty entries. Then wait two seconds, so that periodic work is done."""
    for number in range(20):
        payload = b'{"number":%d}' % (number + world.now_ms * 1_000)
        world.after(number * 20.0, "work", ScheduledOperation(0.0, 0, Kind.SEND, "ledger", "a", "append", payload))
    world.run_until(world.now_ms + 2_000.0)


def leader_and_others(world: World) -> tuple[SimulatedNode, list[SimulatedNode]]:
    leader = next(node for node in world.nodes.values() if node.core.replicas[SHARD].leads)
    return leader, [node for node in world.nodes.values() if node is not leader]


def leave_behind(world: World, node: SimulatedNode) -> None:
    """Freeze a node until the others have compacted their logs past its last entry."""
    node.freeze()
    world.avoid(node)
    write(world)
    world.avoid(None)


def damage(node: SimulatedNode) -> None:
    """Do what apply does when it reads a rotten record."""
    node.core.replicas[SHARD].found_unreadable("a record is rotten", ReadyBuilder())


@pytest.mark.slow
def test_healthy_followers_preserve_the_state_however_far_one_lags(world: World) -> None:
    _, others = leader_and_others(world)
    leave_behind(world, others[0])
    assert others[0].core.replicas[SHARD].raft.last_index < others[1].core.replicas[SHARD].raft.snapshot.index
    assert keeps_state(SHARD, others)


def test_the_state_survives_if_the_intact_follower_can_use_the_corrupt_followers_log(world: World) -> None:
    _, others = leader_and_others(world)
    damage(others[1])
    assert keeps_state(SHARD, others)


def test_the_state_is_lost_if_one_follower_needs_a_snapshot_and_the_other_is_corrupt(world: World) -> None:
    """Then only the leader has all records from before the start of the logs."""
    _, others = leader_and_others(world)
    leave_behind(world, others[0])
    damage(others[1])
    assert not keeps_state(SHARD, others)


def test_the_state_is_lost_when_all_replicas_are_corrupt(world: World) -> None:
    _, others = leader_and_others(world)
    for node in others:
        damage(node)
    assert not keeps_state(SHARD, others)


def test_undetected_corruption_counts_until_the_record_is_overwritten(world: World) -> None:
    _, others = leader_and_others(world)
    disk, place = others[1].disk, random.Random(7)
    for _ in range(20):
        disk.flip_bit(Family.RECORDS, place)
    rotten = [key for family, key in disk.rotten if key.startswith(SHARD.to_bytes(4, "big"))]
    assert rotten
    assert not keeps_state(SHARD, others)
    for family, key in list(disk.rotten):
        disk.corrupt(family, key, disk.rotten[(family, key)])
    assert keeps_state(SHARD, others)


def test_a_leader_fault_waits_until_the_corrupt_replica_that_needs_it_is_repaired(world: World) -> None:
    _, (behind, _) = leader_and_others(world)
    leave_behind(world, behind)
    _, others = leader_and_others(world)  # it may have changed
    damage(next(node for node in others if node is not behind))
    behind.thaw(behind.lives)
    began_ms = world.now_ms
    ill = begin_leader_fault(world, LeaderFault.FROZEN)
    assert ill is not None
    assert keeps_state(SHARD, [node for node in world.nodes.values() if node is not ill])
    assert world.now_ms > began_ms, "it could not have been spared at once"
