"""Episodes in which a command is isolated after the leader has run it. `episodes.py` registers them.

The checkers accept any state that once existed, so these scripts must check that the isolated command does not reappear.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import msgspec

from chaos.checkers.violation import Violation
from chaos.plans.journal import CLIENT, SPACE
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.shard.archive.names import BASES
from cluster.shard.map.hashing import key_hash

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext

N1, N2, N3 = (NodeId(f"n{number}") for number in range(1, 4))
FIRST = ShardId(1)


async def overruled_survivor(stage: EpisodeContext) -> None:
    """The only survivor ran a command, and was partitioned before the other replicas isolated that command."""
    key, number = await _run_on_leader_alone(stage)
    stage.world.nodes[N1].ask(lambda core, _: core.replicas[FIRST].save_all(core._turn))  # a replay would undo the command
    stage.partition(N1)
    await stage.isolate(FIRST, on=N2)
    await stage.ship()
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3)
    await check_isolated(stage, key, number)


async def split_before_isolation(stage: EpisodeContext) -> None:
    """A split moves a document between a command and its isolation. All nodes are destroyed before the child has a base."""
    key, number = await _run_on_leader_alone(stage)
    stage.stall_uploads(*stage.world.names, prefix=BASES)
    await stage.begin_split(FIRST, key_hash(SPACE, key))
    await stage.ship()
    stage.destroy(N1)
    await stage.isolate(FIRST, on=N2)
    await stage.housekeep()
    await stage.ship()
    stage.destroy_all()
    await check_isolated(stage, key, number)


async def _run_on_leader_alone(stage: EpisodeContext) -> tuple[str, int]:
    """Run a command on N1 that halts the other replicas. Return the document's key and the command's number."""
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N1)
    await stage.write()
    await stage.complete_archive()
    stage.postpone_rebuilds(N2, N3)
    return stage.key_in(FIRST), await stage.halt(FIRST, [N2, N3])


async def check_isolated(stage: EpisodeContext, key: str, number: int) -> None:
    """Let the operator repair the cluster, and check that the document does not include the isolated command."""
    await stage.let_operator_work(lambda: bool(stage.world.machines.existing))
    read = asyncio.ensure_future(stage.traffic.insist(Operation(0, Kind.READ, SPACE, key, CLIENT)))
    await stage.let_operator_work(read.done)
    if any(line.startswith(f"halt {number} ") for line in msgspec.json.decode(read.result().payload)["lines"]):
        raise Violation("states", f"{key} has 'halt {number}', although that command was isolated")
