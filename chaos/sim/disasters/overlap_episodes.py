"""Episodes in which the archived histories of two shards cover the same hashes. `episodes.py` registers them."""

from __future__ import annotations

import math
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from chaos.checkers.disasters.archive_copy import ArchiveCopy
from chaos.checkers.violation import Violation
from chaos.plans.journal import SPACE
from chaos.sim.disasters.injector import until
from chaos.sim.disasters.operator import REASON
from chaos.sim.disasters.split_episodes import MIDDLE, PARENT, base_of, elect_and_archive
from chaos.sim.disasters.traffic import KEYS
from cluster.errors import ArchiveDamaged
from cluster.ids import SYSTEM_SHARD, DocumentId, NodeId, ShardId
from cluster.node.restore.catalog.catalog import Archive, read_catalog
from cluster.node.restore.catalog.source import Base
from cluster.node.restore.planning.erased import last_history_erasure
from cluster.node.restore.restore import plan_restore
from cluster.node.restore.survivors import ArchiveSource
from cluster.shard.archive.erasure_markers import parse_erased_name
from cluster.shard.archive.names import BASES, ERASED, LOGS
from cluster.shard.map.hashing import HASH_SPACE, key_hash
from cluster.shard.recovery.planner import plan_without_survivors
from cluster.tools.admin.recovery import Recovery

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext

N1, N2, N3, N4, N5, N6 = (NodeId(f"n{number}") for number in range(1, 7))
LAST_HASH, LAST_KEY = max((key_hash(SPACE, key), key) for key in KEYS)


async def stale_range_restored(stage: EpisodeContext) -> None:
    """A parent is recovered from a base with its child's range. The child splits, and all nodes are destroyed."""
    child = await _load_parent_beside_child(stage)
    await stage.split(child, LAST_HASH)
    await stage.ship()
    stage.destroy_all()


async def stale_range_recovered(stage: EpisodeContext) -> None:
    """Like `stale_range_restored`, but a replica of the child survives from before its split."""
    await _recover_from_before_split(stage, is_archived=True)


async def stale_range_of_unarchived_child(stage: EpisodeContext) -> None:
    """Like `stale_range_recovered`, but the archive has nothing of the child."""
    await _recover_from_before_split(stage, is_archived=False)


async def _recover_from_before_split(stage: EpisodeContext, *, is_archived: bool) -> None:
    child = await _load_parent_beside_child(stage, is_archived=is_archived)
    await stage.write([LAST_KEY])
    stage.expect_no_loss([LAST_KEY])
    await stage.housekeep()
    stage.partition(N4)
    await stage.split(child, LAST_HASH)
    await stage.ship()
    stage.destroy(N5)
    await stage.recover()
    stage.resume_uploads(*stage.world.names)


async def stale_range_beside_second_copy(stage: EpisodeContext) -> None:
    """An unarchived child is recovered and splits. The lost half survives only in a reserve beside the child's new replica."""
    world = stage.world
    child = await _load_parent_beside_child(stage, is_archived=False)
    keeper = await stage.leader(SYSTEM_SHARD)
    stage.stall_uploads(*world.names)
    await stage.add_voter(child, keeper.name)
    await stage.elect(child, N5)
    await stage.demote_followers(child)
    await stage.housekeep()
    stage.ignore_entries(keeper.name, child, after=keeper.core.replicas[child].raft.last_index)
    stage.ignore_invitations(keeper.name, child)
    await stage.write([LAST_KEY])
    await stage.housekeep()  # N4 has the longer log
    stage.destroy(N5)
    await stage.try_recovery(N5)
    upper = await stage.split(child, LAST_HASH)
    stage.restart(keeper.name)
    stage.ignore_invitations(keeper.name, upper)
    await stage.add_voter(child, keeper.name)
    await stage.housekeep()  # the new replica has received the history
    stage.destroy(N4)
    await stage.try_recovery(N4)
    stage.resume_uploads(*world.names)


async def child_archived_after_recovery(stage: EpisodeContext) -> None:
    """The parent's stale range is the only source of a child whose commands are first archived after its own recovery."""
    world = stage.world
    child = await _load_parent_beside_child(stage, is_archived=False)
    await stage.housekeep()
    stage.destroy(N5)
    await stage.recover()
    stage.stall_uploads(*world.names, prefix=BASES)
    archive = world.stores.archive_of(world.machines.cluster)
    await until(lambda: bool(read_catalog(archive).timelines.of(child)))
    for latest in (True, False):
        plan = plan_restore(archive, latest=latest)
        if child not in plan.catalog.mapped and not any(row.shard == child and row.commands for row in plan.left_out):
            raise Violation("losses", f"a restore silently omits the archived commands of shard {child}")
    stage.resume_uploads(*world.names)


async def stale_range_beside_gap(stage: EpisodeContext) -> None:
    """The parent's stale range covers a child whose base has commands that no log object has, and is followed by a gap."""
    world = stage.world
    child = await _load_parent_beside_child(stage, unlogged=[LAST_KEY])
    await stage.cut_log(child)
    stage.stall_uploads(N5, prefix=BASES)
    archive = world.stores.archive_of(world.machines.cluster)
    await until(lambda: child not in read_catalog(archive).sources()[0])
    for latest in (True, False):
        with suppress(ArchiveDamaged):
            if child not in plan_restore(archive, latest=latest).catalog.mapped:
                raise Violation("losses", f"a restore prefers a stale range to the base of shard {child}")
    if child not in plan_restore(archive, latest=True, before_gaps=True).catalog.mapped:
        raise Violation("losses", f"--before-gaps omits the base of shard {child}")
    stage.resume_uploads(*world.names)


async def stale_range_beside_late_log(stage: EpisodeContext) -> None:
    """A parent is recovered from the archive. A delayed log object then arrives, with a command of the child's range."""
    world = stage.world
    await stage.move(PARENT, N1, N4)
    await elect_and_archive(stage, system=N1)
    objects, earlier = world.stores.bucket.objects, set(stage.archived_logs(N2))
    await stage.write([LAST_KEY])
    await stage.ship()
    timeline, index = world.journals.commands[LAST_KEY][-1].logged
    stage.stall_uploads(N2, N3, N4)
    child = await stage.split(PARENT, MIDDLE)
    await stage.housekeep()
    stage.destroy(N2, N3, N4)
    late = {path: objects.pop(path) for path in stage.archived_logs(N2) if path not in earlier}
    stage.stall_uploads(N1, prefix=BASES)
    await stage.try_recovery(N2, N3, N4, only=[SYSTEM_SHARD, PARENT])
    archive = world.stores.archive_of(world.machines.cluster)
    await until(lambda: read_catalog(archive).sources()[0][PARENT].lineage.timeline > timeline)
    objects.update(late)
    plan = plan_restore(archive, latest=True, before_gaps=True)
    source = next(plan.sources[each.shard] for each in plan.others if each.start <= LAST_HASH < each.end)
    if source.lineage.timeline != timeline or source.last < index:
        raise Violation("losses", f"--latest prefers a stale range to the log with the last command of {LAST_KEY}")
    stage.expect_no_loss([LAST_KEY])
    await stage.try_recovery(N2, N3, N4)
    stage.resume_uploads(N1)
    await base_of(stage, child)  # until then, a restore may need --before-gaps


async def stale_range_beside_missing_base(stage: EpisodeContext) -> None:
    """The store loses the base of a child that survived its parent's recovery. No log object has the child's first command."""
    world = stage.world
    child = await _load_parent_beside_child(stage, unlogged=[LAST_KEY])
    unlogged_ms = world.journals.commands[LAST_KEY][-2].wall_ms
    cluster = world.machines.cluster.hex()
    archive = Archive(ArchiveCopy(world.stores.bucket, cluster, {each.name.end for each in _bases(stage, child)}), cluster)
    for latest in (True, False):
        plan = plan_restore(archive, latest=latest, before_gaps=True)
        reported_ms = [*plan.catalog.before_gaps.values(), *[row.since_ms for row in plan.left_out]]
        if min(reported_ms, default=math.inf) > unlogged_ms:
            raise Violation("losses", f"a restore omits older commands of shard {child} than it reports")
    stage.resume_uploads(*world.names)


async def stale_range_beside_corrupt_base(stage: EpisodeContext) -> None:
    """A child survives its parent's recovery, and is then lost. The archive has only a corrupt base of it."""
    world = stage.world
    child = await _load_parent_beside_child(stage, is_archived=False)
    stage.stall_uploads(N5, prefix=LOGS)
    await base_of(stage, child)
    stage.destroy(N4, N5)
    world.journals.preserved_ms.clear()  # the base may precede the last command
    objects, ends = world.stores.bucket.objects, tuple([each.name.end for each in _bases(stage, child)])
    intact = {path: body for path, body in objects.items() if path.endswith(ends)}
    objects.update({path: body[:-1] for path, body in intact.items()})
    with suppress(ArchiveDamaged):
        await stage.dry_run(*sorted(world.machines.destroyed), only=frozenset(), archive=True)
        raise Violation("losses", f"a recovery gives up the corrupt base of shard {child} without --skip-unreadable")
    objects.update(intact)
    stage.resume_uploads(*world.names)


async def corrupt_base_of_parent(stage: EpisodeContext) -> None:
    """An unarchived child is lost. Only a corrupt base of its parent, which keeps its quorum, has the range's last commands."""
    world = stage.world
    await elect_and_archive(stage, system=N2)
    await stage.demote_followers(SYSTEM_SHARD)
    base = await _unlogged_base(stage)
    stage.stall_uploads(*world.names)
    child = await stage.split(PARENT, MIDDLE)
    await stage.move(child, N1, N4)
    await stage.move(child, N2, N5)
    await stage.housekeep()
    stage.destroy(N3, N4, N5)
    objects, ends = world.stores.bucket.objects, tuple([each.name.end for each in _bases(stage, PARENT) if each >= base])
    intact = {path: body for path, body in objects.items() if path.endswith(ends)}
    objects.update({path: body[:-1] for path, body in intact.items()})
    with suppress(ArchiveDamaged):
        await stage.dry_run(N3, N4, N5, only=frozenset(), archive=True)
        raise Violation("losses", f"a recovery of shard {child} gives up its parent's corrupt base without --skip-unreadable")
    objects.update(intact)
    stage.resume_uploads(*world.names)


async def ceded_range_after_two_forks(stage: EpisodeContext) -> None:
    """A parent's second recovery cedes a range to an unarchived child. Only then are the range's earlier commands shipped."""
    world = stage.world
    await elect_and_archive(stage, system=N4)
    await stage.demote_followers(SYSTEM_SHARD)
    stage.stall_uploads(*world.names)
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3)
    await stage.write([LAST_KEY])
    written = world.journals.commands[LAST_KEY][-1].logged
    for name in (N5, N6):
        await stage.add_voter(PARENT, name)
    await stage.elect(PARENT, N5)
    stage.partition(N1)
    child = await stage.split(PARENT, MIDDLE)
    await stage.move(child, N1, N4)
    await stage.elect(child, N4)
    await stage.demote_followers(child)
    stage.destroy(N5, N6)
    stage.restart(N1)  # drops the stalled uploads
    await stage.try_recovery(N2, N3, N5, N6)
    stage.stall_uploads(N1, prefix=BASES)
    archive = world.stores.archive_of(world.machines.cluster)
    await until(lambda: child in read_catalog(archive).divisions)
    plan = plan_restore(archive, latest=True, before_gaps=True)
    if plan.sources[plan.others[-1].shard].place < written:
        raise Violation("losses", f"--latest omits an archived command of {LAST_KEY} from between two recoveries")
    starts = {PARENT: 0, child: MIDDLE}
    if plan_without_survivors(starts, ArchiveSource(archive, starts).histories)[-1].kept < written:
        raise Violation("losses", f"a recovery omits an archived command of {LAST_KEY} from between two recoveries")
    stage.resume_uploads(*world.names)


async def _load_parent_beside_child(
    stage: EpisodeContext, *, is_archived: bool = True, unlogged: Sequence[str] = ()
) -> ShardId:
    """Recover the parent from its archive before the split, while the child keeps its quorum. Then stall the child's leader.

    unlogged: the documents to write just before the split, when the parent no longer uploads its log.
    """
    system = (await stage.leader(SYSTEM_SHARD)).core.replicas[SYSTEM_SHARD].raft.configuration
    voters = [node for replica, node in system.places if replica in system.voters]  # five of the six nodes
    kept, lost = (N6, N1) if N6 in voters else (N1, N6)
    await elect_and_archive(stage, system=kept)
    stage.stall_uploads(N2)
    await stage.write(unlogged)
    child = await stage.split(PARENT, MIDDLE)
    silent = [N2] if is_archived else [N2, N5]
    stage.stall_uploads(*silent)
    await stage.move(child, N1, N4)
    await stage.move(child, N3, N5)
    await stage.elect(child, N5)
    if is_archived:
        await base_of(stage, child)
    await stage.demote_followers(child)
    await stage.demote_followers(SYSTEM_SHARD)
    await stage.move(PARENT, kept, lost)
    stage.destroy(N2, N3, lost)
    stage.stall_uploads(*[name for name in stage.world.names if name not in silent], prefix=BASES)
    await stage.try_recovery(N2, N3, lost)
    await stage.write()
    stage.expect_no_loss([LAST_KEY])
    await stage.ship()
    stage.stall_uploads(N4, N5)
    return child


async def erasure_before_orphan(stage: EpisodeContext) -> None:
    """A parent erases a document's history after a gap in its archive. A child then takes the document and gets a base."""
    world = stage.world
    await elect_and_archive(stage, system=N3)
    stage.stall_uploads(N2)
    await stage.cut_log(PARENT)
    await stage.erase_history(LAST_KEY)
    child = await stage.split(PARENT, MIDDLE)
    await stage.elect(child, N3)
    await base_of(stage, child)
    stage.stall_uploads(N2, prefix=BASES)
    archive = world.stores.archive_of(world.machines.cluster)
    await until(lambda: child in read_catalog(archive).divisions)
    for latest in (True, False):
        if plan_restore(archive, latest=latest, before_gaps=True).omits(DocumentId(SPACE, LAST_KEY)):
            raise Violation("losses", f"a restore omits {LAST_KEY}, although the base of shard {child} follows its erasure")
    stage.resume_uploads(N2)


async def commands_before_orphan(stage: EpisodeContext) -> None:
    """Only a child's base has the commands from before its unarchived split. A consistent restore omits that child."""
    world = stage.world
    await elect_and_archive(stage, system=N3)
    stage.stall_uploads(N2)
    await stage.write([LAST_KEY])
    written_ms = world.true_wall_ms
    await stage.housekeep()
    child = await stage.split(PARENT, MIDDLE)
    await stage.elect(child, N3)
    await base_of(stage, child)
    await stage.write([LAST_KEY])
    await stage.ship()
    plan = plan_restore(world.stores.archive_of(world.machines.cluster))
    if child not in plan.catalog.mapped and not any(row.since_ms <= written_ms for row in plan.left_out):
        raise Violation("losses", f"a restore omits older commands of shard {child} than it reports: {plan.left_out}")
    stage.resume_uploads(N2)


async def base_after_unarchived_split(stage: EpisodeContext) -> None:
    """A parent's base follows a split of which the archive has nothing else. Only `--latest` can use that base."""
    await elect_and_archive(stage, system=N3)
    stage.stall_uploads(N1, N2, N3)
    await stage.elect(await stage.split(PARENT, MIDDLE), N3)
    _check_reported(stage, await _unlogged_base(stage))
    stage.resume_uploads(N1, N2, N3)


async def time_after_abandoned_base(stage: EpisodeContext) -> None:
    """A restore targets a time before a recovery. Only a base has the commands that the recovery abandoned."""
    await elect_and_archive(stage, system=N3)
    stage.partition(N1)
    base = await _unlogged_base(stage)
    stage.destroy(N2, N3)
    await stage.recover()
    await stage.write()
    await stage.ship()
    _check_reported(stage, base, base.end.now_ms + 1)
    if left_out := plan_restore(stage.world.stores.archive_of(stage.world.machines.cluster)).left_out:
        raise Violation("archives", f"a restore of the latest state reports what a recovery abandoned: {left_out}")


async def time_before_unlogged_base(stage: EpisodeContext) -> None:
    """A restore targets a time between the end of the archived log and a base that has arrived ahead of that log."""
    await elect_and_archive(stage, system=N3)
    archive = stage.world.stores.archive_of(stage.world.machines.cluster)
    stage.stall_uploads(N2, prefix=LOGS)
    await stage.write()
    await _unlogged_base(stage)
    timeline = read_catalog(archive).timelines[PARENT, 0]
    at_ms = min([each.end.now_ms for each in timeline.bases if each.name.point > timeline.logged]) - 1
    for latest in (True, False):
        if PARENT not in plan_restore(archive, at_ms, latest=latest).catalog.before_gaps:
            raise Violation("losses", "a restore silently ends a shard before its target time")
    stage.resume_uploads(N2)
    await until(lambda: read_catalog(archive).timelines[PARENT, 0].later_than(at_ms) is not None)
    if plan_restore(archive, at_ms).catalog.before_gaps:
        raise Violation("archives", "a restore reports a gap that the log has filled")


async def _unlogged_base(stage: EpisodeContext) -> Base:
    """Stall the log of the parent's leader, and write until a base has some of the new commands."""
    archive = stage.world.stores.archive_of(stage.world.machines.cluster)
    stage.stall_uploads(N2, prefix=LOGS)
    last = (await stage.leader(PARENT)).core.replicas[PARENT].settled
    while (base := max(read_catalog(archive).timelines[PARENT, 0].bases)).name.point <= last:
        await stage.write()
        await stage.housekeep()
    return base


def _check_reported(stage: EpisodeContext, base: Base, at_ms: float = math.inf) -> None:
    """Raise a Violation if a restore omits a base of the parent without saying so."""
    for latest in (True, False):
        plan = plan_restore(stage.world.stores.archive_of(stage.world.machines.cluster), at_ms, latest=latest)
        source = plan.sources[PARENT]
        if source.last < base.end.through or not source.lineage.includes(base.name.timeline, base.end.through):
            if not any(row.shard == PARENT and row.more_in_base for row in plan.left_out):
                raise Violation("losses", f"a restore silently omits {base.name.folder}")
            if plan.newest_ms > max([each.time_ms for each in plan.sources.values()]):
                raise Violation("losses", "a restore claims to reach the time of a base that it omits")


async def abandoned_child_in_map(stage: EpisodeContext) -> None:
    """A recovery abandons a split. The parent's new timeline is archived, but that of the system shard is not."""
    await elect_and_archive(stage, system=N2)
    await stage.demote_followers(SYSTEM_SHARD)
    stage.partition(N1)
    stage.partition(N4)
    await base_of(stage, await stage.split(PARENT, MIDDLE))
    await stage.ship()
    stage.stall_uploads(N4)
    stage.stall_uploads(N1, prefix=BASES)
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3)
    await stage.write()
    stage.expect_no_loss()
    await stage.ship()
    stage.destroy_all()


async def abandoned_child_recovered(stage: EpisodeContext) -> None:
    """Like `abandoned_child_in_map`, but one node survives, and a second recovery loads the old shard map from the archive."""
    await elect_and_archive(stage, system=N2)
    await stage.demote_followers(SYSTEM_SHARD)
    for name in (N1, N4, N5):
        stage.partition(name)
    await base_of(stage, await stage.split(PARENT, MIDDLE))
    await stage.ship()
    stage.stall_uploads(N4, N5)
    for shard in (SYSTEM_SHARD, PARENT):
        stage.ignore_invitations(N4, shard)
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3)
    await stage.write()
    stage.expect_no_loss()
    await stage.ship()
    stage.destroy(N1, N5)
    stage.use_archive()
    await stage.try_recovery(N1, N5, only=[SYSTEM_SHARD])
    await stage.try_recovery(N1, N2, N3, N5)
    stage.restart(N4)
    stage.resume_uploads(N4)


async def abandoned_child_survives(stage: EpisodeContext) -> None:
    """A recovery abandons an unarchived child. A second one is planned on a returning node with a replica of that child."""
    await _plan_beside_abandoned_child(stage, has_quorum=False)


async def abandoned_child_has_quorum(stage: EpisodeContext) -> None:
    """Like `abandoned_child_survives`, but that replica is the child's only voter, so only the parent needs a recovery."""
    await _plan_beside_abandoned_child(stage, has_quorum=True)


async def abandoned_child_beside_heir(stage: EpisodeContext) -> None:
    """Like `abandoned_child_has_quorum`, but the recovered parent has split off that child's range again."""
    await _plan_beside_abandoned_child(stage, has_quorum=True, splits_again=True)


async def _plan_beside_abandoned_child(stage: EpisodeContext, *, has_quorum: bool, splits_again: bool = False) -> None:
    world = stage.world
    await elect_and_archive(stage, system=N2)
    await stage.demote_followers(SYSTEM_SHARD)
    stage.stall_uploads(N2, N3, N4, N5)
    stage.partition(N1)
    stage.partition(N5)
    child = await stage.split(PARENT, MIDDLE)
    await stage.move(child, N1, N4)
    if has_quorum:
        await stage.elect(child, N4)
        await stage.demote_followers(child)
    await stage.housekeep()
    world.nodes[N4].kill(1.0)
    stage.destroy(N2, N3)
    await _recover_without(stage, N2, N3, N4)
    heir = await stage.split(PARENT, MIDDLE) if splits_again else PARENT
    await stage.write()
    await stage.ship()
    stage.destroy(N1, N5)
    world.nodes[N4].restart()
    await stage.housekeep()
    plan = await stage.dry_run(N1, N2, N3, N5, only=frozenset(), archive=True)
    if not any(heir in each.abandoned for each in plan.shards):
        raise Violation("losses", f"a recovery omits the archived commands in the range of shard {child} without --give-up")
    stage.destroy_all()


async def _recover_without(stage: EpisodeContext, *lost: NodeId) -> None:
    """Recover the shards although a lost node still has its disk, which the simulated operator never does."""
    work = Recovery(stage.world.machines.routes, frozenset(lost), frozenset(), None)
    await stage.dry_run(*lost, only=frozenset())  # waits until those nodes count as down
    await work.carry_out(await work.plan(), REASON, lambda step: None)


async def lost_before_cession(stage: EpisodeContext) -> None:
    """A survivor cedes the ranges of two living shards. A restore is planned after each log object of the new timeline."""
    await elect_and_archive(stage, system=N4)
    await stage.demote_followers(SYSTEM_SHARD)
    await stage.ship()
    stage.stall_uploads(N4)
    stage.partition(N1)
    child = await stage.split(PARENT, MIDDLE)
    await stage.move(child, N1, N5)
    await stage.elect(child, N5)
    await stage.demote_followers(child)
    await stage.split(child, LAST_HASH)
    await stage.write([LAST_KEY])
    stage.expect_no_loss([LAST_KEY])
    await stage.ship()
    stage.stall_uploads(N1, prefix=BASES)
    stage.destroy(N2, N3)
    older = stage.archived_logs(N1)
    await stage.try_recovery(N2, N3)
    await stage.housekeep()
    stores = stage.world.stores
    newer = {path: stores.bucket.objects.pop(path) for path in stage.archived_logs(N1) if path not in older}
    for path, body in newer.items():
        stores.bucket.objects[path] = body
        if child not in [each.shard for each in plan_restore(stores.archive_of(stage.world.machines.cluster)).others]:
            raise Violation("losses", f"a restore drops shard {child} if the archive ends with {path}")
    stage.destroy_all()


async def time_in_abandoned_line(stage: EpisodeContext) -> None:
    """A restore targets a time before a recovery whose timeline is archived, but whose record is not."""
    world = stage.world
    await elect_and_archive(stage, system=N4)
    await stage.demote_followers(SYSTEM_SHARD)
    stage.partition(N1)
    await stage.write()
    await stage.housekeep()
    archive, at_ms = world.stores.archive_of(world.machines.cluster), world.true_wall_ms
    before = plan_restore(archive, at_ms).sources[PARENT]
    await stage.housekeep()
    stage.stall_uploads(N4)
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3)
    await stage.write()
    await stage.ship()
    after = plan_restore(archive, at_ms).sources[PARENT]
    if not after.lineage.includes(before.lineage.timeline, before.last):
        raise Violation("losses", "a restore to a time before a recovery omits the commands that the recovery abandoned")
    stage.resume_uploads(N4)


async def younger_child_at_same_hash(stage: EpisodeContext) -> None:
    """A recovery abandons a split, which is then repeated. The new child erases a history, and the parent needs a fallback."""
    world = stage.world
    archive = world.stores.archive_of(world.machines.cluster)
    await elect_and_archive(stage, system=N3)
    await stage.demote_followers(SYSTEM_SHARD)
    stage.stall_uploads(N1, N3)
    for name in (N1, N4, N5):
        stage.partition(name)
    await stage.split(PARENT, LAST_HASH)
    await until(lambda: bool(read_catalog(archive).divisions))
    stage.stall_uploads(*world.names)
    stage.destroy(N2, N3)
    await stage.recover()
    await stage.add_voter(PARENT, N5)
    child = await stage.split(PARENT, LAST_HASH)
    unarchived = await stage.split(PARENT, MIDDLE)
    for shard, name in ((SYSTEM_SHARD, N4), (PARENT, N1), (unarchived, N1), (child, N5)):
        await stage.elect(shard, name)
    stage.resume_uploads(N5)
    await base_of(stage, child)
    await stage.erase_history(LAST_KEY)
    await stage.ship()
    stage.stall_uploads(N1, prefix=LOGS)
    await until(lambda: any(each.end.end == MIDDLE for each in _bases(stage, PARENT)))
    early = [each for each in _bases(stage, PARENT) if each.name.timeline and each.end.end > MIDDLE]
    ends = tuple([each.name.end for each in (*early, *_bases(stage, unarchived)) if each.name.timeline])
    objects = world.stores.bucket.objects
    delayed = {path: objects.pop(path) for path in list(objects) if path.endswith(ends)}
    if plan_restore(archive, latest=True).omits(DocumentId(SPACE, LAST_KEY)):
        raise Violation("losses", f"a restore omits {LAST_KEY}, although the log of shard {child} includes its erasure")
    objects.update(delayed)
    stage.resume_uploads(*world.names)


async def orphan_at_abandoned_hash(stage: EpisodeContext) -> None:
    """A recovery abandons two nested splits, and the first is repeated. Only the new child archives the new timeline."""
    world = stage.world
    archive = world.stores.archive_of(world.machines.cluster)
    await elect_and_archive(stage, system=N3)
    await stage.demote_followers(SYSTEM_SHARD)
    for name in (N1, N4, N5):
        stage.partition(name)
    await base_of(stage, await stage.split(await stage.split(PARENT, MIDDLE), LAST_HASH))
    await stage.ship()
    stage.stall_uploads(*world.names)
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3)
    await stage.add_voter(PARENT, N5)
    await stage.write()
    child = await stage.split(PARENT, MIDDLE)
    await stage.elect(child, N5)
    stage.stall_uploads(N5, prefix=LOGS)
    await base_of(stage, child)
    ends = tuple([each.name.end for shard in (SYSTEM_SHARD, PARENT) for each in _bases(stage, shard) if each.name.timeline])
    objects = world.stores.bucket.objects
    delayed = {path: objects.pop(path) for path in list(objects) if path.endswith(ends)}
    plan = plan_restore(archive, latest=True)
    objects.update(delayed)
    if not all(plan.sources[each.shard].lineage.timeline for each in plan.others if each.end > MIDDLE):
        raise Violation("losses", f"a restore prefers an abandoned shard to the base of shard {child}")
    stage.resume_uploads(*world.names)


async def abandoned_child_after_erasure(stage: EpisodeContext) -> None:
    """A parent erases a history in its abandoned child's range, and splits again. The archived map still has that child."""
    world = stage.world
    archive = world.stores.archive_of(world.machines.cluster)
    await elect_and_archive(stage, system=N2)
    await stage.demote_followers(SYSTEM_SHARD)
    stage.partition(N1)
    stage.partition(N4)
    child = await stage.split(PARENT, MIDDLE)
    await base_of(stage, child)
    await stage.ship()
    stage.stall_uploads(N1, N4)
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3)
    await stage.add_voter(PARENT, N4)
    await stage.cut_log(PARENT)
    await stage.erase_history(LAST_KEY)
    younger = await stage.split(PARENT, MIDDLE)
    for shard, name in ((SYSTEM_SHARD, N4), (younger, N4), (PARENT, N1)):
        await stage.elect(shard, name)
    stage.resume_uploads(N1)
    await until(lambda: any(each.name.timeline and each.end.end == MIDDLE for each in _bases(stage, PARENT)))
    await stage.ship()
    for latest in (True, False):
        plan = plan_restore(archive, latest=latest, before_gaps=True)
        if not plan.sources[plan.others[-1].shard].lineage.timeline and not plan.omits(DocumentId(SPACE, LAST_KEY)):
            raise Violation("archives", f"a restore brings back the erased history of {LAST_KEY} from shard {child}")
    stage.resume_uploads(N4)


async def abandoned_child_as_last_resort(stage: EpisodeContext) -> None:
    """A recovery abandons a child. The parent splits off part of that range in a gap, and the rest after its next base.

    The archived map has none of the children when all nodes are destroyed.
    """
    await elect_and_archive(stage, system=N3)
    await stage.demote_followers(SYSTEM_SHARD)
    stage.expect_no_loss()
    stage.stall_uploads(*[name for name in stage.world.names if name != N2])
    stage.partition(N1)
    stage.partition(N4)
    abandoned = await stage.split(PARENT, MIDDLE)
    await stage.elect(abandoned, N2)
    await base_of(stage, abandoned)
    await stage.ship()
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3)
    await stage.add_voter(PARENT, N4)
    await stage.elect(PARENT, N1)
    unarchived = await stage.split(PARENT, LAST_HASH)
    await stage.cut_log(PARENT)
    await stage.let_operator_work(lambda: stage.world.archives.has_gap)
    stage.restart(N1)  # drops the stalled uploads, which still have the whole range
    for shard, name in ((SYSTEM_SHARD, N4), (unarchived, N4), (PARENT, N1)):
        await stage.elect(shard, name)
    stage.resume_uploads(N1)
    while not any(each.name.timeline for each in _bases(stage, PARENT)):
        await stage.ship()
        await stage.elect(PARENT, N1)  # it may lose the leadership again, and no other node uploads
    stage.stall_uploads(N1, prefix=BASES)
    await stage.split(PARENT, MIDDLE)
    await stage.ship()
    stage.destroy_all()


async def stale_range_after_erasure(stage: EpisodeContext) -> None:
    """A living child erases a history before it has a base. Only its recovered parent's stale range can restore that child."""
    world = stage.world
    await _load_parent_beside_child(stage, is_archived=False)
    stage.stall_uploads(*world.names, prefix=BASES)
    await stage.erase_history(LAST_KEY)
    await stage.ship()
    for latest in (True, False):
        plan = plan_restore(world.stores.archive_of(world.machines.cluster), latest=latest)
        # If another leader of the parent has archived the split, the child is restored from its own log.
        is_replayed = last_history_erasure(plan.sources[plan.others[-1].shard].entries) is not None
        if not (is_replayed or plan.omits(DocumentId(SPACE, LAST_KEY))):
            raise Violation("archives", f"a restore brings back the erased history of {LAST_KEY} from a stale range")
    stage.resume_uploads(*world.names)


async def state_before_erasure(stage: EpisodeContext) -> None:
    """A parent erases a history after a gap, and keeps its quorum. Its lost child is recovered from before the gap."""
    world = stage.world
    await elect_and_archive(stage, system=N2)
    await stage.demote_followers(SYSTEM_SHARD)
    stage.stall_uploads(*world.names)
    await stage.cut_log(PARENT)
    await stage.erase_history(LAST_KEY)
    child = await stage.split(PARENT, MIDDLE)
    await stage.move(child, N1, N4)
    await stage.move(child, N2, N5)
    await stage.elect(PARENT, N2)
    stage.stall_uploads(N2, prefix=BASES)
    await stage.housekeep()
    stage.destroy(N3, N4, N5)
    plan = await stage.dry_run(N3, N4, N5, only=frozenset(), archive=True)
    archive = world.stores.archive_of(world.machines.cluster)
    kept = next(each.kept for each in plan.shards if each.shard == child)
    lost = [note for note in map(parse_erased_name, archive.names(ERASED)) if note and (note.timeline, note.entry) > kept]
    if lost and not ArchiveSource(archive, {PARENT: 0, child: MIDDLE}).lost_erasures(plan):
        raise Violation("archives", f"a recovery brings back the erased history of {LAST_KEY} without a warning")
    stage.resume_uploads(*world.names)


async def erasure_in_sibling(stage: EpisodeContext) -> None:
    """A recovered child ships its parent's erasure again. The document is in a sibling that is restored from before it."""
    world = stage.world
    at, key = sorted((key_hash(SPACE, each), each) for each in KEYS)[-2]
    await elect_and_archive(stage, system=N2)
    await stage.demote_followers(SYSTEM_SHARD)
    await stage.elect(PARENT, N3)
    await stage.ship()
    stage.stall_uploads(*world.names, prefix=BASES)
    older = stage.archived_logs(N3)
    await stage.erase_history(key)
    await stage.ship()
    stage.stall_uploads(N3)
    child = await stage.split(PARENT, LAST_HASH)
    await stage.move(child, N1, N4)
    await stage.move(child, N2, N5)
    stage.destroy(N3, N4, N5)
    await stage.try_recovery(N3, N4, N5)
    sibling = await stage.split(PARENT, at)
    stage.resume_uploads(*world.names)
    await base_of(stage, child)
    while not any(each.end.end == at for each in _bases(stage, PARENT)):
        await stage.write([stage.key_in(PARENT)], times=8)
        await stage.housekeep()
    archive, objects = world.stores.archive_of(world.machines.cluster), world.stores.bucket.objects
    entry = min(note.entry for note in map(parse_erased_name, archive.names(ERASED)) if note)
    later = [each for each in _bases(stage, PARENT) if each.end.through >= entry and each.end.end > at]
    ends = tuple([each.name.end for each in (*later, *_bases(stage, sibling))])
    logs = set(stage.archived_logs(N3)).difference(older)
    missing = {path: objects.pop(path) for path in list(objects) if path in logs or path.endswith(ends)}
    plan = plan_restore(archive, latest=True, before_gaps=True)
    owner = next(each.shard for each in plan.others if each.start <= at < each.end)
    if plan.sources[owner].last < entry and not plan.omits(DocumentId(SPACE, key)):
        raise Violation("archives", f"a restore brings back the erased history of {key}, because shard {child} has the erasure")
    objects.update(missing)


async def child_unknown_to_survivor(stage: EpisodeContext) -> None:
    """A child outlives its parent's recovery. The next survivor does not know it, and loads the parent's stale range."""
    world = stage.world
    await elect_and_archive(stage, system=N4)
    await stage.demote_followers(SYSTEM_SHARD)
    await stage.move(PARENT, N1, N5)
    await stage.ship()
    stage.partition(N6)
    stage.ignore_metadata(N6)
    stage.stall_uploads(N2, N4)
    shared = (await stage.leader(PARENT)).core.replicas[PARENT].applied
    child = await stage.split(PARENT, MIDDLE)
    await stage.move(child, N5, N1)
    await stage.elect(child, N1)
    await stage.demote_followers(child)
    await base_of(stage, child)
    stage.destroy(N2, N3, N5)
    stage.partition(N6)
    stage.stall_uploads(N1, prefix=BASES)
    await stage.try_recovery(N2, N3, N5)
    await stage.write()
    await stage.erase_history(LAST_KEY)
    await stage.ship()
    stage.destroy(N1, N4)
    stage.restart(N6)
    plan = await stage.dry_run(N1, N4, only=frozenset(), archive=True)
    if child not in [each.shard for each in plan.shards]:
        if not any(f"entries of shard {child}" in each.caution for each in plan.shards):
            raise Violation("losses", f"a recovery silently omits the archived commands of shard {child}")
        if not any(each.needs_give_up for each in plan.shards):
            raise Violation("losses", f"a recovery omits the archived commands of shard {child} without --give-up")
        if not ArchiveSource(world.stores.archive_of(world.machines.cluster), {PARENT: 0}).lost_erasures(plan):
            raise Violation("archives", f"a recovery brings back the erased history of {LAST_KEY} without a warning")
        world.journals.agreed((MIDDLE, HASH_SPACE), (0, shared))  # the simulated operator reads no warnings
    await stage.try_recovery(N1, N4)


async def unrecorded_shard_id(stage: EpisodeContext) -> None:
    """A recovery loads a child whose ID is lost, and a split follows. The next recovery knows only that child."""
    world = stage.world
    await elect_and_archive(stage, system=N3)
    await stage.demote_followers(SYSTEM_SHARD)
    stage.partition(N5)
    stage.ignore_metadata(N5)
    for shard in (SYSTEM_SHARD, PARENT):
        stage.ignore_invitations(N5, shard)
    await stage.traffic.retry_upgrades()  # so that N4 has the longer log
    await stage.ship()
    stage.partition(N4)
    stage.stall_uploads(*world.names)
    await stage.elect(await stage.split(PARENT, MIDDLE), N3)
    await _unlogged_base(stage)
    stage.destroy(N1, N2, N3)
    await stage.try_recovery(N1, N2, N3)
    await stage.split(PARENT, MIDDLE // 2)
    stage.destroy(N4)
    stage.restart(N5)
    await stage.try_recovery(N4)
    await stage.split(PARENT, MIDDLE // 4)
    stage.resume_uploads(*world.names)


async def archive_after_interruption(stage: EpisodeContext) -> None:
    """A recovery is interrupted before it is recorded. The archive has a child that the recovered shard map lacks."""
    await elect_and_archive(stage, system=N3)
    stage.partition(N1)
    stage.stall_uploads(N3)
    child = await stage.split(PARENT, MIDDLE)
    await stage.elect(child, N2)
    await base_of(stage, child)
    await stage.write()
    stage.expect_no_loss()
    await stage.ship()
    stage.destroy(N2, N3)
    stage.restart(N1)  # a node surveys the archive only when it starts
    await stage.interrupt_recovery(SYSTEM_SHARD, N2, N3)
    await stage.housekeep()
    await stage.try_recovery(N2, N3)


def _bases(stage: EpisodeContext, shard: ShardId) -> list[Base]:
    catalog = read_catalog(stage.world.stores.archive_of(stage.world.machines.cluster))
    return [base for timeline in catalog.timelines.of(shard).values() for base in timeline.bases]
