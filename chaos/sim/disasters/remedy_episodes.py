"""Episodes in which the usual remedy for a halt cannot work. `episodes.py` registers them."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable
from typing import TYPE_CHECKING

from chaos.checkers.violation import Violation
from chaos.plans.journal import SPACE
from chaos.sim import divergence
from chaos.sim.disasters.injector import until
from chaos.sim.disasters.traffic import KEYS
from cluster.ids import SYSTEM_SHARD, DocumentId, NodeId, ShardId
from cluster.tools.admin.recovery import Recovery

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext
    from cluster.node.core.node_core import NodeCore

N1, N2, N3 = (NodeId(f"n{number}") for number in range(1, 4))
FIRST, SECOND = ShardId(1), ShardId(2)


async def snapshot_from_halted(stage: EpisodeContext) -> None:
    """The only up-to-date survivor has halted at a command, and the other survivor needs a snapshot."""
    await _leave_behind(stage)
    stage.expect_no_loss()
    await stage.halt(FIRST)
    stage.destroy(N3)


async def snapshot_from_diverged(stage: EpisodeContext) -> None:
    """The only up-to-date survivor has diverged, and the other survivor needs a snapshot."""
    await _leave_behind(stage)
    stage.expect_no_loss()

    def diverge(core: NodeCore, now_ms: float) -> None:
        replica = core.replicas[FIRST]
        replica.found_diverged("asked for by the simulation", DocumentId(SPACE, KEYS[0]), core._turn)
        core.replica_changed(replica, now_ms)

    stage.world.nodes[N1].ask(diverge)
    stage.destroy(N3)


async def snapshot_from_corrupt(stage: EpisodeContext) -> None:
    """Both up-to-date voters are corrupt, and the third needs a snapshot. No node is lost."""
    await _leave_behind(stage)
    for name in (N1, N3):
        stage.corrupt(FIRST, name)
    stage.end_partitions()


async def system_halted_without_quorum(stage: EpisodeContext) -> None:
    """The only survivor has halted at a command of shard 0, so that it could not record a recovery."""
    world, core = stage.world, stage.world.nodes[N1].core
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N1)
    await stage.write()
    stage.expect_no_loss()
    stage.postpone_rebuilds(N1)
    world.system_halts[N1] = core.replicas[SYSTEM_SHARD].raft.last_index
    await stage.traffic.deploy_space(divergence.SPACE, divergence.BUNDLE)
    await until(lambda: bool(core.replicas[SYSTEM_SHARD].health.halted))
    stage.destroy(N2, N3)
    await _check_fences_none(stage, N2, N3)


async def system_blocked(stage: EpisodeContext) -> None:
    """Shard 0 has a majority, but one of these voters cannot lead, and the other cannot catch up."""
    await _leave_behind(stage)
    await stage.traffic.deploy_space(divergence.SPACE, divergence.BUNDLE)
    stage.expect_no_loss()
    stage.ignore_entries(N2, SYSTEM_SHARD, after=stage.world.nodes[N2].core.replicas[SYSTEM_SHARD].raft.last_index)
    stage.break_code(SYSTEM_SHARD, N1)
    stage.lose_log(FIRST, N2)
    stage.destroy(N3)
    await _check_fences_none(stage, N3)
    stage.restart(N1, N2)


async def blocked_on_both_survivors(stage: EpisodeContext) -> None:
    """Each survivor has halted in one shard and needs a snapshot of the other, so stopping either loses commands."""
    await stage.write()
    for shard, leader, lagging in ((FIRST, N1, N2), (SECOND, N2, N1)):
        stage.end_partitions()
        await stage.elect(shard, leader)
        stage.partition(lagging)
        await _truncate_beyond(stage, shard, lagging, stage.key_in(shard))
        await stage.halt(shard)
    stage.destroy(N3)
    await _check_names_second(Recovery(stage.world.machines.routes, frozenset({N2, N3})).plan())


async def stopped_with_another_shard(stage: EpisodeContext) -> None:
    """A recovery advises stopping a node to give up a corrupt replica. The node also has the only replica of another shard."""
    for shard in (FIRST, SECOND):
        held = {node.name for node in stage.world.machines.existing if shard in node.core.replicas}
        for leaving, joining in zip(sorted(held - {N1, N2, N3}), sorted({N1, N2, N3} - held), strict=True):
            await stage.move(shard, leaving, joining)
    await stage.complete_archive()
    stage.stall_uploads(N1, N2, N3)
    await stage.write(times=2)
    await stage.housekeep()
    stage.destroy(N2, N3)
    stage.corrupt(FIRST, N1)
    await _check_names_second(stage.dry_run(N2, N3, only=frozenset(), archive=True))


async def _check_names_second(planning: Awaitable[object]) -> None:
    (error,) = await asyncio.gather(planning, return_exceptions=True)
    if not re.search(rf"best copy of shards? [\d, ]*{SECOND}", str(error)):
        raise Violation("losses", f"the operator is not warned that stopping a node loses commands of shard {SECOND}: {error}")


async def _check_fences_none(stage: EpisodeContext, *lost: NodeId) -> None:
    core = stage.world.nodes[N1].core
    command = stage.world.loop.begin(stage.try_recovery(*lost))
    await until(lambda: command.done() or bool(core.context.barred))
    if core.context.barred:
        raise Violation("losses", "a recovery that shard 0 cannot record has fenced the lost nodes")


async def _leave_behind(stage: EpisodeContext) -> None:
    """Partition N2, and write until the other voters have truncated the entries that it needs. N1 is the leader."""
    await stage.elect(SYSTEM_SHARD, N1)
    await stage.elect(FIRST, N1)
    await stage.write()
    stage.partition(N2)
    await _truncate_beyond(stage, FIRST, N2, KEYS[0])


async def _truncate_beyond(stage: EpisodeContext, shard: ShardId, lagging: NodeId, key: str) -> None:
    behind = stage.world.nodes[lagging].core.replicas[shard]
    others = [stage.world.nodes[name].core.replicas[shard] for name in (N1, N2, N3) if name != lagging]
    while any(each.raft.snapshot.index <= behind.raft.last_index for each in others):
        await stage.write([key])
        for each in others:  # the seed decides how many entries a log would retain
            stage.world.nodes[each.node].ask(
                lambda core, now_ms: core.replicas[shard].compactor.cut_old_log(now_ms, core._turn)
            )
