"""When everything is done, each replica falls asleep, also if a node of its shard is lost for good.

An idle shard must cost nothing. One that repeats something for ever breaks no promise to a client, but a real node has
thousands of them.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from chaos.checkers.violation import Violation
from cluster.ids import NodeId, ShardId

if TYPE_CHECKING:
    from chaos.sim.world import World

WITHIN_MS: Final = 30_000.0
"""A ring of links that never settles needs some seconds until its pauses are longer than an election timeout."""


def await_quiescence(world: World) -> None:
    """Run until each replica has been seen without a timer. Something may wake it again."""
    restless = _awake(world)

    def all_slept() -> bool:
        restless.intersection_update(_awake(world))
        return not restless

    with world.following.resting():
        if not world.run_until(world.now_ms + WITHIN_MS, all_slept):
            who = ", ".join(f"shard {shard} at {node}" for shard, node in sorted(restless))
            raise Violation("quiescence", f"idle for {WITHIN_MS:.0f} ms, and never asleep: {who}")


def _awake(world: World) -> set[tuple[ShardId, NodeId]]:
    replicas = [replica for node in world.running() for replica in node.core.replicas.values()]
    return {(replica.id, replica.node) for replica in replicas if replica.deadline_ms < math.inf}
