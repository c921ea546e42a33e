"""Episodes in which a replica that a recovery removes has the last copy of some data. `episodes.py` registers them.

In most of them, N1 misses a split, a recovery leaves the child with a single replica, and that replica is destroyed.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING
from unittest.mock import patch

from chaos.checkers.violation import Violation
from chaos.plans.journal import SPACE
from chaos.sim.disasters.injector import until
from chaos.sim.disasters.split_episodes import base_of
from chaos.sim.disasters.traffic import KEYS
from cluster.ids import SYSTEM_SHARD, DocumentId, NodeId, ShardId
from cluster.node.core import node_metadata
from cluster.shard.health import HealthEvent
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.persistence.split_data import GENERATION
from cluster.shard.recovery.plan import Origin, RecoveryPlan, ShardRecovery
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family
from cluster.tools.admin.recovery import Recovery, RecoveryInterrupted

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext
    from cluster.node.core.node_core import NodeCore

N1, N2, N3, N4, N5, N6, N7 = (NodeId(f"n{number}") for number in range(1, 8))
FIRST = ShardId(1)


async def reserve_of_live_parent(stage: EpisodeContext) -> None:
    """The child is lost after the parent has regained its quorum. N1 has a reserve of the parent from before the split."""
    child = await _miss_split(stage)
    await stage.move(child, N2, N6)
    await stage.give_up(child, N2)
    await stage.housekeep()
    await _lose_child(stage, (N3, N4, N5), N6)


async def reserve_ahead_of_archive(stage: EpisodeContext) -> None:
    """Like `reserve_of_live_parent`, but the archive also has the child's range, in an older state than the reserve."""
    await stage.write()
    await stage.complete_archive()
    await stage.ship()
    stage.stall_uploads(*stage.world.names)
    await reserve_of_live_parent(stage)
    stage.resume_uploads(*stage.world.names)


async def reserve_set_aside(stage: EpisodeContext) -> None:
    """The child is lost after N1 has moved its reserve aside and rebuilt its replica of the parent."""
    await _lose_child_of_two_voters(stage, rebuilds=True)


async def reserve_not_invited(stage: EpisodeContext) -> None:
    """Like `reserve_set_aside`, but N1 has not been invited to rejoin the parent, so its reserve has not been moved."""
    await _lose_child_of_two_voters(stage, rebuilds=False)
    stage.restart(N1)


async def ceded_range_lost(stage: EpisodeContext) -> None:
    """The parent is recovered from N1, which gives up the child's range. No client writes afterwards, so the parent is idle."""
    child = await _miss_split(stage)
    await stage.move(child, N1, N4)
    stage.destroy(N2, N3)
    stage.restart(N1)
    await stage.try_recovery(N2, N3)
    stage.destroy(N4)
    await stage.try_recovery(N2, N3, N4)


async def ceded_range_ahead_of_archive(stage: EpisodeContext) -> None:
    """Like `ceded_range_lost`, but the archive ends before the split. The map changes while N1 is reopening the child."""
    await stage.write()
    await stage.complete_archive()
    await stage.ship()
    stage.stall_uploads(*stage.world.names)
    await ceded_range_lost(stage)
    stage.resume_uploads(*stage.world.names)
    await stage.write()  # before new nodes join, because any change of the metadata would correct the map


async def source_without_history(stage: EpisodeContext) -> None:
    """The newest survivor, N4, has a snapshot but no command history yet. N1 has the history, and is one entry behind."""
    world = stage.world
    await stage.elect(FIRST, N2)
    await stage.write(times=30)
    await stage.housekeep()
    await stage.housekeep()  # the log is truncated, so N4 needs a snapshot
    stage.ignore_history(N4)
    changes = world.nodes[N2].core.replica_set.changes
    changes.has_files = lambda *_: False  # keeps N4 a learner: as a voter, it would form a quorum with N1
    move = world.loop.begin(stage.move(FIRST, N3, N4))
    await until(lambda: (joined := world.nodes[N4].core.replicas.get(FIRST)) is not None and joined.applied > 0)
    move.cancel()
    stage.partition(N1)
    await stage.write([stage.key_in(FIRST)])
    await stage.housekeep()  # N4 has received this entry
    stage.destroy(N2, N3)
    stage.restart(N1)
    await stage.try_recovery(N2, N3)
    stage.restart(N4)


async def reserve_with_unreadable_history(stage: EpisodeContext) -> None:
    """A block of a reserve's history is unreadable when N1 sets the reserve aside. Then the recovery's source is destroyed."""
    node = stage.world.nodes[N1]
    await stage.elect(FIRST, N3)
    await stage.demote_followers(FIRST)
    await stage.write()
    stage.expect_no_loss()
    await stage.housekeep()  # both learners have received these entries
    stage.destroy(N3)
    command = stage.world.loop.begin(stage.try_recovery(N3))
    await until(lambda: FIRST in node.core.replica_set.recovery.reserved, every_s=0.001)
    rows = [key for key in node.disk.keys(Family.HISTORY) if key.startswith(keys.history_shard(FIRST))]
    node.disk.unreadable = Family.HISTORY, rows[len(rows) // 2]
    await until(lambda: FIRST in node.core.replicas, every_s=0.0002)
    node.disk.unreadable = None  # the block was erased with the original
    command.cancel()
    stage.destroy(N2)


async def source_lost_beside_corrupt(stage: EpisodeContext) -> None:
    """One of two survivors has a corrupt document. The other is the recovery's source, and is then destroyed."""
    await _lose_source_beside(stage, diverged=False)


async def source_lost_beside_diverged(stage: EpisodeContext) -> None:
    """Like `source_lost_beside_corrupt`, but the document has diverged."""
    await _lose_source_beside(stage, diverged=True)


async def source_lost_beside_learner(stage: EpisodeContext) -> None:
    """N4 has all commands, but not yet the configuration that adds it. A recovery removes it, and then loses its source."""
    world, node = stage.world, stage.world.nodes[N4]
    await stage.elect(FIRST, N2)
    await stage.write()
    stage.expect_no_loss()
    leader = world.nodes[N2].core
    last = leader.replicas[FIRST].raft.last_index
    stage.ignore_entries(N4, FIRST, after=last)
    leader.replica_set.changes.has_files = lambda *_: False  # keeps N4 a learner
    move = world.loop.begin(stage.move(FIRST, N3, N4))
    await until(lambda: (joined := node.core.replicas.get(FIRST)) is not None and joined.raft.last_index >= last)
    move.cancel()
    await stage.housekeep()  # N1 has received the configuration
    stage.destroy(N2, N3)
    stage.ignore_invitations(N4, FIRST)
    await stage.try_recovery(N2, N3)
    await until(lambda: FIRST not in node.core.replicas)
    await stage.housekeep()
    stage.destroy(N1)
    stage.restart(N4)


async def _lose_only_voter(stage: EpisodeContext) -> None:
    """Make N3 the only voter of the first shard, and destroy it."""
    await stage.elect(FIRST, N3)
    await stage.demote_followers(FIRST)
    await stage.write(times=30)
    await stage.housekeep()
    await stage.housekeep()  # the log is truncated, so a new replica needs a snapshot
    stage.destroy(N3)


async def second_voter_without_history(stage: EpisodeContext) -> None:
    """N1 has a reserve, and its new replica votes before it has the command history. Then the source is destroyed."""
    node = stage.world.nodes[N1]
    await _lose_only_voter(stage)
    stage.ignore_history(N1)
    await stage.try_recovery(N3)
    await until(
        lambda: (known := node.core.routing.map.get(FIRST)) is not None and {each.node for each in known.replicas} == {N1, N2}
    )
    await stage.housekeep()  # N1 erases the reserves that it does not need
    if node.core.replicas[FIRST].stored.expects_history and FIRST not in node.core.replica_set.recovery.reserved:
        raise Violation("losses", f"{N1} has erased the only second copy of the history of shard {FIRST}")
    stage.destroy(N2)
    stage.restart(N1)


async def child_without_history(stage: EpisodeContext) -> None:
    """A child's only survivor, N4, has no command history yet. N1 has it, in a replica of the parent from before the split."""
    child = await _miss_split(stage)
    stage.ignore_history(N4)
    await stage.move(child, N1, N4)
    stage.destroy(N2, N3)
    await _expect_forfeit(stage, child, (N2, N3), "the only command history")
    stage.restart(N1, N4)


async def cession_behind_halt(stage: EpisodeContext) -> None:
    """A recovered parent halts before it cedes a range, and loses its log. Only the archive has the child's commands."""
    await stage.elect(FIRST, N3)
    await stage.complete_archive()
    stage.stall_uploads(N1, N2, N3)
    stage.postpone_rebuilds(N1)
    number = await stage.halt(FIRST, [N1])
    stage.partition(N1)
    child = await stage.split(FIRST, HASH_SPACE // 2)
    await stage.move(child, N1, N4)
    await stage.elect(child, N4)
    await base_of(stage, child)
    await stage.write(stage.keys_in(child))
    stage.expect_no_loss(stage.keys_in(child))
    await stage.ship()
    stage.stall_uploads(N4)
    stage.destroy(N2, N3)
    await stage.interrupt_recovery(FIRST, N2, N3)
    stage.destroy(N4)
    await _lose_halted_log(stage, number)
    plan = await stage.dry_run(N2, N3, N4, only=frozenset(), archive=True)
    if not any(each.shard == child and each.origin is Origin.ARCHIVE for each in plan.shards):
        raise Violation("losses", f"a recovery prefers the parent from before the split to the archive of shard {child}")
    await stage.try_recovery(N2, N3, N4)
    stage.resume_uploads(N1)


async def source_damaged_beside_reserve(stage: EpisodeContext) -> None:
    """The confirmed plan continues from N1's replica, which then finds a corrupt document. N1 also has an older reserve."""
    lost = N2, N3, N4
    await _lose_source_beside_two_copies(stage)
    stage.destroy(N4)
    await stage.try_recovery(*lost, only=[SYSTEM_SHARD])  # otherwise a second round would check the plan again
    work = Recovery(stage.world.machines.routes, frozenset(lost))
    plan = await work.plan()
    recover = work._recover

    async def damage_and_recover(shards: Sequence[ShardRecovery]) -> None:
        _find_fault(stage, diverged=False)  # after the last survey, so that only N1 can reject the plan
        await recover(shards)

    with patch.object(work, "_recover", damage_and_recover), suppress(RecoveryInterrupted):
        await work.carry_out(plan, "an episode", lambda _: None)
    await _expect_forfeit(stage, FIRST, lost, "its newer copy")
    await stage.try_recovery(*lost)
    stage.restart(N1)


async def reserve_on_blank_node(stage: EpisodeContext) -> None:
    """N1 lost its store long ago. It has a reserve, and is slow to create its new replica. Then the source is destroyed."""
    node = stage.world.nodes[N1]
    node_metadata.start_over(node.disk, node.core.liveness.store_id)  # the mark outlasts the rebuild of all replicas
    stage.restart(N1)
    await stage.write()
    stage.expect_no_loss()
    await _lose_only_voter(stage)
    stage.ignore_invitations(N1, FIRST)
    await stage.try_recovery(N3)
    join = stage.world.loop.begin(stage.add_voter(FIRST, N1))
    await stage.housekeep()  # the leader has noticed that N1 does not run the new replica
    stage.restart(N1)
    await until(lambda: node.up and FIRST in node.core.replicas, every_s=0.0002)
    join.cancel()
    stage.destroy(N2)


async def base_after_confirmation(stage: EpisodeContext) -> None:
    """The confirmed plan continues from N1, which then finds a corrupt document. The archive has the same entries."""
    await _corrupt_confirmed_source(stage)
    await stage.try_recovery(N2, N3)


async def base_after_interruption(stage: EpisodeContext) -> None:
    """Like `base_after_confirmation`, and a script repeats the command that has stopped."""
    confirmed = await _corrupt_confirmed_source(stage)
    plan = await stage.dry_run(N2, N3, only=frozenset(), archive=True)
    kept = {each.shard for each in confirmed.shards if each.origin is Origin.SURVIVOR}
    for each in plan.shards:
        is_replaced = each.origin is Origin.ARCHIVE and each.archived is not None and each.archived.point > 0
        if is_replaced and each.shard in kept and each.shard not in plan.lowered:
            raise Violation("losses", f"a rerun deletes the only command history of shard {each.shard} without --accept-less")
    await stage.try_recovery(N2, N3)


async def _corrupt_confirmed_source(stage: EpisodeContext) -> RecoveryPlan:
    """Run a recovery whose source finds a corrupt document after the plan is confirmed. Return that plan."""
    world = stage.world
    await stage.write()
    await stage.complete_archive()
    await stage.housekeep()
    await stage.ship()
    stage.destroy(N2, N3)
    await stage.dry_run(N2, N3, only=frozenset())  # waits until N1 has noticed the loss
    archive = world.stores.archive_of(world.machines.cluster)
    work = Recovery(world.machines.routes, frozenset([N2, N3]), open_archive=lambda _: archive)
    plan = await work.plan()
    _find_fault(stage, diverged=False)
    with suppress(RecoveryInterrupted):
        await work.carry_out(plan, "an episode", lambda _: None)
        if any(each.shard == FIRST and each.origin is Origin.SURVIVOR for each in plan.shards):
            raise Violation("losses", f"a base has replaced the only command history of shard {FIRST} without a warning")
    return plan


async def corrupt_reserve_after_fork(stage: EpisodeContext) -> None:
    """A shard that was recovered before leaves two reserves. N1 has the newer one, in which one checkpoint is unreadable."""
    await _damage_newer_reserve(stage, hides_timeline=False)


async def reserve_of_unknown_line(stage: EpisodeContext) -> None:
    """Like `corrupt_reserve_after_fork`, but the log's metadata is unreadable too, so nothing shows the reserve's timeline."""
    await _damage_newer_reserve(stage, hides_timeline=True)


async def _damage_newer_reserve(stage: EpisodeContext, *, hides_timeline: bool) -> None:
    world, node = stage.world, stage.world.nodes[N1]
    await stage.elect(FIRST, N3)
    await stage.demote_followers(FIRST)
    stage.destroy(N3)
    await stage.try_recovery(N3)
    for name in (N1, N2, N4, N5):
        await stage.add_voter(FIRST, name)
    await stage.elect(FIRST, N2)
    await stage.demote_followers(FIRST)
    await until(lambda: not any(each.core.replica_set.recovery.reserved for each in world.machines.existing))
    stage.partition(N4)
    await stage.write()
    await stage.housekeep()  # N1 and N5 have received these entries
    prefix = keys.checkpoints_prefix(FIRST, node.core.replicas[FIRST].cache.generation)
    stage.destroy(N2)
    for name in (N1, N4):
        stage.ignore_invitations(name, FIRST)
    await stage.try_recovery(N2, N3)
    await until(lambda: all(FIRST in world.nodes[name].core.replica_set.recovery.reserved for name in (N1, N4)))
    await stage.housekeep()  # the reserves are durable
    stage.destroy(N5)
    _corrupt_copy(stage, prefix, hides_timeline=hides_timeline)
    stage.restart(N1, N4)
    await until(lambda: node.up and world.nodes[N4].up)
    await _expect_forfeit(stage, FIRST, (N2, N3, N5), "the newest commands")


async def later_line_hidden(stage: EpisodeContext) -> None:
    """Corruption hides the timeline of a recovered shard's only copy. The archive has a longer log of the previous timeline."""
    node = stage.world.nodes[N1]
    await stage.elect(FIRST, N2)
    await stage.write()
    await stage.complete_archive()
    stage.partition(N1)
    await stage.write([KEYS[0]], times=60)
    await stage.ship()
    stage.stall_uploads(N1)
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3)
    await stage.write()
    await stage.housekeep()
    prefix = keys.checkpoints_prefix(FIRST, node.core.replicas[FIRST].cache.generation)
    node.kill(1.0)
    _corrupt_copy(stage, prefix, hides_timeline=True)
    node.restart()
    await stage.leader(SYSTEM_SHARD)
    await _expect_forfeit(stage, FIRST, (N2, N3), "the newest commands", archive=True)
    stage.use_archive()
    await stage.try_recovery(N2, N3)
    stage.resume_uploads(N1)


def _corrupt_copy(stage: EpisodeContext, prefix: bytes, *, hides_timeline: bool) -> None:
    """Corrupt a checkpoint with this key prefix on N1, and optionally the metadata of the first shard's log."""
    world, node = stage.world, stage.world.nodes[N1]
    record = keys.checkpoint(prefix, DocumentId(SPACE, KEYS[0]))
    node.disk.flip_bit(Family.RECORDS, world.streams.named("disasters/damage"), [record])
    if hides_timeline:
        first, last, snapshot = keys.term_start(FIRST, 0), keys.term_start(FIRST, keys.INDEX_MAX), keys.SHARD_SNAPSHOT
        needed = [key for key in node.disk.keys(Family.META) if first <= key <= last or key == keys.shard_meta(FIRST, snapshot)]
        node.disk.flip_bit(Family.META, world.streams.named("disasters/damage"), needed)


async def split_over_corrupt_reserve(stage: EpisodeContext) -> None:
    """N1 repeats a split from its reserve of the parent, while it also has a corrupt reserve of the child."""
    node = stage.world.nodes[N1]
    await stage.elect(SYSTEM_SHARD, N2)
    child = await _miss_split(stage)
    await stage.elect(FIRST, N3)
    await stage.demote_followers(FIRST, spared=N2)
    stage.destroy(N3)
    for name in (N1, N4):
        stage.ignore_invitations(name, FIRST)
    await stage.try_recovery(N3)
    for name in (N1, N4):
        await stage.add_voter(child, name)
    await stage.elect(child, N4)
    await stage.demote_followers(child)
    stage.destroy(N4)
    node.ask(lambda core, _: core.replicas[child].found_unreadable("asked for by the simulation", core._turn))
    stage.ignore_invitations(N1, child)
    await stage.try_recovery(N3, N4)
    await until(lambda: child in node.core.replica_set.recovery.reserved)
    await stage.housekeep()  # the reserve is durable
    stage.destroy(N2)
    stage.restart(N1)


async def split_over_lost_child(stage: EpisodeContext) -> None:
    """N1's halted parent resumes and applies a split, after the child was recovered there and has lost its log."""
    child, number = await _recover_child_before_split(stage)
    stage.expect_no_loss(stage.keys_in(child))
    await stage.housekeep()
    await _split_beside_lost_log(stage, child, number)


async def split_over_corrupt_child(stage: EpisodeContext) -> None:
    """Like `split_over_lost_child`, but the child also has a corrupt document, so no recovery can continue from it."""
    child, number = await _recover_child_before_split(stage)
    stage.world.nodes[N1].ask(lambda core, _: core.replicas[child].found_unreadable("asked for by the simulation", core._turn))
    await stage.housekeep()
    await _split_beside_lost_log(stage, child, number)
    await _expect_forfeit(stage, child, (N2, N3), "the newest commands")


async def _split_beside_lost_log(stage: EpisodeContext, child: ShardId, number: int) -> None:
    """Restart N1 so that the child loses its log and the parent resumes. Fail unless the child's copy outlasts the split."""
    node = stage.world.nodes[N1]
    replica = node.core.replicas[child].replica
    await _lose_halted_log(stage, number, child)
    held = node.core.replica_set.registry
    await until(lambda: held.records[FIRST].shard.end < HASH_SPACE)
    kept = [held.records[child], *[each.record for each in node.core.replica_set.custody.copies()]]
    if not any(each.shard.shard == child and replica in (each.lost, each.reserve) for each in kept):
        raise Violation("losses", f"a split on {N1} has overwritten the only copy of shard {child}")
    await stage.housekeep()


async def _recover_child_before_split(stage: EpisodeContext) -> tuple[ShardId, int]:
    """Recover a child on N1, whose parent has halted before the split entry, and write commands that only N1 has.

    Return the child and the halting command's number.
    """
    node = stage.world.nodes[N1]

    def lose_log(core: NodeCore, now_ms: float) -> None:
        parent = core.replicas[FIRST]
        parent.note_health(HealthEvent.LOG_LOST, "asked for by the simulation")
        core.replica_changed(parent, now_ms)

    await stage.elect(FIRST, N3)
    await stage.write()
    stage.postpone_rebuilds(N1)
    number = await stage.halt(FIRST, [N1])
    child = await stage.split(FIRST, HASH_SPACE // 2)
    stage.ignore_invitations(N1, FIRST)
    node.ask(lose_log)  # N1 joins the child only while the parent is stopped
    await stage.write(stage.keys_in(child))
    await until(lambda: (joined := node.core.replicas.get(child)) is not None and joined.applied > 0)
    stage.resume_rebuilds(N1)
    # A second snapshot takes the child out of the generation that a split writes to, which an assertion protects.
    node.ask(lambda core, _: core.replicas[child].found_unreadable("asked for by the simulation", core._turn))
    await stage.write(stage.keys_in(child))
    await until(lambda: node.core.replicas[child].cache.generation > GENERATION)
    await stage.housekeep()  # N1 has received the history
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3)
    await stage.leader(child)
    await stage.write(stage.keys_in(child))
    return child, number


async def _lose_source_beside_two_copies(stage: EpisodeContext) -> None:
    """Destroy the source of a recovery while N1 has both its reserve and a new replica."""
    await stage.elect(FIRST, N3)
    await stage.demote_followers(FIRST)
    await stage.write()
    await stage.housekeep()  # both learners have received these entries
    stage.destroy(N3)
    stage.postpone_release(N1)
    await stage.try_recovery(N3)
    await stage.add_voter(FIRST, N1)
    await stage.add_voter(FIRST, N4)
    await stage.elect(FIRST, N2)
    await stage.write()
    await stage.housekeep()  # both followers have received these entries
    await stage.demote_followers(FIRST)
    stage.destroy(N2)


def _find_fault(stage: EpisodeContext, *, diverged: bool) -> None:
    node, document = stage.world.nodes[N1], DocumentId(SPACE, KEYS[0])

    def find(core: NodeCore, now_ms: float) -> None:
        replica, why = core.replicas[FIRST], f"{document} is wrong (asked for by the simulation)"
        if diverged:
            replica.found_diverged(why, document, core._turn)
        else:
            replica.found_unreadable(why, core._turn)
        core.replica_changed(replica, now_ms)

    node.ask(find)


async def _lose_source_beside(stage: EpisodeContext, *, diverged: bool) -> None:
    node = stage.world.nodes[N1]
    await stage.elect(FIRST, N3)
    await stage.demote_followers(FIRST)
    await stage.write()
    await stage.housekeep()  # both learners have received these entries
    stage.destroy(N3)
    stage.ignore_invitations(N1, FIRST)
    _find_fault(stage, diverged=diverged)
    await stage.try_recovery(N3)
    await until(lambda: FIRST not in node.core.replicas)
    await stage.housekeep()
    stage.destroy(N2)
    stage.restart(N1)
    await until(lambda: node.up)
    plan = await stage.dry_run(N2, N3, only=frozenset())
    if not any(each.shard == FIRST and N1 in each.forfeited for each in plan.shards):
        raise Violation("losses", f"the copy of shard {FIRST} on {N1} was erased or trusted, although one document is wrong")


async def _expect_forfeit(
    stage: EpisodeContext, shard: ShardId, lost: tuple[NodeId, ...], what: str, *, archive: bool = False
) -> None:
    """Fail unless the recovery of a shard needs `--give-up` for a copy on N1."""
    plan = await stage.dry_run(*lost, only=frozenset(), archive=archive)
    if not any(each.shard == shard and N1 in each.forfeited for each in plan.shards):
        raise Violation("losses", f"the plan does not report that {N1} erases {what} of shard {shard}")


async def _lose_halted_log(stage: EpisodeContext, number: int, shard: ShardId = FIRST) -> None:
    """Restart N1 with an unreadable Raft vote in a shard, and without the cause of its halt at the command with this number."""
    world, node = stage.world, stage.world.nodes[N1]
    node.kill(1.0)
    node.disk.flip_bit(Family.META, world.streams.named("disasters/damage"), [keys.shard_meta(shard, keys.SHARD_HARD_STATE)])
    stage.remove_cause(number)
    node.restart()
    await until(lambda: node.up)


async def _miss_split(stage: EpisodeContext) -> ShardId:
    """Replicate all commands to N1, then partition it and split the shard. Return the child."""
    await stage.elect(FIRST, N3)
    await stage.write()
    stage.expect_no_loss()
    await stage.housekeep()  # N1 has received these entries
    stage.partition(N1)
    return await stage.split(FIRST, HASH_SPACE // 2)


async def _lose_child_of_two_voters(stage: EpisodeContext, *, rebuilds: bool) -> None:
    await stage.elect(SYSTEM_SHARD, N2)
    child = await _miss_split(stage)
    await stage.move(child, N2, N4)
    await stage.give_up(child, N2)
    await stage.elect(FIRST, N3)
    await stage.demote_followers(FIRST, spared=N2)
    await stage.housekeep()
    await _lose_child(stage, (N3,), N4, ignored=(child,) if rebuilds else (child, FIRST))


async def _lose_child(
    stage: EpisodeContext, lost: tuple[NodeId, ...], source: NodeId, ignored: tuple[ShardId, ...] = ()
) -> None:
    """Destroy the `lost` nodes and recover. Then destroy `source`, from which the child was recovered, and recover again.

    ignored: the shards whose invitations N1 drops.
    """
    stage.destroy(*lost)
    stage.restart(N1)
    for shard in ignored:
        stage.ignore_invitations(N1, shard)
    await stage.try_recovery(*lost)
    await until(lambda: FIRST in stage.world.nodes[N1].core.replica_set.recovery.reserved)
    stage.destroy(source)
    await stage.try_recovery(*lost, source)
