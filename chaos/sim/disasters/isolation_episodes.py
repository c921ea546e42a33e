"""Episodes in which a command is isolated although the leader has run it. `episodes.py` registers them.

The checkers accept any state that once existed. So these scripts check themselves that the command does not come back.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import msgspec

from chaos.checkers.violation import Violation
from chaos.sim.disasters.traffic import CLIENT, SPACE
from cluster.archive.names import BASES
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.session.operations import Kind, Operation
from cluster.shardmap.hashing import key_hash

if TYPE_CHECKING:
    from chaos.sim.disasters.stage import Stage

N1, N2, N3 = (NodeId(f"n{number}") for number in range(1, 4))
FIRST = ShardId(1)


async def overruled_survivor(stage: Stage) -> None:
    """The only survivor ran a command, and was cut off before the others isolated it."""
    key, number = await _run_on_leader_alone(stage)
    stage.world.nodes[N1].ask(lambda core, _: core.replicas[FIRST].save_all(core._turn))  # or a replay would undo the command
    stage.partition(N1)
    await stage.isolate(FIRST, on=N2)
    await stage.ship()
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3)
    await _check_isolated(stage, key, number)


async def split_before_isolation(stage: Stage) -> None:
    """A document leaves in a split between a command and its isolation. All is destroyed before the child has a base."""
    key, number = await _run_on_leader_alone(stage)
    stage.stall_uploads(*stage.world.names, prefix=BASES)
    await stage.begin_split(FIRST, key_hash(SPACE, key))
    await stage.ship()
    stage.destroy(N1)
    await stage.isolate(FIRST, on=N2)
    await stage.housekeep()
    await stage.ship()
    stage.destroy_all()
    await _check_isolated(stage, key, number)


async def _run_on_leader_alone(stage: Stage) -> tuple[str, int]:
    """N1 runs a command that halts the others. Returns the key of its document, and its number."""
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N1)
    await stage.write()
    await stage.complete_archive()
    stage.postpone_rebuilds(N2, N3)
    return stage.key_in(FIRST), await stage.halt(FIRST, [N2, N3])


async def _check_isolated(stage: Stage, key: str, number: int) -> None:
    """Let the operator repair the cluster, and check that the document lacks the command."""
    await stage.let_operator_work(lambda: bool(stage.world.machines.existing))
    read = asyncio.ensure_future(stage.traffic.insist(Operation(0, Kind.READ, SPACE, key, CLIENT)))
    await stage.let_operator_work(read.done)
    if any(line.startswith(f"halt {number} ") for line in msgspec.json.decode(read.result().payload)["lines"]):
        raise Violation("states", f"{key} has 'halt {number}', although that command was isolated")
