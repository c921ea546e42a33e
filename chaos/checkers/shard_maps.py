"""Checks that nodes never see evidence of different shard maps, which `moot status` would report as an error."""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.ids import NodeId
from cluster.node.membership.map_check import find_misaligned

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World


class ShardMaps(Checker):
    """A checker that runs a node's own comparison of its replicas with the shard map, whenever either has changed."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._checked: dict[NodeId, tuple[int, int]] = {}

    def turned(self, node: SimulatedNode) -> None:
        if not node.up:
            return
        state = (node.core.metadata.current.version, len(node.core.replicas))
        if self._checked.get(node.name) == state:
            return
        self._checked[node.name] = state
        if shards := find_misaligned(node.core):
            raise Violation("shard maps", f"{node.name} disagrees with the cluster's map on the keys of shards {shards}")
