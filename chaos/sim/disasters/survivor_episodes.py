"""Episodes in which a surviving replica has data that it cannot serve. `episodes.py` registers them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from chaos.checkers.violation import Violation
from chaos.plans.journal import SPACE
from chaos.sim.disasters.injector import LOOK_S, until
from chaos.sim.disasters.plan_episodes import propose_burst
from chaos.sim.disasters.traffic import KEYS
from cluster.ids import SYSTEM_SHARD, DocumentId, LogIndex, NodeId, ShardId
from cluster.shard.archive.names import BASES
from cluster.shard.health import HealthEvent
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.storage import keys
from cluster.shard.storage.checkpoints import erase_checkpoints
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.log import last_stored_entry

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext
    from cluster.node.core.node_core import NodeCore
    from cluster.shard.replica import ShardReplica

N1, N2, N3, N4 = (NodeId(f"n{number}") for number in range(1, 5))
FIRST = ShardId(1)
NOTICE_MS = 3_000.0
"""How long the operator waits for `moot status` to report a gap in the archive."""


async def survivor_without_log(stage: EpisodeContext) -> None:
    """The survivor has more entries than the archive. It cannot read its Raft vote on restart, so its log counts as lost."""
    await _outlive_archive(stage)
    node = stage.world.nodes[N1]
    node.kill(1.0)
    damage_value(stage, Family.META, keys.shard_meta(FIRST, keys.SHARD_HARD_STATE))
    node.restart()
    await until(lambda: node.up)
    await stage.try_recovery(N2, N3)
    stage.resume_uploads(N1)


async def damage_found_by_recovery(stage: EpisodeContext) -> None:
    """The survivor has more entries than the archive. One of them is damaged, and the recovery is the first to read it."""
    await _outlive_archive(stage)
    replica = stage.world.nodes[N1].core.replicas[FIRST]
    if replica.settled >= replica.log.first_index:  # a short log may just have been truncated
        damage_value(stage, Family.LOG, keys.log_entry(FIRST, replica.settled))
    await stage.try_recovery(N2, N3)
    stage.resume_uploads(N1)


async def first_entry_damaged(stage: EpisodeContext) -> None:
    """The newest survivor has no checkpoint yet, and the first entry of its log is damaged. The other survivor is behind."""
    await _lose_whole_log(stage, lambda: damage_entry(stage, LogIndex(1)))


async def end_of_log_unreadable(stage: EpisodeContext) -> None:
    """Like `first_entry_damaged`, but the last block of the log is unreadable, so nothing shows how long the log is."""
    node = stage.world.nodes[N1]

    def damage() -> None:
        node.disk.unreadable = Family.LOG, keys.log_entry(FIRST, last_stored_entry(node.disk, FIRST))

    await _lose_whole_log(stage, damage)
    node.disk.unreadable = None


async def _lose_whole_log(stage: EpisodeContext, damage: Callable[[], None]) -> None:
    """Damage the log on N1, which has commands that N2 is missing. Fail unless the plan uses or names that copy."""
    node = stage.world.nodes[N1]

    def damage_before_checkpoint() -> None:
        if node.disk.get(Family.LOG, keys.log_entry(FIRST, LogIndex(1))) is not None:  # the log alone has everything
            batch = Batch()
            erase_checkpoints(FIRST, batch)  # as if no housekeeping round had run yet
            node.disk.lose(batch)
            node.disk.sync()
            damage()

    await stage.elect(FIRST, N3)
    await stage.demote_followers(FIRST)
    stage.partition(N2)
    await stage.write(KEYS[:1])
    await asyncio.sleep(LOOK_S)  # N1 has received this entry
    stage.destroy(N3)
    await restart_after(stage, damage_before_checkpoint)
    plan = await stage.dry_run(N3, only=frozenset())
    if not any(each.shard == FIRST and N1 in (each.source, *each.forfeited) for each in plan.shards):
        raise Violation("losses", f"the plan does not report that {N1} erases the newest commands of shard {FIRST}")


async def unread_damaged_record(stage: EpisodeContext) -> None:
    """The best survivor has a damaged checkpoint that has not been read. The other has an intact copy, but has lost its log."""
    await stage.elect(FIRST, N3)
    await stage.write()
    await stage.housekeep()  # N1 has applied these entries
    await _checkpoint(stage)
    await _outlive_leader(stage)
    generation = stage.world.nodes[N1].core.replicas[FIRST].cache.generation
    damage_value(stage, Family.RECORDS, keys.checkpoint(keys.checkpoints_prefix(FIRST, generation), DocumentId(SPACE, KEYS[0])))
    await stage.try_recovery(N3)
    await stage.write(KEYS[:1])  # before a new replica can rebuild the checkpoint from the log


async def damaged_child_beside_parent(stage: EpisodeContext) -> None:
    """A child's only survivor has an undetected damaged checkpoint.

    A parent replica from before the split has an intact copy.
    """
    await stage.elect(FIRST, N3)
    await stage.write()
    stage.expect_no_loss()
    await stage.housekeep()  # N1 has received these entries
    stage.partition(N1)
    child = await stage.split(FIRST, HASH_SPACE // 2)
    await stage.move(child, N1, N4)
    node, key = stage.world.nodes[N4], stage.key_in(child)
    record = keys.checkpoint(keys.checkpoints_prefix(child, node.core.replicas[child].cache.generation), DocumentId(SPACE, key))
    stage.destroy(N2, N3)
    node.disk.flip_bit(Family.RECORDS, stage.world.streams.named("disasters/damage"), [record])
    if await stage.try_recovery(N2, N3) is not None:
        stage.destroy(N4)  # the error message advises stopping N4
        stage.restart(N1)  # after its partition, N1 would be slow to declare another node dead


async def source_lost_after_recovery(stage: EpisodeContext) -> None:
    """Two learners outlive their only voter. One becomes the recovery's source, and is destroyed once the other is removed."""
    command, source, _ = await _recover_from_learners(stage)
    command.cancel()
    stage.destroy(source)


async def source_lost_during_rebuild(stage: EpisodeContext) -> None:
    """Like `source_lost_after_recovery`, but the source is destroyed once the other node has a new, empty replica.

    The other node then restarts.
    """
    command, source, other = await _recover_from_learners(stage)
    await until(lambda: bool(_running(stage, other)), every_s=0.0002)
    command.cancel()
    stage.destroy(source)
    await stage.housekeep()  # the new replica is durable
    stage.restart(other)


async def reserve_beside_rebuilt_parent(stage: EpisodeContext) -> None:
    """N1 has a reserve from before a split, and has rebuilt only the parent when the recovery's source is destroyed.

    Every recovery plan must then recover the child from that reserve.
    """
    await stage.elect(FIRST, N3)
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.write()
    stage.partition(N1)
    await stage.demote_followers(FIRST, spared=N2)
    child = await stage.split(FIRST, HASH_SPACE // 2)
    await stage.housekeep()  # N2 has both shards
    stage.ignore_invitations(N1, child)
    stage.destroy(N3)
    await stage.try_recovery(N3)
    await until(lambda: any(each.raft.configuration.lineage.forks for each in _running(stage, N1)))
    await stage.housekeep()  # N1 erases the reserves that it does not need
    stage.destroy(N2)
    for only in (frozenset[ShardId](), frozenset([SYSTEM_SHARD, FIRST])):
        plan = await stage.dry_run(N2, N3, only=only)
        if not any((each.shard, each.source, each.reserve_of) == (child, N1, FIRST) for each in plan.shards):
            raise Violation("losses", f"a recovery gives up the reserve of shard {child} on {N1}")


async def unregistered_survivor(stage: EpisodeContext) -> None:
    """The only survivor has just joined the cluster, and its registration is not archived."""
    world = stage.world
    await stage.write()
    stage.expect_no_loss()
    await stage.complete_archive()
    await stage.ship()
    stage.stall_uploads(N1, N2, N3)
    await world.machines.add()
    await until(lambda: world.nodes[N4].up and len(world.nodes[N4].core.connected) == 3)
    stage.destroy(N1, N2, N3)


async def two_unregistered_survivors(stage: EpisodeContext) -> None:
    """Both survivors have just joined and are connected to each other, and neither registration is archived."""
    world = stage.world
    await stage.complete_archive()
    await stage.ship()
    stage.stall_uploads(N1, N2, N3)
    await world.machines.add()
    await world.machines.add()
    survivors = world.machines.existing[3:]
    await until(
        lambda: all(each.up and len(each.core.connected) == 4 and not each.core.network.unanswering for each in survivors)
    )
    stage.destroy(N1, N2, N3)
    await stage.recover()
    first, second = survivors
    await until(lambda: first.name in second.core.peers and second.name in first.core.peers)


async def unregistered_survivor_overtaken(stage: EpisodeContext) -> None:
    """An unregistered survivor recovers the system shard. Nodes join before the recovery is recorded, and are destroyed."""
    machines = stage.world.machines
    await unregistered_survivor(stage)
    await stage.interrupt_recovery(SYSTEM_SHARD, N1, N2, N3)
    metadata = stage.world.nodes[N4].core.metadata
    while any(each.node == N4 for each in metadata.current.nodes) and len(machines.existing) < 4:
        await machines.add()  # each join raises the metadata version, until the recovered metadata replaces N4's copy
    stage.destroy(*[node.name for node in machines.existing if node.name != N4])


async def halted_before_split(stage: EpisodeContext) -> None:
    """The survivor has halted and missed a split. The archived log ends after the halt, but before the survivor's log ends."""
    await stage.elect(FIRST, N2)
    await stage.complete_archive()
    stage.postpone_rebuilds(N1)
    number = await stage.halt(FIRST, [N1])
    await stage.write()
    await stage.ship()
    stage.stall_uploads(N1, N2, N3)
    await stage.write()
    stage.expect_no_loss()
    await stage.housekeep()  # N1 has received these entries
    replica = stage.world.nodes[N1].core.replicas[FIRST]
    halted, replica.health = replica.health, replica.health.after(HealthEvent.STOPPED)  # drop later entries
    await stage.split(FIRST, HASH_SPACE // 2)
    await stage.housekeep()  # N1 has received the shard map
    stage.destroy(N2, N3)
    await stage.housekeep()  # no entry is in flight any more
    replica.health = halted
    await stage.interrupt_recovery(FIRST, N2, N3)
    stage.remove_cause(number)
    stage.restart(N1)
    stage.resume_uploads(N1)


async def padded_log(stage: EpisodeContext) -> None:
    """A checkpoint on the survivor includes commands that its log has lost.

    All nodes are destroyed before the new timeline has a base.
    """
    await recover_with_padding(stage)
    await _destroy_before_base(stage)


async def recover_with_padding(stage: EpisodeContext) -> None:
    """Recover the first shard from N1, whose log ends before its newest checkpoint. Its uploads remain stalled."""
    await stage.elect(FIRST, N1)
    await stage.write()
    await stage.complete_archive()
    await stage.ship()
    stage.stall_uploads(N1, N2, N3)
    first_unsaved = await save_one_record_ahead(stage)
    stage.destroy(N2, N3)
    await restart_after(stage, lambda: damage_entry(stage, first_unsaved))
    await stage.try_recovery(N2, N3)


async def cut_before_fork(stage: EpisodeContext) -> None:
    """The only voter truncates its log at a damaged entry that the parent timeline never had.

    All nodes are destroyed before the new timeline has a base.
    """
    node = stage.world.nodes[N1]
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N1)
    await stage.write()
    await stage.complete_archive()
    stage.stall_uploads(N1)
    stage.partition(N1)
    node.ask(propose_burst)
    await stage.write(KEYS[:1], times=10)
    await stage.ship()
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3)
    await _checkpoint(stage)
    fork = node.core.replicas[FIRST].raft.configuration.lineage.fork
    await restart_after(stage, lambda: damage_entry(stage, LogIndex(fork - 1)))
    await _destroy_before_base(stage)


async def only_voter_loses_tail(stage: EpisodeContext) -> None:
    """The disk of a shard's only voter loses the tail of the log, but keeps a checkpoint that includes the lost commands."""
    node = stage.world.nodes[N1]
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3)
    await stage.write()
    for _ in range(3):  # a background checkpoint may save both documents, and under some random limits always does
        first_unsaved = await save_one_record_ahead(stage)
        if node.core.replicas[FIRST].cache.written_through < first_unsaved:
            break

    def lose_tail() -> None:
        disk, batch = node.disk, Batch()
        batch.delete_range(Family.LOG, keys.log_entry(FIRST, first_unsaved), keys.log_entry(FIRST, LogIndex(keys.INDEX_MAX)))
        disk.lose(batch)
        disk.sync()

    await restart_after(stage, lose_tail)
    if FIRST in node.core.replicas:  # if the loss went unnoticed, this command reuses a position
        await stage.write(KEYS[1:2])


async def only_voter_beside_learners(stage: EpisodeContext) -> None:
    """A shard's only voter cannot read its Raft vote. Its learners have the same entries, and no node is lost."""
    await stage.elect(FIRST, N1)
    await stage.write()
    stage.expect_no_loss()
    await stage.demote_followers(FIRST)
    await restart_after(stage, lambda: damage_value(stage, Family.META, keys.shard_meta(FIRST, keys.SHARD_HARD_STATE)))
    await stage.housekeep()
    if error := await stage.try_recovery(only=[FIRST]):
        raise Violation("repairs", f"the only voter of shard {FIRST} cannot be recovered: {error.message}")


async def learner_ahead_of_only_voter(stage: EpisodeContext) -> None:
    """A shard's only voter has a corrupt log entry. Its learners have all entries, and no node is lost."""
    await stage.elect(FIRST, N1)
    await stage.write()
    await stage.demote_followers(FIRST)
    first_unsaved = await save_one_record_ahead(stage)
    stage.expect_no_loss()
    await restart_after(stage, lambda: damage_entry(stage, first_unsaved))


async def only_voter_readable_again(stage: EpisodeContext) -> None:
    """A shard is recovered from a learner. Its only voter then restarts behind a partition, and can read the entry it needs."""
    node = stage.world.nodes[N1]
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N1)
    await stage.write()
    await stage.demote_followers(FIRST)
    await stage.write()
    needed = await save_one_record_ahead(stage)
    key = keys.log_entry(FIRST, needed)
    intact = node.disk.get(Family.LOG, key)

    def damage() -> None:
        damage_entry(stage, LogIndex(needed - 1))
        damage_entry(stage, needed)

    await restart_after(stage, damage)
    command = stage.world.loop.begin(stage.try_recovery(only=[FIRST]))
    await until(lambda: command.done() or any(each.raft.configuration.lineage.forks for each in _running(stage, N2, N3)))
    if command.done() or intact is None:
        return  # under some random limits, the entry was not needed
    command.cancel()
    stage.partition(N1)
    await restart_after(stage, lambda: node.disk.corrupt(Family.LOG, key, intact))
    await stage.housekeep()
    if _running(stage, N1):
        raise Violation("states", f"split brain: the former only voter of shard {FIRST} runs alongside the recovered replica")
    stage.end_partitions()


async def copy_behind_checkpoint(stage: EpisodeContext) -> None:
    """The source's log ends before one of its checkpoints. The missing entries survive on a replica that cannot serve."""
    await stage.elect(FIRST, N1)
    await stage.write()
    first_unsaved = await save_one_record_ahead(stage)
    stage.destroy(N3)
    await restart_after(stage, lambda: damage_entry(stage, first_unsaved))
    other = stage.world.nodes[N2]
    other.ask(lambda core, now_ms: core.replicas[FIRST].found_unreadable("a simulated corruption", core._turn))
    await stage.housekeep()
    last = other.core.replicas[FIRST].raft.last_index
    if FIRST not in stage.world.nodes[N1].core.replicas:  # under some random limits, the entry was already truncated
        for each in (await stage.dry_run(N3, only=frozenset())).shards:
            if each.shard == FIRST and each.kept[1] < last and N2 not in each.forfeited:
                raise Violation("losses", f"a recovery deletes the entries up to {last} on {N2} without --give-up")


async def rerun_behind_checkpoint(stage: EpisodeContext) -> None:
    """A recovery is interrupted. The source's log then loses entries, but one checkpoint includes the last of them."""
    await stage.elect(FIRST, N1)
    await stage.write()
    first_unsaved = await save_one_record_ahead(stage)
    stage.destroy(N2, N3)
    await restart_after(stage, lambda: None)  # so that no later checkpoint includes these entries
    last = stage.world.nodes[N1].core.replicas[FIRST].raft.last_index
    await stage.interrupt_recovery(SYSTEM_SHARD, N2, N3)
    await restart_after(stage, lambda: damage_entry(stage, first_unsaved))
    await stage.leader(SYSTEM_SHARD)
    plan = await stage.dry_run(N2, N3, only=frozenset())
    if any(each.shard == FIRST and each.kept[1] < last for each in plan.shards) and not plan.lowered:
        raise Violation("losses", f"a rerun loses the entries from {first_unsaved} without --accept-less")


async def _recover_from_learners(stage: EpisodeContext) -> tuple[asyncio.Future[Any], NodeId, NodeId]:
    """Make N3 the only voter, destroy it, and start a recovery.

    Return the running recovery, its source node, and the node whose replica it has just removed.
    """
    await stage.elect(FIRST, N3)
    await stage.write()
    stage.expect_no_loss()
    await stage.housekeep()  # both have received these entries
    await stage.demote_followers(FIRST)
    stage.destroy(N3)
    command = stage.world.loop.begin(stage.try_recovery(N3))
    await until(lambda: any(each.raft.configuration.lineage.forks for each in _running(stage, N1, N2)))
    source = next(each.node for each in _running(stage, N1, N2) if each.raft.configuration.lineage.forks)
    other = N1 if source == N2 else N2
    await until(lambda: not _running(stage, other), every_s=0.001)
    return command, source, other


def _running(stage: EpisodeContext, *names: NodeId) -> list[ShardReplica]:
    held = [stage.world.nodes[name].core.replicas for name in names]
    return [replicas[FIRST] for replicas in held if FIRST in replicas]


async def _checkpoint(stage: EpisodeContext) -> None:
    stage.world.nodes[N1].ask(lambda core, now_ms: core.replicas[FIRST].checkpoint(core._turn))
    await asyncio.sleep(LOOK_S)


async def save_one_record_ahead(stage: EpisodeContext) -> LogIndex:
    """Write to two documents, and make N1 checkpoint only the second. Return the index of the first entry not checkpointed."""
    node = stage.world.nodes[N1]
    await _checkpoint(stage)
    first_unsaved = LogIndex(node.core.replicas[FIRST].applied + 1)
    await stage.write(KEYS[1:2], times=2)
    await stage.write(KEYS[:1], times=3)

    def save(core: NodeCore, now_ms: float) -> None:
        cache = core.replicas[FIRST].cache
        for live in [live for live in cache.unsaved.values() if live.id == (SPACE, KEYS[0])]:
            cache.save(live, core._turn.batch)

    node.ask(save)
    await asyncio.sleep(LOOK_S)
    return first_unsaved


async def restart_after(stage: EpisodeContext, damage: Callable[[], None]) -> None:
    node = stage.world.nodes[N1]
    node.kill(1.0)
    damage()
    node.restart()
    await until(lambda: node.up)


async def _destroy_before_base(stage: EpisodeContext) -> None:
    world = stage.world
    stage.stall_uploads(*world.names, prefix=BASES)
    await stage.write(KEYS[:1])
    await stage.ship()
    ends_ms = world.now_ms + NOTICE_MS
    await stage.let_operator_work(lambda: world.archives.has_gap or world.now_ms > ends_ms)
    stage.destroy_all()


def damage_entry(stage: EpisodeContext, index: LogIndex) -> None:
    """Damage an entry in N1's log, unless it has already been truncated."""
    if stage.world.nodes[N1].disk.get(Family.LOG, keys.log_entry(FIRST, index)) is not None:
        damage_value(stage, Family.LOG, keys.log_entry(FIRST, index))


async def _outlive_leader(stage: EpisodeContext) -> None:
    """Destroy N3. Restart N1 and N2 with all acknowledged commands, but make N2's Raft vote unreadable."""
    stage.expect_no_loss()
    await asyncio.sleep(LOOK_S)  # both have received these entries
    stage.destroy(N3)
    node = stage.world.nodes[N2]
    node.kill(1.0)
    vote = keys.shard_meta(FIRST, keys.SHARD_HARD_STATE)
    node.disk.flip_bit(Family.META, stage.world.streams.named("disasters/damage"), [vote])
    node.restart()
    stage.restart(N1)
    await until(lambda: node.up and stage.world.nodes[N1].up)


async def _outlive_archive(stage: EpisodeContext) -> None:
    """Leave N1 as the only survivor, with acknowledged commands that are not archived."""
    await stage.elect(FIRST, N1)
    await stage.write()
    await stage.complete_archive()
    stage.stall_uploads(N1, N2, N3)
    await stage.write()
    stage.expect_no_loss()
    await stage.housekeep()  # N1 has synced these entries
    stage.destroy(N2, N3)


def damage_value(stage: EpisodeContext, family: Family, key: bytes) -> None:
    stage.world.nodes[N1].disk.flip_bit(family, stage.world.streams.named("disasters/damage"), [key])
