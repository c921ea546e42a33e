"""Checks that leaders move to where their clients' latency is about the lowest possible, and then stay.

Latencies are computed from the simulated network's true distances, not from what the nodes have measured.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.checkers.violation import Violation
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId

if TYPE_CHECKING:
    from chaos.sim.world import World

CHECKER: Final = "leader distances"
SLOWER_MAX: Final = 1.2
LOOK_MS: Final = 100.0


class LeaderDistances:
    """A checker for a period without faults in which all calls come through one gateway, and every node has every replica."""

    def __init__(self, world: World, gateway: NodeId) -> None:
        self._world = world
        topology = world.scenario.topology
        assert topology is not None, "the episode has regions"
        self._latency_ms: dict[NodeId, float] = {}
        for node in world.names:
            to_voters_ms = sorted(topology.round_trip_ms(node, voter) for voter in world.names)
            self._latency_ms[node] = topology.round_trip_ms(gateway, node) + to_voters_ms[len(to_voters_ms) // 2]

    def await_arrival(self, within_ms: float) -> None:
        """Run until every shard has a leader near the clients. Raises Violation."""
        if not self._world.run_until(self._world.now_ms + within_ms, lambda: not self._problem(), LOOK_MS):
            raise Violation(CHECKER, f"{within_ms:.0f} ms after its clients moved, {self._problem()}")

    def expect_stay(self, for_ms: float) -> None:
        """Run for a while, during which no leader may leave. Raises Violation."""
        if self._world.run_until(self._world.now_ms + for_ms, lambda: bool(self._too_far()), LOOK_MS):
            raise Violation(CHECKER, f"a leader has left its clients: {self._too_far()}")

    def _problem(self) -> str:
        is_led = len(self._leaders()) == len(self._world.splits.shard_map.shards) - 1
        return self._too_far() if is_led else "a shard has no leader"

    def _too_far(self) -> str:
        best_ms = min(self._latency_ms.values())
        for shard, leader in self._leaders().items():
            if self._latency_ms[leader] > SLOWER_MAX * best_ms:
                return f"{leader} leads shard {shard}, whose calls take {self._latency_ms[leader]:g} ms instead of {best_ms:g}"
        return ""

    def _leaders(self) -> dict[ShardId, NodeId]:
        replicas = [replica for node in self._world.running() for replica in node.core.replicas.values()]
        return {each.id: each.node for each in replicas if each.serves and each.id != SYSTEM_SHARD}
