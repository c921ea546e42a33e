"""Tests that a retired copy may outlast a run only while a lost node leaves it too few witnesses."""

from __future__ import annotations

import pytest

from chaos.checkers.completion import Completion
from chaos.determinism.guard import sealed
from chaos.plans.operations import ScheduledOperation
from chaos.sim.operator import OperatorTask
from chaos.sim.scenario import Scenario, resized
from chaos.sim.warm_up import warm_up
from chaos.sim.world import World
from cluster.foundation.session.operations import Kind
from cluster.ids import ShardId
from cluster.node.core.replicas.witnesses import Witnesses
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Family
from tests.chaos.sim.scenarios import SMALL

pytestmark = pytest.mark.slow

SHARD = ShardId(1)
ROUNDS_MS = 3_000.0
"""Long enough for several housekeeping rounds."""


@pytest.fixture
def world():
    """Five nodes, of which n1, n2 and n3 have the replicas of a shard with one document."""
    work = ScheduledOperation(0.0, 0, Kind.CREATE, "counter", "c", "", b"{}")
    with sealed():
        world = World(Scenario(1, resized(SMALL, 5), 1, (), (work,), sites=False))
        warm_up(world)
        world.after(0.0, "work", work)
        world.run_until(world.now_ms + 200.0)
        assert world.operator.voters(SHARD) == ["n1", "n2", "n3"]
        yield world


def lose(world, name):
    world.nodes[name].kill(1.0)
    world.nodes[name].lost = "its machine is gone"


def move(world, leaving, joining):
    """Move a replica, and give its retired copy time to find witnesses."""
    voters = world.operator.voters(SHARD)
    others = [name for name in world.names if name not in voters]
    done = world.marks["moves_done"]
    world.operator.begin(OperatorTask(0.0, SHARD, voters.index(leaving), others.index(joining), False))
    assert world.run_until(world.now_ms + 20_000.0, lambda: world.marks["moves_done"] > done)
    world.run_until(world.now_ms + ROUNDS_MS)


def keepers(world):
    return [node.name for node in world.running() if node.core.replica_set.custody.copies()]


def reported(world):
    return {each.partition(" still stores ")[0] for each in Completion(world).behind()}


def test_a_copy_stays_until_the_replica_of_a_lost_node_is_replaced(world):
    lose(world, "n1")
    move(world, "n3", "n4")
    assert keepers(world) == ["n3"], "two witnesses are too few"
    assert reported(world) == set()

    move(world, "n1", "n5")
    assert keepers(world) == []
    assert reported(world) == set()


def test_a_copy_that_must_stay_excuses_no_other_data(world):
    lose(world, "n1")
    move(world, "n3", "n4")
    stray = Batch()
    stray.put(Family.LOG, keys.log_entry(keys.aside(SHARD), 1), b"stray")
    world.nodes["n3"].disk = world.nodes["n3"].disk.after_writing(stray)
    assert len(Completion(world).behind()) == 1
    assert reported(world) == {"n3"}


def test_a_copy_with_enough_witnesses_is_reported_although_a_node_is_lost(world, monkeypatch):
    monkeypatch.setattr(Witnesses, "covering", lambda witnesses, label: set())
    lose(world, "n5")
    move(world, "n3", "n4")
    assert reported(world) == {"n3"}


def test_a_copy_that_the_replica_on_its_node_could_cover_is_reported(world, monkeypatch):
    monkeypatch.setattr(Witnesses, "covering", lambda witnesses, label: set())
    lose(world, "n1")
    move(world, "n3", "n4")
    move(world, "n4", "n3")
    assert keepers(world) == ["n3", "n4"]
    assert reported(world) == {"n3"}


def test_a_copy_is_reported_while_its_missing_witness_can_return(world):
    world.nodes["n1"].kill(1.0)
    move(world, "n3", "n4")
    assert reported(world) == {"n3"}
