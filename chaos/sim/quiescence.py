"""A phase that checks that every idle replica quiesces, even if a node of its shard is permanently lost.

An idle shard must cost nothing. One that retries something indefinitely is invisible to clients, but a real node has thousands
of shards.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from chaos.checkers.violation import Violation
from cluster.ids import NodeId, ShardId

if TYPE_CHECKING:
    from chaos.sim.world import World

WITHIN_MS: Final = 30_000.0
"""The deadline. A cycle of links that never converges needs several seconds until its backoff exceeds an election timeout."""


def await_quiescence(world: World) -> None:
    """Run until each replica has been seen without a pending timer. It may wake again afterwards."""
    restless = _awake(world)

    def all_quiesced() -> bool:
        restless.intersection_update(_awake(world))
        return not restless

    with world.following.resting():
        if not world.run_until(world.now_ms + WITHIN_MS, all_quiesced):
            who = ", ".join(f"shard {shard} at {node}" for shard, node in sorted(restless))
            raise Violation("quiescence", f"idle for {WITHIN_MS:.0f} ms, but never quiescent: {who}")


def _awake(world: World) -> set[tuple[ShardId, NodeId]]:
    replicas = [replica for node in world.running() for replica in node.core.replicas.values()]
    return {(replica.id, replica.node) for replica in replicas if replica.deadline_ms < math.inf}
