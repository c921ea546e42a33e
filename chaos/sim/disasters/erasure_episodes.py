"""Episodes in which a survivor ships an old erasure again, of which the earlier timeline has no trace but its bases.

`episodes.py` registers them.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from chaos.checkers.violation import Violation
from chaos.plans.journal import SPACE
from chaos.sim.disasters.archive_episodes import FIRST, KEY, N1, N2, N3, run_retention_days_later
from chaos.sim.disasters.copy_episodes import N4, N5, N6
from chaos.sim.disasters.injector import until
from chaos.sim.disasters.split_episodes import elect_and_archive
from cluster.ids import DocumentId
from cluster.node.restore.restore import plan_restore
from cluster.shard.archive.names import BASES, ERASED
from cluster.shard.map.hashing import key_hash

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext


async def expired_erasure_shipped_again(stage: EpisodeContext) -> None:
    """The survivor was cut off after an erasure whose marker has expired. A restore targets a time before its recovery."""
    await _expire_erasure(stage)
    await _restore_before_recovery(stage)


async def expired_erasure_before_fork(stage: EpisodeContext) -> None:
    """Like `expired_erasure_shipped_again`, but the cluster is lost before the new timeline's log reaches its fork."""
    await _expire_erasure(stage)
    await _restore_before_fork(stage)


async def restarted_erasure_before_fork(stage: EpisodeContext) -> None:
    """Like `expired_erasure_before_fork`, but the survivor restarts first."""
    await _expire_erasure(stage)
    stage.restart(N1)
    await _restore_before_fork(stage)


async def later_erasure_before_fork(stage: EpisodeContext) -> None:
    """A history is erased after the target time, and a survivor ships the erasure again in a timeline that stays stranded."""
    await elect_and_archive(stage, system=N2)
    at_ms = stage.world.true_wall_ms
    await stage.housekeep()
    await _erase_and_partition(stage)
    await until(lambda: _has_markers(stage))
    _expect_named(stage, at_ms, "before the recovery")
    stage.stall_uploads(N1, prefix=BASES)
    stage.destroy(N2, N3)
    command = stage.world.loop.begin(stage.try_recovery(N2, N3))
    await until(lambda: sum(f"/{ERASED}" in path for path in stage.world.stores.bucket.objects) > 1, every_s=0.0002)
    command.cancel()
    stage.destroy_all()
    _expect_named(stage, at_ms, "after the recovery")


def _expect_named(stage: EpisodeContext, at_ms: float, when: str) -> None:
    plan = plan_restore(stage.world.stores.archive_of(stage.world.machines.cluster), at_ms)
    if plan.omits(document := DocumentId(SPACE, KEY)) and document not in plan.erased.histories:
        raise Violation("losses", f"{when}, a restore omits {KEY} without reporting that only its history was erased")


async def _restore_before_fork(stage: EpisodeContext) -> None:
    stage.stall_uploads(N1, prefix=BASES)
    stage.destroy(N2, N3)
    command = stage.world.loop.begin(stage.try_recovery(N2, N3))
    await until(lambda: _has_markers(stage), every_s=0.0002)
    command.cancel()
    stage.destroy_all()
    _expect_document(stage, math.inf)


async def erasure_in_gap_shipped_again(stage: EpisodeContext) -> None:
    """Like `expired_erasure_shipped_again`, but the erasure fell into a gap, which a base has since closed."""
    await elect_and_archive(stage, system=N3)
    stage.stall_uploads(N2)
    await stage.write([KEY])
    await stage.ship()  # so that the stalled upload does not contain the erasure
    await _erase_and_partition(stage)
    await stage.cut_log(FIRST)
    stage.resume_uploads(N2)
    await stage.complete_archive()
    await _restore_before_recovery(stage)


async def erasure_shipped_again_by_child(stage: EpisodeContext) -> None:
    """A child is recovered from a reserve of its parent, and ships the parent's erasure, which had fallen into a gap.

    The reserve had halted before it applied the erasure. A restore targets a time between the erasure and the split.
    """
    await elect_and_archive(stage, system=N3)
    stage.stall_uploads(N2)
    await stage.write([KEY])
    await stage.ship()  # so that the stalled upload does not contain the erasure
    stage.postpone_rebuilds(N1)
    number = await stage.halt(FIRST, [N1])
    await stage.erase_history(KEY)
    index = (await stage.leader(FIRST)).core.replicas[FIRST].applied
    await until(lambda: stage.world.nodes[N1].core.replicas[FIRST].raft.last_index >= index)
    stage.partition(N1)
    await stage.cut_log(FIRST)
    stage.resume_uploads(N2)
    await stage.complete_archive()
    await stage.write()
    await stage.ship()
    at_ms = stage.world.true_wall_ms
    await stage.housekeep()
    _expect_document(stage, at_ms)
    await stage.write()  # a split has no timestamp, so only a command dates it after the target time
    child = await stage.split(FIRST, key_hash(SPACE, KEY))
    lost = N4, N5, N6
    for leaving, joining in zip((N1, N2, N3), lost, strict=True):
        await stage.move(child, leaving, joining)
    await stage.move(FIRST, N1, N4)
    stage.destroy(*lost)
    await until(lambda: FIRST in stage.world.nodes[N1].core.replica_set.recovery.reserved)
    stage.remove_cause(number)
    await stage.recover()
    await stage.write()
    await stage.ship()
    _expect_document(stage, at_ms)


async def expired_erasure_after_restart(stage: EpisodeContext) -> None:
    """Like `expired_erasure_shipped_again`, but the survivor restarts, and forgets its commit index."""
    await _expire_erasure(stage)
    stage.restart(N1)
    await _restore_before_recovery(stage)


async def _expire_erasure(stage: EpisodeContext) -> None:
    await elect_and_archive(stage, system=N2)
    await _erase_and_partition(stage)
    await until(lambda: _has_markers(stage))
    while _has_markers(stage):
        await stage.write()
        await stage.housekeep()
        run_retention_days_later(stage)


def _has_markers(stage: EpisodeContext) -> bool:
    return any(f"/{ERASED}" in path for path in stage.world.stores.bucket.objects)


async def _erase_and_partition(stage: EpisodeContext) -> None:
    """Erase the history of a document, and partition N1 once it has applied the erasure and a later command."""
    await stage.erase_history(KEY)
    await stage.write([KEY])
    index = (await stage.leader(FIRST)).core.replicas[FIRST].applied
    await until(lambda: stage.world.nodes[N1].core.replicas[FIRST].applied >= index)
    stage.partition(N1)


async def _restore_before_recovery(stage: EpisodeContext) -> None:
    """Recover from N1 alone, and require that a restore to an earlier time still has the document."""
    await stage.write()
    await stage.ship()
    at_ms = stage.world.true_wall_ms
    await stage.housekeep()
    stage.destroy(N2, N3)
    await stage.recover()
    await stage.write()
    await stage.ship()
    _expect_document(stage, at_ms)


def _expect_document(stage: EpisodeContext, at_ms: float) -> None:
    archive = stage.world.stores.archive_of(stage.world.machines.cluster)
    for latest in (True, False):
        if plan_restore(archive, at_ms, latest=latest).omits(DocumentId(SPACE, KEY)):
            raise Violation("losses", f"a restore omits {KEY}, although it includes the erasure of its history")
