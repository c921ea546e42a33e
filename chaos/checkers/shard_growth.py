"""Checks that a growing cluster gets one data shard per node, and no more (`PlacementRules.shard_per_node`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation

if TYPE_CHECKING:
    from chaos.sim.world import World


class ShardGrowth(Checker):
    """A checker that compares the committed splits with the number of nodes, in runs that split for no other reason."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        rules = world.scenario.rules
        self.needed = rules is not None and rules.shard_per_node

    def unfinished(self) -> list[str]:
        shards, nodes = len(self.world.splits.shard_map.shards) - 1, self.world.scenario.nodes
        if shards > nodes:
            raise Violation("shard growth", f"{nodes} nodes were given {shards} data shards")
        return [f"{nodes} nodes have only {shards} data shards"] if shards < nodes else []
