"""Tests for heartbeats between nodes: when they are sent, and how a peer's identity is verified."""

from __future__ import annotations

import pytest

from cluster.ids import NodeId
from tests.node.core.replicas.idle_shards import sleeping_world
from tests.node.core.world import tallies


def test_a_wiped_node_with_its_old_name_is_fenced() -> None:
    """Trap 11: it would vote and acknowledge as if it knew what it had promised."""
    world, _ = tallies("a")
    victim = world.nodes[NodeId("n3")]
    victim.crash()
    victim.engine = type(victim.engine)()
    victim.boot()
    world.run_until(lambda: bool(victim.core.fenced))
    assert "new name" in victim.core.fenced


@pytest.mark.slow
def test_all_heartbeat_rounds_are_sent_together_and_idle_nodes_wake_for_nothing_else() -> None:
    """Waking an idle node costs more than the work for which it wakes. So all nodes send their rounds at the same time, at the
    pace of the fastest, and nothing else is due in between. Housekeeping happens together with a round.
    """
    world, _ = sleeping_world()
    for late, node in enumerate(world.nodes.values()):
        node.core.network.heartbeats.due_ms = world.now_ms + 40.0 * late
    world.run(500)
    rounds: dict[NodeId, list[float]] = {name: [] for name in world.names}
    housekept = {node.core.tasks.housekeeping.due_ms for node in world.nodes.values()}
    for _ in range(5_000):
        before = {name: node.core.liveness.round for name, node in world.nodes.items()}
        world.run(1)
        for name, node in world.nodes.items():
            assert node.core.deadline_ms == node.core.network.heartbeats.due_ms, "nothing is due before the next round"
            if node.core.liveness.round != before[name]:
                rounds[name].append(world.now_ms)
    for together in zip(*rounds.values(), strict=True):
        assert max(together) - min(together) <= 2
    assert 48 <= len(rounds[world.names[0]]) <= 52, "and no more of them than one every 100 ms"
    assert not housekept & {node.core.tasks.housekeeping.due_ms for node in world.nodes.values()}
