"""Episodes in which nodes are lost while a timeline is only partly archived. `episodes.py` registers them."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING
from unittest.mock import patch

from chaos.checkers.disasters.archives import NOTICE_MS
from chaos.checkers.violation import Violation
from chaos.plans.journal import SPACE
from chaos.sim.disasters.injector import until
from chaos.sim.disasters.plan_episodes import propose_burst
from chaos.sim.disasters.traffic import KEYS
from cluster.errors import ArchiveDamaged
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.node.restore.catalog.catalog import read_catalog
from cluster.node.restore.restore import plan_restore
from cluster.shard.archive.names import BASES, LOGS
from cluster.shard.map.hashing import HASH_SPACE, key_hash
from cluster.shard.recovery import sources

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext

N1, N2, N3, N4 = (NodeId(f"n{number}") for number in range(1, 5))
FIRST = ShardId(1)
FAST_MS = 3_600_000


async def lost_before_fork(stage: EpisodeContext) -> None:
    """All nodes are destroyed when only the first entries of a recovery's new timeline are archived."""
    await _archive_all(stage)
    await _recover_until_shipped(stage, FIRST, N2, N3)
    stage.destroy_all()


async def system_lost_before_fork(stage: EpisodeContext) -> None:
    """Like `lost_before_fork`, but for the system shard, whose last entries are a deployment."""
    await stage.complete_archive()
    stage.stall_uploads(N1, N2, N3, prefix=BASES)
    await stage.traffic.deploy()
    await _archive_all(stage)
    await _recover_until_shipped(stage, SYSTEM_SHARD, N2, N3)
    stage.destroy_all()


async def base_before_fork(stage: EpisodeContext) -> None:
    """All nodes are destroyed when the archive has a base of the new timeline, but only the first entries of its log."""
    await _archive_all(stage)
    source = await _recover_until_shipped(stage, FIRST, N2, N3)
    stage.stall_uploads(source, prefix=LOGS)
    archive = stage.world.stores.archive_of(stage.world.machines.cluster)
    await until(
        lambda: any(number and timeline.bases for number, timeline in read_catalog(archive).timelines.of(FIRST).items())
    )
    stage.destroy_all()


async def reserve_before_fork(stage: EpisodeContext) -> None:
    """Two learners outlive their only voter. The recovery's source is destroyed early in the upload of the new timeline."""
    await stage.elect(FIRST, N3)
    await stage.complete_archive()
    stage.stall_uploads(N1, N2, N3, prefix=BASES)
    await stage.demote_followers(FIRST)
    await _archive_all(stage)
    source = await _recover_until_shipped(stage, FIRST, N3)
    stage.destroy(source)
    stage.resume_uploads(*stage.world.names)


async def child_lost_before_fork(stage: EpisodeContext) -> None:
    """A child with no base is recovered from its parent's archive. All nodes are destroyed while it uploads that log again."""
    await stage.complete_archive()
    stage.stall_uploads(*stage.world.names, prefix=BASES)
    await stage.write()
    child = await stage.split(FIRST, HASH_SPACE // 2)
    await stage.move(child, N1, N4)
    await _archive_all(stage)
    await _recover_until_shipped(stage, child, N2, N3, N4)
    stage.destroy_all()


async def base_beyond_log(stage: EpisodeContext) -> None:
    """A recovery abandons a split, of which the archive has only the bases of the parent and the child.

    The parent is then split again. All nodes are destroyed when the archive has a base from after that split, but no log of the
    new timeline.
    """
    await _abandon_split(stage, has_parent_base=True)


async def abandoned_child_needed(stage: EpisodeContext) -> None:
    """Like `base_beyond_log`, but only the base of the abandoned child has the commands from before the first split."""
    await _abandon_split(stage, has_parent_base=False)


async def split_after_gap(stage: EpisodeContext) -> None:
    """A child's base is archived. Then the split entry is archived after a gap in the parent's log, and all nodes are
    destroyed.
    """
    world = stage.world
    await stage.elect(SYSTEM_SHARD, N3)
    await stage.elect(FIRST, N1)
    await stage.complete_archive()
    stage.stall_uploads(N1)
    await stage.cut_log(FIRST)
    await stage.write()
    child = await stage.split(FIRST, HASH_SPACE // 2)
    await stage.elect(child, N2)
    await _until_base(stage, child, HASH_SPACE)
    stage.stall_uploads(N1, prefix=BASES)
    archive = world.stores.archive_of(world.machines.cluster)
    ends_ms = world.now_ms + NOTICE_MS  # there is no gap if leadership moved to a node that still had the entries
    await stage.let_operator_work(
        lambda: (world.archives.has_gap or world.now_ms > ends_ms) and child in read_catalog(archive).divisions
    )
    stage.destroy_all()


async def _abandon_split(stage: EpisodeContext, *, has_parent_base: bool) -> None:
    world = stage.world
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N2)
    await stage.complete_archive()
    stage.stall_uploads(N1, N2, N3, prefix=LOGS)
    await stage.write([KEYS[0], max(KEYS, key=partial(key_hash, SPACE))])
    await stage.housekeep()  # N1 has these entries
    stage.partition(N1)
    child = await stage.split(FIRST, HASH_SPACE // 2)
    await _until_base(stage, child, HASH_SPACE)
    if has_parent_base:
        await stage.write(stage.keys_in(FIRST)[:1], times=8)
        await _until_base(stage, FIRST, HASH_SPACE // 2)
    stage.stall_uploads(*world.names)
    stage.destroy(N2, N3)
    await stage.recover()
    await stage.split(FIRST, HASH_SPACE // 4)
    stage.stall_uploads(*world.names, prefix=LOGS)
    await _until_base(stage, FIRST, HASH_SPACE // 4)
    stage.destroy_all()


async def _until_base(stage: EpisodeContext, shard: ShardId, end: int) -> None:
    """Wait until the archive has a base of `shard` whose hash range ends at `end`."""
    archive = stage.world.stores.archive_of(stage.world.machines.cluster)
    await until(
        lambda: any(
            base.end.end == end for timeline in read_catalog(archive).timelines.of(shard).values() for base in timeline.bases
        )
    )


async def _archive_all(stage: EpisodeContext) -> None:
    await stage.complete_archive()
    await stage.write(times=2)
    stage.expect_no_loss()
    await stage.ship()


async def _recover_until_shipped(stage: EpisodeContext, shard: ShardId, *lost: NodeId) -> NodeId:
    """Destroy the `lost` nodes, and run a recovery until the archive has one log object of the shard's new timeline.

    All further uploads hang. Return the node that uploaded the object.
    """
    world = stage.world
    stage.stall_uploads(*world.names, prefix=BASES)
    stage.destroy(*lost)
    command = world.loop.begin(stage.try_recovery(*lost))
    await until(lambda: any(each == shard for each, _ in world.growth.forked), every_s=0.0002)
    command.cancel()
    stage.stall_uploads(*world.names)
    return (await stage.leader(shard)).name


async def reshipped_entries_damaged(stage: EpisodeContext) -> None:
    """A recovery keeps uncommitted entries, where the parent timeline has others. The objects with its own are damaged."""
    world, objects = stage.world, stage.world.stores.bucket.objects
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N1)
    await stage.complete_archive()
    stage.partition(N1)
    world.nodes[N1].ask(propose_burst)
    await stage.write(KEYS[:1], times=12)
    await stage.ship()
    stage.stall_uploads(N1, prefix=BASES)
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3)
    await stage.write()
    await stage.ship()
    archive = world.stores.archive_of(world.machines.cluster)
    _, timeline = max(read_catalog(archive).timelines.of(FIRST).items())
    index = timeline.lineage.fork - 1
    names = tuple([each.name for each in timeline.segments if each.first <= index <= each.last])
    intact = {path: body for path, body in objects.items() if path.endswith(names)}
    objects |= {path: body[:-5] for path, body in intact.items()}
    source = read_catalog(archive).sources()[0].get(FIRST)
    objects |= intact
    if source is not None and any(each.timeline == 0 and each.first <= index <= each.last for each in source.entries):
        raise Violation("states", "a restore replaces a survivor's uncommitted entries with those of the parent timeline")
    stage.resume_uploads(N1)


async def time_before_overwrite(stage: EpisodeContext) -> None:
    """A recovery replaces acknowledged entries with a longer run of uncommitted ones. A restore targets a time before it."""
    world = stage.world
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N1)
    await stage.complete_archive()
    stage.partition(N1)
    world.nodes[N1].ask(propose_burst)
    await stage.write(KEYS[:1])
    await stage.housekeep()
    archive, at_ms = world.stores.archive_of(world.machines.cluster), world.true_wall_ms
    before = plan_restore(archive, at_ms).sources[FIRST]
    await stage.housekeep()
    stage.destroy(N2, N3)
    await stage.recover()
    await stage.write()
    await stage.ship()
    plan = plan_restore(archive, at_ms)
    if plan.sources[FIRST].lineage != before.lineage:
        raise Violation("losses", f"a restore omits commands that a later recovery replaced, and reports {plan.left_out}")


async def time_in_damaged_log(stage: EpisodeContext) -> None:
    """A restore targets a time before a recovery. The only log objects with the commands that it abandoned are damaged."""
    world, objects = stage.world, stage.world.stores.bucket.objects
    for shard in (SYSTEM_SHARD, FIRST):
        await stage.elect(shard, N2)
    await stage.complete_archive()
    await stage.ship()
    stage.partition(N1)
    shipped = []
    for _ in range(2):  # the readable log ends at the fork or after it
        shipped.append(len(stage.archived_logs(N2)))
        await stage.write()
        await stage.housekeep()
    archive, at_ms = world.stores.archive_of(world.machines.cluster), world.true_wall_ms
    await stage.housekeep()
    stage.destroy(N2, N3)
    await stage.recover()
    for _ in range(2):
        await stage.write()
        await stage.ship()

    def is_rejected(damaged: list[str]) -> bool:
        with patch.dict(objects, {path: objects[path][:-5] for path in damaged}):
            try:
                plan_restore(archive, at_ms)
            except ArchiveDamaged:
                return True
        return False

    if not all(is_rejected(stage.archived_logs(N2)[intact:]) for intact in shipped):
        raise Violation("losses", "a restore omits the commands in damaged log objects without --skip-unreadable")
    if is_rejected(stage.archived_logs(N1)[-1:]):
        raise Violation("repairs", "a damaged log object from after a recovery prevents a restore to a time before it")


async def time_in_reshipped_log(stage: EpisodeContext) -> None:
    """A restore targets a time before a recovery. Only the new timeline has archived the commands around that time."""
    world = stage.world
    await stage.elect(FIRST, N2)
    await stage.write()
    await stage.complete_archive()
    stage.stall_uploads(N2, N3)
    await stage.write()
    await stage.housekeep()
    last, at_ms = (await stage.leader(FIRST)).core.replicas[FIRST].settled, world.true_wall_ms
    await stage.housekeep()
    await stage.write()
    await stage.housekeep()
    stage.destroy(N2, N3)
    await stage.recover()
    await stage.write()
    await stage.ship()
    for latest in (True, False):
        plan = plan_restore(world.stores.archive_of(world.machines.cluster), at_ms, latest=latest)
        if (end := plan.sources[FIRST].last) < last:
            raise Violation("losses", f"a restore ends at entry {end} instead of {last}, and reports {plan.left_out}")


async def time_before_two_recoveries(stage: EpisodeContext) -> None:
    """A restore targets a time before two recoveries. Only the first archived the last commands; the second used a reserve."""
    world, shards = stage.world, (SYSTEM_SHARD, FIRST)
    await _leave_one_voter(stage, shards)
    await stage.ship()
    stage.stall_uploads(N3)
    await _write_without(stage, N2)
    ends, at_ms = {shard: world.nodes[N1].core.replicas[shard].settled for shard in shards}, world.true_wall_ms
    await stage.housekeep()
    stage.destroy(N3)
    command = world.loop.begin(stage.try_recovery(N3))
    await until(lambda: {shard for shard, _ in world.growth.forked}.issuperset(shards))
    await stage.housekeep()
    command.cancel()
    stage.destroy(N1)
    stage.restart(N2)
    await stage.recover()
    await stage.write()
    await stage.housekeep()
    plan = plan_restore(world.stores.archive_of(world.machines.cluster), at_ms)
    sources = plan.sources
    if short := [
        shard for shard, end in ends.items() if sources[shard].last < end or not sources[shard].lineage.includes(0, end)
    ]:
        raise Violation("losses", f"a restore omits commands of the shards {short}, and reports {plan.left_out}")


async def _leave_one_voter(stage: EpisodeContext, shards: tuple[ShardId, ...]) -> None:
    """Complete the archive, and make N3 the only voter of these shards. N2 will not rejoin them after a recovery."""
    await stage.complete_archive()
    for shard in shards:
        await stage.elect(shard, N3)
        await stage.demote_followers(shard)
        stage.ignore_invitations(N2, shard)


async def _write_without(stage: EpisodeContext, name: NodeId) -> None:
    """Partition a node, and then add entries to both the data shard and the system shard."""
    stage.partition(name)
    await stage.write()
    await stage.traffic.deploy()
    await stage.housekeep()


async def lines_out_of_order(stage: EpisodeContext) -> None:
    """A recovery runs with a fast clock, and its source is destroyed. The next has a correct clock and an older replica."""
    world = stage.world
    await _abandon_fast_timeline(stage)
    stage.restart(N2)
    await stage.try_recovery(N1, N3)
    await stage.write()
    await stage.housekeep()
    plan = plan_restore(world.stores.archive_of(world.machines.cluster))
    for shard in (SYSTEM_SHARD, FIRST):
        if plan.sources[shard].lineage.timeline != world.nodes[N2].core.replicas[shard].raft.configuration.lineage.timeline:
            raise Violation("losses", f"a restore returns shard {shard} to an abandoned timeline")


async def _abandon_fast_timeline(stage: EpisodeContext) -> None:
    """Recover on n1 with a fast clock, and destroy n1 when only the archive has a copy of the new timeline."""
    world, shards = stage.world, (SYSTEM_SHARD, FIRST)
    await _leave_one_voter(stage, shards)
    await _write_without(stage, N2)
    stage.destroy(N3)
    with patch.object(type(world.machines.routes[0].access), "wall_ms", lambda _: world.true_wall_ms + FAST_MS):
        command = world.loop.begin(stage.try_recovery(N3))
        await until(lambda: {shard for shard, _ in world.growth.forked}.issuperset(shards))
        archive = world.stores.archive_of(world.machines.cluster)
        await until(lambda: all(max(read_catalog(archive).timelines.of(shard).items())[1].bases for shard in shards))
        await stage.ship()
        command.cancel()
    stage.destroy(N1)


async def line_numbered_by_counter(stage: EpisodeContext) -> None:
    """Like `lines_out_of_order`, but the second recovery stores no timeline number, as in the data of release 0.3."""
    world, shards = stage.world, (SYSTEM_SHARD, FIRST)
    await _abandon_fast_timeline(stage)
    with patch.object(sources, "next_timeline", lambda known, wall_ms: 0):
        await stage.try_recovery(N1, N3)
    await stage.write()
    await stage.housekeep()
    timelines = {shard: world.nodes[N2].core.replicas[shard].raft.configuration.lineage.timeline for shard in shards}
    plan = plan_restore(world.stores.archive_of(world.machines.cluster))
    for shard, timeline in timelines.items():
        if plan.sources[shard].lineage.timeline != timeline and not any(
            row.shard == shard and row.commands for row in plan.left_out
        ):
            raise Violation("losses", f"a restore silently omits all commands of shard {shard} since its last recovery")
    await stage.let_operator_work(lambda: len(world.machines.existing) > 1)
    joined = world.machines.existing[-1].name
    await stage.add_voter(FIRST, joined)
    await stage.ship()
    stage.destroy(joined)
    for order in (await stage.dry_run(N1, N3, joined, only=frozenset(), archive=True)).shards:
        if order.kept[0] != timelines[order.shard] and not order.needs_give_up:
            raise Violation("losses", f"a recovery silently returns shard {order.shard} to an abandoned timeline")
    world.stores.replace()
    world.archives.exchanged(emptied=False)
    stage.restart(N2)
    await stage.recover()
    await stage.complete_archive()


async def time_in_damaged_reshipped_log(stage: EpisodeContext) -> None:
    """Like `time_before_two_recoveries`, but the objects from the last command to the first fork are damaged or deleted."""
    world, objects = stage.world, stage.world.stores.bucket.objects
    await stage.complete_archive()
    for shard, leader in ((SYSTEM_SHARD, N2), (FIRST, N3)):
        await stage.elect(shard, leader)
        await stage.demote_followers(shard)
    stage.ignore_invitations(N2, FIRST)
    await stage.ship()
    stage.stall_uploads(N3)
    stage.partition(N2)
    await stage.write(KEYS[:1], times=4)
    await stage.housekeep()
    last, at_ms = world.nodes[N1].core.replicas[FIRST].settled, world.true_wall_ms
    await stage.housekeep()
    stage.stall_uploads(N1, prefix=BASES)
    for lost in (N3, N1):
        stage.destroy(lost)
        await stage.try_recovery(lost)
        for _ in range(2):
            await stage.write(KEYS[:1])
            await stage.ship()
    archive = world.stores.archive_of(world.machines.cluster)
    if plan_restore(archive, at_ms).sources[FIRST].last < last:
        raise Violation("losses", "a restore from an intact archive omits commands that only the first recovery shipped")
    _, timeline = sorted(read_catalog(archive).timelines.of(FIRST).items())[1]
    names = tuple([each.name for each in timeline.segments if each.first <= timeline.lineage.fork and last <= each.last])
    damaged = {path: body[:-5] for path, body in objects.items() if path.endswith(names)}
    others = {path: body for path, body in objects.items() if path not in damaged}
    for stored in (others | damaged, others):
        with patch.dict(objects, stored, clear=True), suppress(ArchiveDamaged):
            if (end := plan_restore(archive, at_ms).sources[FIRST].last) < last:
                raise Violation("losses", f"a restore ends at entry {end} instead of {last} without --skip-unreadable")


async def first_logs_of_boot_deleted(stage: EpisodeContext) -> None:
    """The store loses a node's first log objects after a restart. Its later objects have only entries of another shard."""
    world, objects = stage.world, stage.world.stores.bucket.objects
    await stage.elect(SYSTEM_SHARD, N1)
    await stage.elect(FIRST, N1)
    await _archive_all(stage)
    stage.stall_uploads(N2, N3)
    older = stage.archived_logs(N1)
    stage.restart(N1)
    await stage.housekeep()
    await stage.elect(SYSTEM_SHARD, N1)
    await stage.elect(FIRST, N1)
    await stage.write()
    await stage.ship()
    first = [path for path in stage.archived_logs(N1) if path not in older]
    await stage.elect(FIRST, N2)
    await stage.traffic.deploy()
    await stage.ship()
    deleted = {path: objects.pop(path) for path in first}
    catalog = read_catalog(world.stores.archive_of(world.machines.cluster))
    objects |= deleted
    if deleted and len(stage.archived_logs(N1)) > len(older) + len(first) and not catalog.problems:
        raise Violation("losses", "a restore does not notice that log objects are missing")
    stage.resume_uploads(N2, N3)
