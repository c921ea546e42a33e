"""Tests that a blocking operation causes no leader change below the documented bound, and does in every shard above it."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest

from chaos.determinism.guard import sealed
from chaos.sim.node import SimulatedNode
from chaos.sim.scenario import Scenario
from chaos.sim.warm_up import warm_up
from chaos.sim.world import World
from cluster.ids import ShardId
from tests.chaos.sim.scenarios import SMALL
from tests.seeds import share

pytestmark = pytest.mark.slow


@pytest.fixture(params=share((True, False), 1), ids="lease_reads={}".format)
def world(request: pytest.FixtureRequest) -> Iterator[World]:
    """A running cluster without faults."""
    with sealed():
        world = World(Scenario(1, replace(SMALL, lease_reads=request.param), 2, (), (), sites=False))
        warm_up(world)
        world.run_until(world.now_ms + 2_000.0)
        yield world


def leaders(world: World) -> dict[ShardId, tuple[int, SimulatedNode]]:
    """The term and the node of the newest leader of each shard."""
    found: dict[ShardId, tuple[int, SimulatedNode]] = {}
    for node in world.nodes.values():
        for shard, replica in node.core.replicas.items():
            if replica.leads and replica.raft.term > found.get(shard, (0, node))[0]:
                found[shard] = (replica.raft.term, node)
    return found


def stand_still(world: World, node: SimulatedNode, timeouts: float) -> None:
    """One step of `node` takes this many election timeouts. Then time passes until everybody has reacted."""
    timeout_ms = world.scenario.limits.election_timeout_ms
    life = node.lives
    node.begin_long_step()
    world.run_until(world.now_ms + timeouts * timeout_ms)
    node.end_long_step(life)
    world.run_until(world.now_ms + 5 * timeout_ms)


def test_no_leader_is_lost_to_a_step_below_the_bound(world: World) -> None:
    before = leaders(world)
    for node in world.nodes.values():
        stand_still(world, node, 9.5)
        assert leaders(world) == before


def test_a_node_that_is_stuck_loses_all_its_shards(world: World) -> None:
    _, stuck = leaders(world)[ShardId(1)]
    timeout_ms = world.scenario.limits.election_timeout_ms
    stuck.begin_long_step()
    world.run_until(world.now_ms + 14 * timeout_ms)
    assert stuck not in [node for _, node in leaders(world).values()]


def test_a_leader_stays_when_all_others_are_in_long_steps(world: World) -> None:
    """They cannot acknowledge its heartbeats. This is usual: all replicas write the record of a large document together."""
    before = leaders(world)
    _, leader = before[ShardId(1)]
    lives = {node: node.lives for node in world.nodes.values() if node is not leader}
    for node in lives:
        node.begin_long_step()
    world.run_until(world.now_ms + 5 * world.scenario.limits.election_timeout_ms)
    for node, life in lives.items():
        node.end_long_step(life)
    world.run_until(world.now_ms + 2_000.0)
    assert leaders(world) == before


def test_two_long_steps_in_a_row_cost_no_leader(world: World) -> None:
    before = leaders(world)
    _, node = before[ShardId(1)]
    for _ in range(3):
        life = node.lives
        node.begin_long_step()
        world.run_until(world.now_ms + 3 * world.scenario.limits.election_timeout_ms)
        node.end_long_step(life)
        world.run_until(world.now_ms + 0.5)
    world.run_until(world.now_ms + 2_000.0)
    assert leaders(world) == before
