"""A phase in which the clients of a cluster in three regions move from one region to the next, and the leaders must follow.

In each region, they call every shard through that region's gateway, and then pause while another node becomes the controller.
"""

from __future__ import annotations

from itertools import count
from typing import TYPE_CHECKING, Final

from chaos.checkers.leader_distances import LeaderDistances
from chaos.sim.clients import UnaryCall
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import SYSTEM_SHARD, NodeId

if TYPE_CHECKING:
    from chaos.sim.world import World

CALL_EVERY_MS: Final = (500.0, 1_000.0, 3_000.0)
"""The possible intervals between two calls to a shard."""
WITHIN_MS: Final = 60_000.0
STAY_MS: Final = 15_000.0
"""How long the calls continue after the leaders have arrived, and how long they then pause."""
STOPS: Final = 2


def travel(world: World) -> None:
    """Take the clients through some regions. The cluster must have converged. Raises Violation."""
    source = world.streams.named("travel")
    for gateway in source.sample(list(world.routers.current) or world.names, STOPS):
        _Stop(world, gateway, source.choice(CALL_EVERY_MS)).run()
        world.marks["clients_followed"] += 1


class _Stop:
    """The stay of the clients at one gateway."""

    def __init__(self, world: World, gateway: NodeId, call_every_ms: float) -> None:
        self._world = world
        self._gateway = gateway
        self._call_every_ms = call_every_ms
        self._source = world.streams.named(f"travel/{gateway}")
        self._is_calling = True
        shard_map = world.splits.shard_map
        self._keys = [
            next(key for key in map("travel{}".format, count()) if shard_map.shard_of("ledger", key) == each.shard)
            for each in shard_map.shards[1:]
        ]

    def run(self) -> None:
        world = self._world
        checker = LeaderDistances(world, self._gateway)
        world.note("calls", self._gateway, f"every {self._call_every_ms:.0f} ms")
        self._call()
        checker.await_arrival(WITHIN_MS)
        checker.expect_stay(STAY_MS)
        self._is_calling = False
        self._replace_controller()
        checker.expect_stay(STAY_MS)

    def _call(self) -> None:
        if not self._is_calling:
            return
        for key in self._keys:
            read = Operation(0, Kind.READ, "ledger", key, "traveler@sim")
            UnaryCall(self._world, self._source, read, lambda reply: None, gateways=[self._gateway]).start()
        self._world.after(self._call_every_ms, "call", self._call)

    def _replace_controller(self) -> None:
        """Transfer the leadership of the system shard, whose new leader knows nothing about earlier plans."""
        world = self._world
        leader = next(node for node in world.running() if node.core.replicas[SYSTEM_SHARD].serves)
        successor = self._source.choice([name for name in world.names if name != leader.name])
        leader.core.replica_set.changes.transfer(SYSTEM_SHARD, successor, leader.core.now_ms)
