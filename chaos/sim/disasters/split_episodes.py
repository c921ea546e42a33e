"""Episodes in which the archive is missing one side of a split. `episodes.py` registers them.

The checkers accept every loss that a restore announces, so some of these scripts also check the restore plan themselves.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from chaos.checkers.violation import Violation
from chaos.sim.disasters.injector import until
from cluster.errors import ArchiveDamaged, InvalidRequest
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.node.restore.restore import Plan, plan_restore
from cluster.shard.archive.names import BASES, LOGS, parse_base_name
from cluster.shard.map.hashing import HASH_SPACE

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext

N1, N2, N3, N4, N5 = (NodeId(f"n{number}") for number in range(1, 6))
PARENT = ShardId(1)
MIDDLE = HASH_SPACE // 2


async def erasure_after_unarchived_split(stage: EpisodeContext) -> None:
    """All nodes are destroyed when the archive has a child's erasure of a document's history, but not the split."""
    child = await _split_unarchived(stage, system=N3)
    await base_of(stage, child)
    await stage.erase_history(stage.key_in(child))
    await stage.ship()
    stage.destroy_all()


async def unannounced_shard(stage: EpisodeContext) -> None:
    """All nodes are destroyed when the archive has a child's commands, but neither the split nor the shard map update."""
    child = await _split_unarchived(stage, system=N2)
    await stage.write([stage.key_in(child)])
    await stage.ship()
    plan = _restore_plan(stage)
    if child not in [each.shard for each in plan.others] + [each.shard for each in plan.left_out]:
        raise Violation("losses", f"a restore silently omits the archived commands of shard {child}")
    stage.destroy_all()


async def parent_recovered_narrower(stage: EpisodeContext) -> None:
    """A recovery loads a child, and its parent from before the split.

    All nodes are destroyed before the parent has a new base.
    """
    await stage.move(PARENT, N1, N4)
    child = await _split_unarchived(stage, system=N3)
    await base_of(stage, child)
    await stage.ship()
    stage.destroy(N2, N3, N4)
    stage.stall_uploads(N1, *stage.world.names[4:], prefix=BASES)
    await stage.recover()
    await stage.write()
    await stage.ship()
    if child not in [each.shard for each in _restore_plan(stage).others]:
        raise Violation("losses", f"a restore undoes shard {child}, with which a recovery has continued")
    stage.destroy_all()


async def erasure_in_abandoned_child(stage: EpisodeContext) -> None:
    """A recovery abandons a child that has erased a document's history and has no base.

    The parent's old timeline then expires.
    """
    await elect_and_archive(stage, system=N2)
    stage.partition(N1)
    stage.stall_uploads(N2, N3, prefix=BASES)
    child = await stage.split(PARENT, MIDDLE)
    await stage.elect(child, N3)
    await stage.erase_history(stage.key_in(child))
    await stage.ship()
    stage.destroy(N2, N3)
    await stage.recover()
    stage.world.archives.exchanged(emptied=False)  # `moot status` must report the archive as complete again
    await stage.complete_archive()
    for path in stage.archived_logs(N2):
        del stage.world.stores.bucket.objects[path]
    stage.destroy_all()


async def erasure_shipped_by_child(stage: EpisodeContext) -> None:
    """A child that was recovered from its parent's archive uploads the parent's erasure entry again."""
    await elect_and_archive(stage, system=N2)
    await stage.erase_history(stage.key_in(PARENT))
    await stage.write()
    await stage.ship()
    at_ms = stage.world.true_wall_ms
    await stage.ship()
    await stage.write()  # a split has no timestamp, so only a later command orders it after `at_ms`
    await stage.ship()
    await _lose_child(stage)
    await stage.recover()
    await stage.write()
    await stage.ship()
    if len(_restore_plan(stage, at_ms).erased):
        raise Violation("losses", "a restore to a moment after an erasure of a history omits the document")


async def parent_without_base(stage: EpisodeContext) -> None:
    """The only copy of a lost child is in its parent's archived log, which ends before the split. The parent has no base."""
    await elect_and_archive(stage, system=N2)
    stage.expect_no_loss()
    await stage.ship()
    stage.stall_uploads(*stage.world.names)
    await _lose_child(stage)
    delete_bases(stage)
    await stage.recover()
    stage.resume_uploads(*stage.world.names)


async def split_in_continued_log(stage: EpisodeContext) -> None:
    """The archive extends a survivor's log past a split, but does not have the child's entries at the same indexes."""
    await elect_and_archive(stage, system=N2)
    outdated = [path for name in (N1, N2, N3) for path in stage.archived_logs(name)]
    await stage.write()
    await stage.ship()
    stage.partition(N1)
    stage.stall_uploads(N2, prefix=BASES)
    stage.stall_uploads(N3, prefix=LOGS)
    child = await stage.split(PARENT, MIDDLE)
    await stage.elect(child, N3)
    await stage.write([stage.key_in(child)])
    await stage.write([stage.key_in(PARENT)], times=8)
    await stage.ship()
    stage.destroy(N2, N3)
    delete_bases(stage)
    for path in outdated:
        del stage.world.stores.bucket.objects[path]
    await stage.recover()


async def elect_and_archive(stage: EpisodeContext, system: NodeId) -> None:
    """Make N2 the leader of the parent and `system` the leader of the system shard. Then write to and archive all documents."""
    await stage.elect(PARENT, N2)
    await stage.elect(SYSTEM_SHARD, system)
    await stage.write()
    await stage.complete_archive()
    await stage.ship()


async def _split_unarchived(stage: EpisodeContext, system: NodeId) -> ShardId:
    """Split the parent while its leader's uploads hang. N3 leads the child and uploads the child's entries."""
    await elect_and_archive(stage, system)
    stage.stall_uploads(N2)
    child = await stage.split(PARENT, MIDDLE)
    await stage.elect(child, N3)
    return child


async def _lose_child(stage: EpisodeContext) -> None:
    """Split the parent, and destroy all replicas of the child before it has archived anything. The parent keeps its quorum."""
    await stage.elect(PARENT, N3)
    stage.stall_uploads(N3)
    child = await stage.split(PARENT, MIDDLE)
    await stage.move(child, N1, N4)
    await stage.move(child, N2, N5)
    stage.destroy(N3, N4, N5)


async def base_of(stage: EpisodeContext, shard: ShardId) -> None:
    """Wait until the archive has a complete base of a shard."""
    objects = stage.world.stores.bucket.objects

    def is_end(name: str) -> bool:
        base = parse_base_name(name)
        return base is not None and (base.shard, base.end) == (shard, name)

    await until(lambda: any(is_end(path.partition("/")[2]) for path in objects))


async def route_to_lost_child(stage: EpisodeContext) -> None:
    """A survivor has missed a split, but has learned of the child from a rejected request. Its recovery undoes the split."""
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(PARENT, N2)
    await stage.write()
    stage.partition(N1)
    await stage.split(PARENT, MIDDLE)
    hint = stage.world.nodes[N2].core.replicas[PARENT].cache.last_split
    stage.world.nodes[N1].ask(lambda core, now_ms: core.routing.learn_split(hint))
    stage.destroy(N2, N3)
    await stage.recover()
    await stage.write()


def delete_bases(stage: EpisodeContext) -> None:
    """Delete all bases except those of the system shard."""
    objects = stage.world.stores.bucket.objects
    for path in list(objects):
        if (base := parse_base_name(path.partition("/")[2])) is not None and base.shard != SYSTEM_SHARD:
            del objects[path]


def _restore_plan(stage: EpisodeContext, at_ms: float = math.inf) -> Plan:
    world = stage.world
    try:
        return plan_restore(world.stores.archive_of(world.machines.cluster), at_ms)
    except (ArchiveDamaged, InvalidRequest) as error:
        raise Violation("archives", f"the archive was complete, but cannot be restored: {error.message}") from error
