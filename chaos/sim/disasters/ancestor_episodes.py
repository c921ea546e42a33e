"""Episodes in which a plan compares a position in a child's log with one in its parent's. `episodes.py` registers them."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from chaos.checkers.violation import Violation
from chaos.plans.journal import SPACE
from chaos.sim.disasters.custody import RetiredCopies
from chaos.sim.disasters.injector import until
from chaos.sim.disasters.operator import Interrupted
from chaos.sim.disasters.overlap_episodes import LAST_KEY
from chaos.sim.disasters.split_episodes import MIDDLE, PARENT, base_of, delete_bases, elect_and_archive
from chaos.sim.disasters.survivor_episodes import damage_entry, restart_after
from chaos.sim.disasters.traffic import KEYS
from cluster.errors import ArchiveDamaged, NothingSurvives
from cluster.ids import SYSTEM_SHARD, LogIndex, NodeId, ShardId
from cluster.node.core.replicas.pending_splits import unapplied_splits
from cluster.node.restore.catalog.catalog import read_catalog
from cluster.shard.map.hashing import HASH_SPACE, key_hash
from cluster.shard.recovery.plan import RecoveryPlan
from cluster.tools.admin import recovery
from cluster.tools.admin.recovery import Recovery, RecoveryInterrupted
from cluster.tools.rpc.calls import NodeRoute, ask_one

if TYPE_CHECKING:
    from chaos.checkers.disasters.journals import LogPosition
    from chaos.sim.disasters.custody import RetiredCopies
from chaos.sim.disasters.episode_context import EpisodeContext

N1, N2, N3, N4, N5, N6 = (NodeId(f"n{number}") for number in range(1, 7))
ALL = frozenset[ShardId]()


async def rerun_after_base_of_parent(stage: EpisodeContext) -> None:
    """A recovery is interrupted between a parent's base and its entries, which a lost child needs. A rerun has no archive."""
    await elect_and_archive(stage, system=N2)
    await stage.write(times=3)
    await stage.ship()
    await stage.elect(PARENT, N3)
    stage.stall_uploads(*stage.world.names)
    child = await stage.split(PARENT, MIDDLE)
    await stage.move(child, N1, N4)
    await stage.move(child, N2, N5)
    await stage.give_up(child, N1, N2)
    stage.destroy(N3, N4, N5)
    confirmed = await _interrupt_before_entries(stage, N3, N4, N5)
    rerun = await stage.dry_run(N3, N4, N5, only=ALL)
    promised, kept = (next(each.kept for each in plan.shards if each.shard == child) for plan in (confirmed, rerun))
    if kept < promised and child not in rerun.lowered:
        raise Violation("losses", f"a rerun keeps shard {child} up to {kept} instead of {promised}, without --accept-less")
    await stage.try_recovery(N3, N4, N5)
    stage.resume_uploads(*stage.world.names)


async def _interrupt_before_entries(stage: EpisodeContext, *lost: NodeId) -> RecoveryPlan:
    """Run a recovery with `--archive` until it is about to send entries to a data shard. Return the confirmed plan."""

    async def ask(place: NodeRoute, method: str, **fields: Any) -> Any:
        if method == "AppendArchived" and fields["shard_id"] != SYSTEM_SHARD:
            raise Interrupted
        return await ask_one(place, method, **fields)

    world = stage.world
    await stage.dry_run(*lost, only=ALL, archive=True)  # waits until the survivors have noticed the loss
    archive = world.stores.archive_of(world.machines.cluster)
    work = Recovery(world.machines.routes, frozenset(lost), open_archive=lambda _: archive)
    plan = await work.plan()
    world.safety_copies.began(plan)
    with patch.object(recovery, "ask_one", ask), suppress(Interrupted):
        await work.carry_out(plan, "an episode", lambda _: None)
    return plan


async def corrupt_reserve_behind_busy_parent(stage: EpisodeContext) -> None:
    """Only a corrupt reserve has a child's commands. A parent that has halted before their split has a longer log."""
    node = stage.world.nodes[N1]
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(PARENT, N3)
    await stage.write()
    stage.postpone_rebuilds(N2)
    number = await stage.halt(PARENT, [N2])
    child = await stage.split(PARENT, MIDDLE)
    await stage.move(child, N2, N4)
    await stage.elect(child, N4)
    await stage.write(stage.keys_in(child), times=3)
    await stage.write([stage.key_in(PARENT)], times=40)
    await stage.move(PARENT, N1, N5)
    await stage.give_up(PARENT, N1)  # a halted replica does not cover that copy
    await stage.demote_followers(child)
    await stage.housekeep()  # both learners have received all entries
    stage.destroy(N4)
    stage.corrupt(child, N1)
    stage.ignore_invitations(N1, child)
    stage.ignore_invitations(N2, child)
    stage.ignore_invitations(N5, child)
    await stage.try_recovery(N4)
    await until(lambda: child in node.core.replica_set.recovery.reserved)
    await stage.housekeep()  # the reserve is durable
    stage.destroy(N3, N5)
    (reserve,) = node.core.replica_set.recovery._survivors.copies(child)
    plan = await stage.dry_run(N3, N4, N5, only=ALL)
    order = next(each for each in plan.shards if each.shard == child)
    if N1 not in order.forfeited:
        has = f"{N1} has shard {child} up to {reserve.extent.index}"
        raise Violation("losses", f"{has}, but the plan keeps {order.kept[1]} without --give-up: {order.caution!r}")
    stage.remove_cause(number)
    stage.restart(N1, N2)


async def grandchild_behind_recovered_parent(stage: EpisodeContext) -> None:
    """A child's stale replica has the newest copy of a lost grandchild.

    The parent has an older copy in a later timeline, because it was recovered while it was halted before the child's split.
    """
    nodes = stage.world.nodes
    *_, lower, upper = sorted([key_hash(SPACE, key) for key in KEYS])
    await stage.elect(PARENT, N3)
    await stage.write()
    stage.postpone_rebuilds(N1)
    number = await stage.halt(PARENT, [N1])
    child = await stage.split(PARENT, lower)
    for leaving, joining in ((N1, N4), (N2, N5), (N3, N6)):
        await stage.move(child, leaving, joining)
    await until(lambda: any(unapplied_splits(nodes[N1].core.replicas[PARENT])))
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3)
    await stage.write(stage.keys_in(child), times=3)
    await stage.elect(child, N6)
    await stage.demote_followers(child)
    stage.lose_log(PARENT, N1)  # a halted only voter would still count as a quorum
    await until(lambda: PARENT not in nodes[N1].core.replicas)
    await stage.move(SYSTEM_SHARD, N2, N1)  # so that it has a quorum without N4
    stage.partition(N4)
    grandchild = await stage.split(child, upper)  # learners get no replica of it
    await until(lambda: child in nodes[N5].core.replicas and nodes[N5].core.replicas[child].cache.interval[1] == upper)
    RetiredCopies(stage.world).give_up_on(nodes[N5], child)  # the copy from before it dropped the grandchild's range
    stage.destroy(N6)
    try:
        plan = await stage.dry_run(N2, N3, N6, only=ALL)
    except NothingSurvives as error:
        if N4 not in error.message:
            raise Violation("losses", f"a recovery is rejected without naming the copy on {N4}: {error.message}") from error
    else:
        order = next(each for each in plan.shards if each.start == upper)
        if N4 not in (order.source, *order.forfeited):
            has = f"{N4} has shard {grandchild} up to {nodes[N4].core.replicas[child].applied}"
            raise Violation("losses", f"{has}, but the plan keeps {order.kept[1]} without --give-up: {order.caution!r}")
    stage.remove_cause(number)


async def archive_ahead_of_unapplied_cession(stage: EpisodeContext) -> None:
    """Only the parent's archived log has the last commands of a lost child.

    The parent's replica has an older copy in a later timeline, because it was recovered, and halted before it ceded the range.
    """
    child, number, written = await _lose_child_before_cession(stage, commands=10)
    plan = await stage.dry_run(N2, N3, N5, only=ALL, archive=True)
    order = next(each for each in plan.shards if each.shard == child)
    if order.archived is None and "archive" not in order.caution:
        keeps = f"keeps {order.kept[1]} from the {order.origin}: {order.caution!r}"
        raise Violation("losses", f"the archive has shard {child} up to {written}, but the plan {keeps}")
    stage.remove_cause(number)
    stage.use_archive()
    stage.resume_uploads(*stage.world.names)


async def baseless_log_ahead_of_unapplied_cession(stage: EpisodeContext) -> None:
    """Like `archive_ahead_of_unapplied_cession`, but the archive has neither a base of the parent nor its first entry."""
    world = stage.world
    child, number, written = await _lose_child_before_cession(stage, commands=10)
    delete_bases(stage)
    segments = read_catalog(world.stores.archive_of(world.machines.cluster), whole=True).timelines[PARENT, 0].segments
    first, objects = {each.name for each in segments if each.first == 1}, world.stores.bucket.objects
    for path in [path for path in objects if path.partition("/")[2] in first]:
        del objects[path]
    world.archives.exchanged(emptied=True)  # a later disaster must not rely on a restore
    with suppress(ArchiveDamaged):  # the deletion may leave a gap among the log objects, which is reported
        plan = await stage.dry_run(N2, N3, N5, only=ALL, archive=True)
        order = next(each for each in plan.shards if each.shard == child)
        if order.archived is None and "archive has" not in order.caution:
            raise Violation("losses", f"the archive has shard {child} up to {written}, but the plan keeps {order.kept}")
    stage.remove_cause(number)
    stage.use_archive()
    stage.resume_uploads(*world.names)


async def archive_just_ahead_of_unapplied_cession(stage: EpisodeContext) -> None:
    """Like `archive_ahead_of_unapplied_cession`, but the only archived command has the index of the fork."""
    child, number, written = await _lose_child_before_cession(stage, commands=1)
    stage.remove_cause(number)
    stage.use_archive()
    await stage.try_recovery(N2, N3, N5)
    stage.resume_uploads(*stage.world.names)
    if len((await stage.leader(child)).core.replicas[child].raft.configuration.lineage.forks) > 1:
        raise Violation("losses", f"shard {child} continues from its parent's fork, although the archive has entry {written}")


async def rerun_before_unapplied_cession(stage: EpisodeContext) -> None:
    """Like `archive_ahead_of_unapplied_cession`, but the recovery is interrupted, and a rerun has no archive."""
    child, number, _ = await _lose_child_before_cession(stage, commands=10)
    confirmed = await _interrupt_after(stage, f"{N4} has fenced the lost nodes", N2, N3, N5)
    rerun = await stage.dry_run(N2, N3, N5, only=ALL)
    promised, kept = (next(each for each in plan.shards if each.shard == child) for plan in (confirmed, rerun))
    if kept.reach_at(MIDDLE) < promised.reach_at(MIDDLE) and not rerun.lowered:
        less = f"up to {kept.reach_at(MIDDLE)[2]} instead of {promised.kept[1]}"
        raise Violation("losses", f"a rerun keeps shard {child} {less}, without --accept-less")
    stage.remove_cause(number)
    stage.use_archive()
    stage.resume_uploads(*stage.world.names)


async def _interrupt_after(stage: EpisodeContext, text: str, *lost: NodeId) -> RecoveryPlan:
    """Run a recovery with `--archive` until it reports a step that contains `text`. Return the confirmed plan."""

    def interrupt(step: str) -> None:
        if text in step:
            raise Interrupted

    world = stage.world
    await stage.dry_run(*lost, only=ALL, archive=True)  # waits until the survivors have noticed the loss
    archive = world.stores.archive_of(world.machines.cluster)
    work = Recovery(world.machines.routes, frozenset(lost), open_archive=lambda _: archive)
    plan = await work.plan()
    world.safety_copies.began(plan)
    with suppress(Interrupted):
        await work.carry_out(plan, "an episode", interrupt)
    return plan


async def _lose_child_before_cession(stage: EpisodeContext, commands: int) -> tuple[ShardId, int, object]:
    """Return the lost child, the number of the command that halts its parent, and the place of the last archived command."""
    world = stage.world
    await elect_and_archive(stage, system=N4)
    await stage.demote_followers(SYSTEM_SHARD)
    stage.postpone_rebuilds(N1)
    number = await stage.halt(PARENT, [N1])
    stage.partition(N1)
    await stage.write([LAST_KEY], times=commands)
    written = world.journals.commands[LAST_KEY][-1].logged
    await stage.ship()
    stage.stall_uploads(*world.names)
    child = await stage.split(PARENT, MIDDLE)
    await stage.move(child, N1, N5)
    await stage.elect(child, N5)
    await stage.demote_followers(child)
    stage.destroy(N2, N3)
    await stage.interrupt_recovery(PARENT, N2, N3)  # without --archive, and the child has its quorum
    stage.destroy(N5)
    await until(lambda: PARENT in (replicas := world.nodes[N1].core.replicas) and bool(replicas[PARENT].health.halted))
    stage.lose_log(PARENT, N1)
    await until(lambda: PARENT not in world.nodes[N1].core.replicas)
    return child, number, written


async def parent_with_only_narrow_base(stage: EpisodeContext) -> None:
    """Only the parent's log from entry 1 has a lost child. Their split is in a gap, and the parent's only base follows it."""
    world = stage.world
    await elect_and_archive(stage, system=N2)
    stage.stall_uploads(*world.names)
    await stage.write([stage.key_in(PARENT)])
    await stage.ship()
    child = await stage.split(PARENT, MIDDLE)
    await stage.move(child, N1, N4)
    await stage.elect(child, N4)
    await stage.demote_followers(child)
    await stage.move(child, N2, N5)
    await stage.elect(PARENT, N2)
    await stage.cut_log(PARENT)
    delete_bases(stage)
    stage.resume_uploads(N2)
    await base_of(stage, PARENT)
    stage.destroy(N3, N4, N5)
    plan = await stage.dry_run(N3, N4, N5, only=ALL, archive=True)
    if child in plan.dead:
        raise Violation("losses", f"shard {child} is to start empty, although its parent's archived log has its documents")
    stage.resume_uploads(*world.names)


async def late_parent_beside_loaded_child(stage: EpisodeContext) -> None:
    """A recovery loads a child from its parent's archive, and is interrupted. An unknown node has a newer parent."""
    world, node = stage.world, stage.world.nodes[N4]
    await elect_and_archive(stage, system=N3)
    stage.partition(N1)
    await stage.write()
    await stage.ship()
    stage.stall_uploads(*world.names)
    await stage.write([stage.key_in(PARENT)])
    await stage.ship()  # so that the stalled upload contains none of the following entries
    await world.machines.add()
    await stage.move(PARENT, N1, N4)
    await stage.write([LAST_KEY], times=3)
    await stage.housekeep()  # N4 has synced all commands
    written = world.journals.commands[LAST_KEY][-1].logged
    node.kill(1.0)
    stage.partition(N4)
    await stage.elect(await stage.split(PARENT, MIDDLE), N3)
    await stage.cut_log(PARENT)
    delete_bases(stage)
    stage.resume_uploads(N2)
    await base_of(stage, PARENT)
    stage.destroy(N2, N3)
    child = (await stage.dry_run(N2, N3, only=ALL, archive=True)).shards[-1].shard
    await _interrupt_after(stage, f"of shard {child}", N2, N3)
    node.restart()
    await until(lambda: node.up)
    plan = await stage.dry_run(N2, N3, only=ALL, archive=True)
    order = next(each for each in plan.shards if each.start == MIDDLE)
    if N4 not in (order.source, *order.forfeited):
        raise Violation("losses", f"{N4} has {LAST_KEY} up to {written}, but a rerun keeps {order.kept[1]}: {order.caution!r}")
    await stage.try_recovery(N2, N3)
    stage.resume_uploads(*world.names)


async def abandoned_child_with_quorum(stage: EpisodeContext) -> None:
    """A second recovery reaches an unknown node that is the only voter of a child, whose range the first recovery took over."""
    await _abandon_child_on_unknown_node(stage, shared=PARENT)
    await _recover_with_unknown_node(stage)


async def abandoned_child_behind_new_split(stage: EpisodeContext) -> None:
    """Like `abandoned_child_with_quorum`, but the parent has logged the same split again, and the recovery is interrupted."""
    world = stage.world
    await _abandon_child_on_unknown_node(stage, shared=PARENT)
    replica = world.nodes[N1].core.replicas[PARENT]
    await stage.elect(PARENT, N1)
    await stage.housekeep()
    stage.ignore_entries(N5, PARENT, after=replica.raft.last_index)
    command = world.loop.begin(stage.begin_split(PARENT, MIDDLE))
    await until(lambda: any(unapplied_splits(replica)))
    command.cancel()
    await _recover_with_unknown_node(stage, interrupt_at=f"shard {PARENT} continues from {N1}")


async def abandoned_child_beside_live_parent(stage: EpisodeContext) -> None:
    """Like `abandoned_child_with_quorum`, but the parent keeps its quorum. Only shard 0 is recovered again."""
    await _abandon_child_on_unknown_node(stage, shared=SYSTEM_SHARD)
    await stage.elect(PARENT, N1)
    await stage.demote_followers(PARENT)
    await _recover_with_unknown_node(stage)


async def _abandon_child_on_unknown_node(stage: EpisodeContext, shared: ShardId) -> None:
    """Leave a child's only voter on a stopped node, and write to its range in the parent. Give `shared` a second voter."""
    world = stage.world
    await stage.elect(PARENT, N2)
    await stage.write()
    stage.partition(N1)
    await world.machines.add()
    child = await stage.split(PARENT, MIDDLE)
    await stage.move(child, N1, N4)
    await stage.elect(child, N4)
    await stage.demote_followers(child)
    await stage.housekeep()
    world.nodes[N4].kill(1.0)
    stage.destroy(N2, N3)
    stage.partition(N4)
    await stage.try_recovery(N2, N3)
    await stage.write([LAST_KEY], times=10)
    await world.machines.add()
    await stage.add_voter(PARENT, N5)
    await until(lambda: len(world.nodes[N1].core.replicas[shared].raft.committed_configuration.voters) > 1)


async def _recover_with_unknown_node(stage: EpisodeContext, interrupt_at: str = "") -> None:
    """Lose the second voter, and recover while the unknown node runs. Its child must not get the range back."""
    world, node = stage.world, stage.world.nodes[N4]
    written = world.journals.commands[LAST_KEY][-1].logged

    def interrupt(step: str) -> None:
        if step == interrupt_at:
            raise Interrupted

    world.machines.destroy([world.nodes[N5]])
    node.restart()
    await until(lambda: node.up)
    try:
        await stage.dry_run(N5, only=ALL)  # waits until the survivors have noticed the loss
        work = Recovery(world.machines.routes, frozenset({N5}))
        plan = await work.plan()
    except NothingSurvives:
        stage.destroy(N4)  # as the error advises
        return
    world.safety_copies.began(plan)
    with suppress(Interrupted):
        await work.carry_out(plan, "an episode", interrupt)
    stage.end_partitions()
    for _ in range(3):
        await stage.housekeep()
    error = await stage.try_recovery(N5)
    await stage.housekeep()
    await stage.write([LAST_KEY])
    if (logged := world.journals.commands[LAST_KEY][-1].logged) < written:
        raise Violation("losses", f"{LAST_KEY} had commands up to {written}, but continues at {logged} (recovery: {error})")


async def abandoned_timeline_with_quorum(stage: EpisodeContext) -> None:
    """A second recovery reaches an unknown node that is a shard's only voter. Only the archive has the shard's new timeline."""
    await _recover_beside_abandoned_timeline(stage, uses_archive=True)


async def abandoned_timeline_without_archive(stage: EpisodeContext) -> None:
    """Like `abandoned_timeline_with_quorum`, but without `--archive`, so only the shard map shows the new timeline."""
    await _recover_beside_abandoned_timeline(stage, uses_archive=False)


async def _recover_beside_abandoned_timeline(stage: EpisodeContext, *, uses_archive: bool) -> None:
    world, machines = stage.world, stage.world.machines
    written = await _lose_later_timeline(stage, splits=False)
    archive = world.stores.archive_of(machines.cluster)
    opener = (lambda _: archive) if uses_archive else None
    work = Recovery(machines.routes[::-1], frozenset({N1}), open_archive=opener)  # N4 has no live peer
    try:
        await stage.dry_run(N1, only=ALL, archive=uses_archive)  # waits until the survivors have noticed the loss
        plan = await work.plan()
    except NothingSurvives:
        stage.destroy(N4)  # as the error advises
        stage.use_archive()
        return
    world.safety_copies.began(plan)
    await work.carry_out(plan, "an episode", lambda _: None)
    await stage.write([LAST_KEY])
    if (logged := world.journals.commands[LAST_KEY][-1].logged) < written:
        warnings = [each.caution for each in plan.shards if each.caution] + list(plan.superseded)
        raise Violation(
            "losses", f"{LAST_KEY} had archived commands up to {written}, but continues at {logged} (reported: {warnings})"
        )


async def abandoned_child_responds_late(stage: EpisodeContext) -> None:
    """Only the archive shows that a parent has taken over a child's range. The child's only voter responds after the plan."""
    world, machines = stage.world, stage.world.machines
    written = await _lose_later_timeline(stage, splits=True)
    archive, places = world.stores.archive_of(machines.cluster), list(machines.routes[-1:])
    with patch.object(type(machines), "routes", places):
        await stage.dry_run(N1, only=ALL, archive=True)  # waits until the survivors have noticed the loss
    work = Recovery(places, frozenset({N1}), open_archive=lambda _: archive)
    plan = await work.plan()
    world.safety_copies.began(plan)
    places[:] = machines.routes[::-1]
    try:
        await work.carry_out(plan, "an episode", lambda _: None)
    except RecoveryInterrupted:
        stage.destroy(N4)
        stage.use_archive()
        await stage.try_recovery(N1)
    await stage.write([LAST_KEY])
    if (logged := world.journals.commands[LAST_KEY][-1].logged) < written:
        raise Violation("losses", f"{LAST_KEY} had archived commands up to {written}, but continues at {logged}")


async def _lose_later_timeline(stage: EpisodeContext, *, splits: bool) -> LogPosition:
    """Recover without N4, the only voter for `LAST_KEY`, and lose the source. Return the place of the last archived command."""
    world, machines = stage.world, stage.world.machines
    await elect_and_archive(stage, system=N2)
    stage.partition(N1)
    await machines.add()
    if splits:
        stage.stall_uploads(N2, N3, N4)
    shard = await stage.split(PARENT, MIDDLE) if splits else PARENT
    await stage.move(shard, N1, N4)
    await stage.elect(shard, N4)
    await stage.demote_followers(shard)
    await stage.housekeep()
    stage.destroy(N2, N3)
    stage.partition(N4)
    with patch.object(type(machines), "routes", machines.routes[:1]):  # the operator reaches only N1
        await stage.try_recovery(N2, N3)
    await stage.write([LAST_KEY], times=10)
    written = world.journals.commands[LAST_KEY][-1].logged
    await stage.housekeep()
    await stage.ship()
    await machines.add()
    await until(lambda: world.nodes[N5].up)
    stage.ignore_invitations(N5, PARENT)
    await stage.add_voter(SYSTEM_SHARD, N5)
    await stage.housekeep()
    stage.destroy(N1)
    return written


async def corrupt_cession_hides_archived_child(stage: EpisodeContext) -> None:
    """A recovered parent halts before it cedes a range, and that entry is corrupted. The child is lost, but archived."""
    world, node = stage.world, stage.world.nodes[N1]
    await elect_and_archive(stage, system=N4)
    await stage.demote_followers(SYSTEM_SHARD)
    stage.postpone_rebuilds(N1)
    number = await stage.halt(PARENT, [N1])
    stage.partition(N1)
    child = await stage.split(PARENT, MIDDLE)
    await stage.move(child, N1, N5)
    await stage.elect(child, N5)
    await stage.demote_followers(child)
    stage.destroy(N2, N3)
    await stage.interrupt_recovery(PARENT, N2, N3)  # without --archive, and the child has its quorum
    await stage.write([LAST_KEY], times=10)
    written = world.journals.commands[LAST_KEY][-1].logged
    stage.expect_no_loss([LAST_KEY])
    await stage.ship()
    await until(lambda: PARENT in node.core.replicas and bool(node.core.replicas[PARENT].health.halted))
    await stage.housekeep()  # N1 has synced the cession
    cession = LogIndex(node.core.replicas[PARENT].raft.configuration.lineage.fork + 1)
    stage.destroy(N5)
    await restart_after(stage, lambda: damage_entry(stage, cession))
    stage.remove_cause(number)
    await stage.housekeep()
    plan = await stage.dry_run(N2, N3, N5, only=ALL, archive=True)
    order = next(each for each in plan.shards if each.start <= key_hash(SPACE, LAST_KEY) < each.end)
    if order.archived is None and "archive has" not in order.caution:
        keeps = f"keeps {order.kept} from the {order.origin}: {order.caution!r}"
        raise Violation("losses", f"the archive has shard {child} up to {written}, but the plan {keeps}")
    stage.use_archive()


async def abandoned_child_beside_short_log(stage: EpisodeContext) -> None:
    """A parent takes over a child's range, runs a few commands and loses its log. Then the child's only voter returns."""
    world, node = stage.world, stage.world.nodes[N4]
    for number in range(1, 9):  # each later shard makes the planner doubt one more entry after the fork
        await stage.split(PARENT, HASH_SPACE - number)
    await stage.elect(PARENT, N2)
    await stage.write()
    stage.partition(N1)
    child = await stage.split(PARENT, MIDDLE)
    await world.machines.add()
    await until(lambda: node.up)
    stage.ignore_invitations(N4, PARENT)
    await stage.move(child, N1, N4)
    await stage.elect(child, N4)
    await stage.demote_followers(child)
    await stage.housekeep()
    node.kill(1.0)
    stage.destroy(N2, N3)
    stage.partition(N4)
    await stage.try_recovery(N2, N3)
    await stage.write([LAST_KEY], times=3)
    written = world.journals.commands[LAST_KEY][-1].logged
    await stage.housekeep()  # N1 has synced all commands
    stage.lose_log(PARENT, N1)
    await until(lambda: PARENT not in world.nodes[N1].core.replicas)
    node.restart()
    await until(lambda: node.up)
    work = Recovery(world.machines.routes, frozenset({N2, N3}))
    try:
        plan = await work.plan()
    except NothingSurvives:
        stage.destroy(N4)  # as the error advises
        return
    world.safety_copies.began(plan)
    await work.carry_out(plan, "an episode", lambda _: None)
    stage.end_partitions()
    await stage.housekeep()
    await stage.write([LAST_KEY])
    if (logged := world.journals.commands[LAST_KEY][-1].logged) < written:
        warnings = [each.caution for each in plan.shards if each.caution] + list(plan.superseded)
        raise Violation("losses", f"{LAST_KEY} had commands up to {written}, but continues at {logged} (reported: {warnings})")
