"""Tests that the operator of an aimed run replaces a lost replica exactly when a retired copy waits for that."""

from __future__ import annotations

from contextlib import contextmanager

import pytest

from chaos.checkers.violation import Violation
from chaos.determinism.guard import sealed
from chaos.plans.aimed import AimedPlan
from chaos.plans.operations import ScheduledOperation
from chaos.sim.aimed.world import AimedWorld
from chaos.sim.convergence import converge
from chaos.sim.operator import OperatorTask
from chaos.sim.placement import PlacementScenario
from chaos.sim.scenario import Scenario, resized
from chaos.sim.warm_up import warm_up
from cluster.foundation.session.operations import Kind
from cluster.ids import ShardId
from cluster.node.core.replicas.witnesses import Witnesses
from cluster.shard.map.nodes import MembershipState
from cluster.shard.placement.rules import PlacementRules
from tests.chaos.sim.scenarios import SMALL

pytestmark = [pytest.mark.slow, pytest.mark.extended]

SHARD = ShardId(1)
ROUNDS_MS = 3_000.0
"""Long enough for several housekeeping rounds."""


@contextmanager
def cluster(nodes, **more):
    """A cluster in which n1, n2 and n3 have the replicas of a shard with one document."""
    work = ScheduledOperation(0.0, 0, Kind.CREATE, "counter", "c", "", b"{}")
    plan = AimedPlan((), (), 0.0)
    with sealed():
        world = AimedWorld(Scenario(1, resized(SMALL, nodes), 1, (), (work,), sites=False, aimed=plan, **more))
        warm_up(world)
        world.after(0.0, "work", work)
        world.run_until(world.now_ms + 200.0)
        assert world.operator.voters(SHARD) == ["n1", "n2", "n3"]
        yield world


def lose(world, name):
    world.nodes[name].kill(1.0)
    world.nodes[name].lost = "its machine is gone"


def begin_move(world, leaving, joining):
    voters = world.operator.voters(SHARD)
    others = [name for name in world.names if name not in voters]
    world.operator.begin(OperatorTask(0.0, SHARD, voters.index(leaving), others.index(joining), False))


def move(world, leaving, joining):
    """Move a replica, and give its retired copy time to find witnesses."""
    done = world.marks["moves_done"]
    begin_move(world, leaving, joining)
    assert world.run_until(world.now_ms + 20_000.0, lambda: world.marks["moves_done"] > done)
    world.run_until(world.now_ms + ROUNDS_MS)


def members(world):
    return sorted(name for _, name in world.consensus.configurations.newest(SHARD).places)


def keepers(world):
    return [node.name for node in world.running() if node.core.replica_set.custody.copies()]


def strand_copy(world):
    """Leave n3 with a retired copy whose only witnesses are n2 and n4."""
    lose(world, "n1")
    move(world, "n3", "n4")
    assert keepers(world) == ["n3"], "two witnesses are too few"


def test_a_copy_stays_until_the_replica_of_a_lost_node_is_replaced():
    with cluster(5) as world:
        strand_copy(world)
        move(world, "n1", "n5")
        assert keepers(world) == []


def test_the_node_with_the_copy_takes_the_lost_replica_if_no_other_node_can():
    with cluster(4) as world:
        strand_copy(world)
        converge(world)
        assert members(world) == ["n2", "n3", "n4"]
        assert keepers(world) == []


@pytest.mark.parametrize("standing", [MembershipState.DRAINING, MembershipState.DECOMMISSIONING])
def test_the_operator_steps_in_if_the_placement_controller_is_blocked(standing):
    placement = PlacementScenario(PlacementRules(dead_after_ms=200.0, warm_up_ms=0.0), 0.0, 0, 0.0, 2, standing)
    with cluster(4, placement=placement) as world:
        begin_move(world, "n3", "n4")
        lose(world, "n1")
        world.placement._set_standing()
        world.run_until(world.now_ms + 2 * ROUNDS_MS)
        assert keepers(world) == ["n3"]
        converge(world)
        assert keepers(world) == []


def test_an_interrupted_move_from_the_lost_node_is_resumed():
    with cluster(5) as world:
        strand_copy(world)
        begin_move(world, "n1", "n5")
        assert not world.operator.unfinished(), "the move is abandoned after its first step"
        world.run_until(world.now_ms + ROUNDS_MS)
        assert members(world) == ["n1", "n2", "n4", "n5"]
        converge(world)
        assert members(world) == ["n2", "n4", "n5"]
        assert keepers(world) == []


def test_a_replica_is_added_if_the_lost_one_is_already_removed():
    with cluster(4) as world:
        strand_copy(world)
        leader = world.operator._leader(SHARD)
        while "n1" in members(world) and world.now_ms < 60_000.0:
            leader.ask(lambda core, now_ms: core.replica_set.changes.move_step(SHARD, "n1", None, now_ms))
            world.run_until(world.now_ms + 100.0)
        assert members(world) == ["n2", "n4"]
        converge(world)
        assert members(world) == ["n2", "n3", "n4"]
        assert keepers(world) == []


def test_a_lost_replica_stays_if_no_copy_waits_for_it():
    with cluster(4) as world:
        lose(world, "n1")
        converge(world)
        assert members(world) == ["n1", "n2", "n3"]


def test_a_copy_that_the_replica_on_its_node_should_cover_is_reported(monkeypatch):
    monkeypatch.setattr(Witnesses, "covering", lambda witnesses, label: set())
    with cluster(5) as world:
        move(world, "n3", "n4")
        move(world, "n4", "n3")
        lose(world, "n4")
        lose(world, "n1")
        with pytest.raises(Violation, match="n3 still stores"):
            converge(world, ROUNDS_MS)
        assert members(world) == ["n1", "n2", "n3"]
