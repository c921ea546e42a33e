"""Episodes in which a recovery depends on what an earlier run has planned or recorded. `episodes.py` registers them."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING
from unittest.mock import patch

from chaos.checkers.violation import Violation
from chaos.sim.disasters.injector import until
from chaos.sim.disasters.split_episodes import MIDDLE, PARENT, base_of, elect_and_archive
from cluster.errors import InvalidSplit
from cluster.ids import SYSTEM_SHARD, LogIndex, NodeId, ShardId
from cluster.shard.recovery.plan import RecoveryPlan
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family
from cluster.tools.admin.recovery import Recovery

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext

N1, N2, N3 = (NodeId(f"n{number}") for number in range(1, 4))


async def child_behind_halt(stage: EpisodeContext) -> None:
    """The survivor has halted before a split in its log. Only the archive has the child's commands."""
    await elect_and_archive(stage, system=N2)
    stage.postpone_rebuilds(N1)
    number = await stage.halt(PARENT, [N1])
    child = await stage.split(PARENT, MIDDLE)
    await base_of(stage, child)
    await stage.write()
    stage.expect_no_loss()
    await stage.ship()
    stage.destroy(N2, N3)
    for _ in range(2):
        if await stage.try_recovery(N2, N3) is None and child not in stage.world.nodes[N1].core.replicas:
            raise Violation("repairs", f"a recovery reports success without having loaded shard {child}")
    stage.remove_cause(number)
    stage.restart(N1)


async def rerun_without_archive(stage: EpisodeContext) -> None:
    """A recovery is interrupted before it loads a child that only the archive knows. It is repeated without `--archive`."""
    await elect_and_archive(stage, system=N3)
    stage.partition(N1)
    stage.stall_uploads(N1, N2, N3)
    await stage.elect(PARENT, N3)
    child = await stage.split(PARENT, MIDDLE)
    await stage.elect(child, N2)
    stage.resume_uploads(N1, N2)
    await base_of(stage, child)
    await stage.write(stage.keys_in(child))
    await stage.ship()
    stage.destroy(N2, N3)
    await stage.interrupt_recovery(SYSTEM_SHARD, N2, N3)
    stage.restart(N1)
    await stage.leader(SYSTEM_SHARD)
    if not (await stage.dry_run(N2, N3, only=frozenset())).lowered:
        raise Violation("losses", f"a rerun loses the commands of shard {child} without --accept-less")
    if (await stage.dry_run(N2, N3, only=frozenset(), archive=True)).lowered:
        raise Violation("repairs", "a rerun needs --accept-less for the same plan")
    await stage.try_recovery(N2, N3)


async def shard_id_without_lost_node(stage: EpisodeContext) -> None:
    """Shard 0 is recovered without `--lost`, and a split follows. The survivors of the next recovery know of neither."""
    world, node = stage.world, stage.world.nodes[N3]
    await _leave_one_voter(stage)
    for name in (N1, N2):
        stage.partition(name)
        stage.ignore_metadata(name)
        stage.ignore_invitations(name, SYSTEM_SHARD)
    await stage.traffic.retry_upgrades()  # so that N3 has the longest log
    node.kill(1.0)
    vote = keys.shard_meta(SYSTEM_SHARD, keys.SHARD_HARD_STATE)
    node.disk.flip_bit(Family.META, world.streams.named("disasters/damage"), [vote])
    stage.end_partitions()
    node.restart()
    await stage.housekeep()
    if error := await stage.try_recovery(only=[SYSTEM_SHARD]):
        raise Violation("repairs", f"the only voter of shard 0 cannot be recovered: {error.message}")
    await stage.demote_followers(PARENT)  # the placement controller has promoted them
    for name in (N1, N2):
        stage.partition(name)
    await stage.split(PARENT, MIDDLE)
    stage.destroy(N3)
    stage.restart(N1, N2)
    await stage.housekeep()
    await stage.try_recovery(N3)
    await stage.split(PARENT, MIDDLE // 2)


async def shard_id_at_repeated_fork(stage: EpisodeContext) -> None:
    """Two recoveries of shard 0 fork at the same entry. The second survivor has the record of the first, but missed a split."""
    await _recover_and_split(stage)
    stage.destroy(N2)
    await stage.try_recovery(N2, N3)
    await stage.split(PARENT, MIDDLE // 2)
    stage.restart(N1)


async def archive_at_repeated_fork(stage: EpisodeContext) -> None:
    """As `shard_id_at_repeated_fork`, but the second recovery is interrupted, and repeated with `--archive`."""
    await stage.complete_archive()
    child = await _recover_and_split(stage)
    await base_of(stage, child)
    await stage.housekeep()  # a survey samples only the newest objects
    await stage.write(stage.keys_in(child))
    await stage.ship()
    stage.destroy(N2)
    stage.restart(N1)  # a node surveys the archive only when it starts
    await stage.interrupt_recovery(SYSTEM_SHARD, N2, N3)
    await stage.housekeep()
    stage.use_archive()
    if error := await stage.try_recovery(N2, N3):
        raise Violation("repairs", f"a recovery cannot resume with the cluster's own archive: {error.message}")


async def _recover_and_split(stage: EpisodeContext) -> ShardId:
    """Recover both shards on N2, and split off a child. N1 receives only the record of the recovery."""
    await _leave_one_voter(stage)
    for shard in (SYSTEM_SHARD, PARENT):
        stage.ignore_invitations(N1, shard)
    stage.destroy(N3)
    await stage.try_recovery(N3)
    await until(lambda: bool(stage.world.nodes[N1].core.metadata.current.recoveries))
    stage.partition(N1)
    return await stage.split(PARENT, MIDDLE)


async def split_before_record(stage: EpisodeContext) -> None:
    """The only voter of shard 0 loses the entries of a split. Another split is requested before its recovery is recorded."""
    world, node = stage.world, stage.world.nodes[N1]
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3)
    await stage.write()
    entry = keys.log_entry(SYSTEM_SHARD, LogIndex(node.core.replicas[SYSTEM_SHARD].raft.last_index + 1))
    child = await stage.split(PARENT, MIDDLE)
    await stage.write()
    stage.expect_no_loss()
    node.kill(1.0)
    if node.disk.get(Family.LOG, entry) is not None:
        node.disk.flip_bit(Family.LOG, world.streams.named("disasters/damage"), [entry])
    node.restart()
    await stage.housekeep()
    with patch.object(Recovery, "_run_rounds", lambda work, plan, reason: _recover_unrecorded(work, plan)):
        await stage.try_recovery(only=[SYSTEM_SHARD])
    with suppress(InvalidSplit):
        if await stage.traffic.split(world.machines.routes[0], PARENT, MIDDLE // 2) == child:
            raise Violation("losses", f"a split reuses the ID of shard {child}")
    await stage.try_recovery(only=[SYSTEM_SHARD])


async def _recover_unrecorded(work: Recovery, plan: RecoveryPlan) -> None:
    await work._safety.run(work._survivors, work._surveys, plan)
    await work._bar(plan.lost, plan)
    await work._recover(plan.next_shards)


async def _leave_one_voter(stage: EpisodeContext) -> None:
    """Make N3 the only voter of both shards."""
    for shard in (SYSTEM_SHARD, PARENT):
        await stage.elect(shard, N3)
        await stage.demote_followers(shard)
    await stage.housekeep()  # both learners have received all entries
