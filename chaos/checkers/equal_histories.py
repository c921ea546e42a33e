"""Checks that all replicas of a shard that report a complete history have the same rows.

`kept.py` requires one copy of each row. A replica that misses a row without knowing it loses that row only after further moves.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from chaos.plans.faults import Divergence
from cluster.ids import ShardId
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World


class EqualHistories(Checker):
    """A checker that compares the history keys of replicas, in runs in which no history expires, is offloaded or diverges."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        scenario = world.scenario
        offloads = scenario.archive is not None and scenario.archive.config.cold_after_ms > 0
        diverges = any(isinstance(fault, Divergence) for fault in scenario.faults)
        self.needed = scenario.history_ms == math.inf and not offloads and not diverges

    def finished(self) -> None:
        for shard in [each.shard for each in self.world.splits.shard_map.shards]:
            prefix = keys.history_shard(shard)
            rows = {
                node.name: _rows_of(node, shard)
                for node in self.world.running()
                if shard in node.core.replicas and node.core.replicas[shard].stored.lacking is None
            }
            for name, own in rows.items():
                if missing := own.union(*rows.values()) - own:
                    first = min(missing)
                    row = f"{keys.history_document_of(first.removeprefix(prefix))} at {keys.history_position(first)}"
                    raise Violation(
                        "equal histories", f"{name} is missing {len(missing)} history rows of shard {shard}, such as {row}"
                    )


def _rows_of(node: SimulatedNode, shard: ShardId) -> set[bytes]:
    """Return a replica's history keys, without those that it has yet to delete after a split."""
    replica = node.core.replicas[shard]
    prefix = keys.history_shard(shard)
    rows = {key for key in node.disk.keys(Family.HISTORY) if key.startswith(prefix)}
    if not replica.stored.clears:
        return rows
    return {key for key in rows if replica.cache.owns(*keys.history_document_of(key.removeprefix(prefix)))}
