"""Checks that exactly one shard serves each hash, and that a shard ID is never reused for another range."""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.ids import SYSTEM_SHARD, ShardId
from cluster.shard.map.hashing import HASH_SPACE, Interval

if TYPE_CHECKING:
    from chaos.sim.disasters.world import DisasterWorld
    from chaos.sim.node import SimulatedNode


class RangeOwnershipChecker(Checker):
    """A checker for the ownership of hash ranges. It identifies a shard's range by its first hash, which never changes."""

    world: DisasterWorld

    def __init__(self, world: DisasterWorld) -> None:
        super().__init__(world)
        self._starts: dict[tuple[bytes, ShardId], int] = {}

    def applied(self, node: SimulatedNode) -> None:
        cluster = node.core.context.cluster_id
        for shard, replica in node.core.replicas.items():
            start = self._starts.setdefault((cluster, shard), replica.shard.start)
            if start != replica.shard.start:
                raise Violation("meanings", f"shard {shard} began at {start:08x}, and now begins at {replica.shard.start:08x}")

    def rolled_back(self) -> None:
        """Forget all shard IDs. After a rollback of all data directories, no node knows which ones were used since."""
        self._starts.clear()

    def overlap(self) -> Violation | None:
        """Return a violation if two shards serve the same hash. Unlike a hole, an overlap is wrong even during an election."""
        for ((_, end), shard), ((start, _), other) in pairwise(self._served()):
            if start < end and shard != other:
                return Violation("owners", f"shards {shard} and {other} both serve {start:08x}")
        return None

    def unsettled(self) -> Violation | None:
        """Return a violation if the leaders' ranges or a node's shard map are inconsistent. A split may cause that briefly."""
        served = self._served()
        shown = ", ".join(f"shard {shard} {start:08x}-{end:08x}" for (start, end), shard in served)
        if [start for (start, _), _ in served] + [HASH_SPACE] != [0] + [end for (_, end), _ in served]:
            return Violation("owners", f"the ranges of the leaders overlap or have a gap: {shown}")
        for node in self._running():
            if [((each.start, each.end), each.shard) for each in node.core.routing.map.shards[1:]] != served:
                return Violation(
                    "owners", f"the leaders serve {shown}, but {node.name} has the shard map {node.core.routing.map.shards}"
                )
        return None

    def _running(self) -> list[SimulatedNode]:
        return [node for node in self.world.machines.existing if node.up]

    def _served(self) -> list[tuple[Interval, ShardId]]:
        return sorted(
            (replica.cache.interval, shard)
            for node in self._running()
            for shard, replica in node.core.replicas.items()
            if shard != SYSTEM_SHARD and replica.serves
        )
