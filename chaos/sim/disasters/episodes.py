"""Episodes: short scripted disasters, each of which forces a state that random disasters rarely reach.

An episode only causes the disaster. The simulated operator then repairs the cluster, and the usual checkers verify the run.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

from chaos.checkers.violation import Violation
from chaos.plans.disasters import BACKLOG_BYTES, BACKLOG_COMMANDS
from chaos.sim.disasters import (
    ancestor_episodes,
    archive_episodes,
    base_episodes,
    cold_episodes,
    confirmation_episodes,
    copy_episodes,
    diagnosis_episodes,
    election_episodes,
    erasure_episodes,
    expiry_episodes,
    file_episodes,
    history_episodes,
    identity_episodes,
    isolation_episodes,
    lagging_episodes,
    load_episodes,
    overlap_episodes,
    plan_episodes,
    range_episodes,
    refill_episodes,
    remedy_episodes,
    removal_episodes,
    replication_episodes,
    rerun_episodes,
    restored_episodes,
    retention_episodes,
    split_episodes,
    survivor_episodes,
    timeline_episodes,
    unsurveyed_episodes,
    upgrade_episodes,
)
from chaos.sim.disasters.traffic import KEYS
from cluster.errors import QuorumStands
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.shard.archive.names import BASES
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.storage.engine import Batch, Family

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext

Script = Callable[["EpisodeContext"], Coroutine[Any, Any, None]]
N1, N2, N3, N4, N5 = (NodeId(f"n{number}") for number in range(1, 6))
FIRST, SECOND = ShardId(1), ShardId(2)
"""The first shard initially has replicas on n1, n2 and n3."""
PROMPT = ArchiveConfig(every_ms=100.0)
SLOW_BASES = ArchiveConfig(every_ms=100.0, object_bytes=500, base_commands=30, base_bytes_per_second=2_000)
SMALL_LOGS = ArchiveConfig(every_ms=100.0, object_bytes=200)
"""Runs with this configuration also read the log one entry at a time, so that log objects stay small (see `draw.py`)."""
TINY_LOGS = ArchiveConfig(every_ms=100.0, object_bytes=1)
TINY_LOGS_AND_BASES = ArchiveConfig(every_ms=100.0, object_bytes=1, base_commands=8)
OLD_CODE = ArchiveConfig(every_ms=100.0)
"""In runs with this configuration, a space lists only its last two deployments (see `draw.py`)."""
OLD_COMMANDS = ArchiveConfig(every_ms=100.0)
"""In runs with this configuration, nodes soon delete command history, and archive it one row at a time (see `draw.py`)."""
FREQUENT_BASES = ArchiveConfig(every_ms=100.0, base_commands=8)
COLD = ArchiveConfig(every_ms=100.0, base_every_ms=500.0, cold_after_ms=1_000.0, cold_bytes_min=0)
SMALL_BACKLOG = ArchiveConfig(every_ms=100.0, backlog_bytes=BACKLOG_BYTES)


@dataclass(frozen=True, slots=True)
class Episode:
    """A scripted disaster, and the cluster configuration that it needs.

    uses_archive: whether recoveries use the archive. If not, the operator passes `--without-archive`.
    quiet: whether the random workload must be disabled.
    extra_ms: how much longer than usual the script may take.
    truncates: whether the script waits for a log to be truncated, which requires checkpoints.
    """

    script: Script
    nodes: int
    shards: int
    archive: ArchiveConfig | None
    uses_archive: bool
    quiet: bool
    replication_factor: int
    extra_ms: float
    truncates: bool


EPISODES: dict[str, Episode] = {}
"""All episodes, keyed by the script's function name with hyphens for underscores."""


def _episode(
    *,
    nodes: int = 3,
    shards: int = 1,
    archive: ArchiveConfig | None = None,
    uses_archive: bool = True,
    quiet: bool = False,
    replication_factor: int = 3,
    extra_ms: float = 0.0,
    truncates: bool = False,
) -> Callable[[Script], Script]:
    def add(script: Script) -> Script:
        EPISODES[script.__name__.replace("_", "-")] = Episode(
            script, nodes, shards, archive, uses_archive, quiet, replication_factor, extra_ms, truncates
        )
        return script

    return add


# -- halts -------------------------------------------------------------------------------------------------------------------


@_episode()
async def one_replica_halts(stage: EpisodeContext) -> None:
    """A follower halts at a command. The other replicas commit and acknowledge that command and later ones."""
    await stage.elect(FIRST, N1)
    await stage.halt(FIRST, [N3])
    await stage.write()


@_episode()
async def applied_on_lost_node(stage: EpisodeContext) -> None:
    """Both followers halt at a command. The leader acknowledges the command and is then destroyed."""
    await stage.elect(FIRST, N1)
    await stage.halt(FIRST, [N2, N3])
    stage.destroy(N1)


@_episode()
async def all_replicas_halt(stage: EpisodeContext) -> None:
    """A command halts every replica, even after a restart."""
    await stage.halt(FIRST)
    stage.restart(N1, N2, N3)


@_episode()
async def halt_within_entry(stage: EpisodeContext) -> None:
    """All replicas halt at the second command of an entry. They restart after the cause is removed."""
    await stage.write(times=2)  # the second command is not checkpointed yet
    stage.remove_cause(await stage.halt(FIRST))
    stage.restart(N1, N2, N3)


@_episode()
async def exception_within_entry(stage: EpisodeContext) -> None:
    """Moot's own code raises on the leader at the second command of an entry.

    The followers continue, and the leader restarts.
    """
    await stage.elect(FIRST, N1)
    await stage.write(times=2)
    stage.expect_no_loss()
    await stage.raise_within_entry(FIRST, N1)
    await stage.write()
    await stage.housekeep()
    stage.restart(N1)


_episode(archive=PROMPT)(isolation_episodes.overruled_survivor)
_episode(archive=PROMPT)(isolation_episodes.split_before_isolation)
_episode(nodes=5, archive=PROMPT, uses_archive=False, quiet=True, extra_ms=10_000.0)(
    upgrade_episodes.upgrade_isolation_abandoned
)
_episode(archive=PROMPT, quiet=True)(upgrade_episodes.upgrade_isolation_inherited)
_episode(nodes=4, archive=PROMPT, quiet=True, extra_ms=10_000.0)(upgrade_episodes.upgrade_isolation_after_padding)


# -- runaways ----------------------------------------------------------------------------------------------------------------


@_episode()
async def runaway(stage: EpisodeContext) -> None:
    """No replica finishes a command. The leader aborts the command without help from the operator."""
    await stage.elect(FIRST, N1)
    await stage.write(times=2)
    stage.expect_no_loss()
    await stage.run_away(FIRST, until_on=N1)
    await stage.write()


@_episode()
async def runaway_without_leader(stage: EpisodeContext) -> None:
    """The leader crashes before it can abort a command.

    Other documents continue, and the log grows, until that node returns.
    """
    await stage.elect(FIRST, N1)
    await stage.write(times=2)
    await stage.run_away(FIRST, until_on=N1)
    stage.world.nodes[N1].kill(1.0)
    await stage.write(KEYS[1:], times=30)
    await stage.housekeep()
    stage.restart(N2)
    stage.world.nodes[N1].restart()
    await stage.write()


@_episode()
async def finished_on_lost_leader(stage: EpisodeContext) -> None:
    """Only the leader finishes a command. It acknowledges the command and is then destroyed."""
    await stage.elect(FIRST, N1)
    stage.ignore_inquiries(N1)
    await stage.run_away(FIRST, [N1], until_on=N2)
    await stage.housekeep()
    stage.destroy(N1)


@_episode()
async def finished_on_silent_follower(stage: EpisodeContext) -> None:
    """Only one follower finishes a command, and the leader aborts the command without a response from that follower."""
    await stage.elect(FIRST, N1)
    stage.ignore_inquiries(N3)
    await stage.run_away(FIRST, [N3], until_on=N3)
    await stage.write()


# -- recoveries --------------------------------------------------------------------------------------------------------------


@_episode()
async def silent_voter(stage: EpisodeContext) -> None:
    """One voter is destroyed, and another has stopped voting."""
    await stage.write()
    stage.destroy(N3)
    stage.silence(FIRST, N2)
    if isinstance(await stage.try_recovery(N3), QuorumStands):
        await stage.write()  # the recovery reported that there is nothing to repair


@_episode(nodes=5)
async def missed_split(stage: EpisodeContext) -> None:
    """The only survivor of a shard has missed a split, and the new shard keeps its majority on other nodes."""
    await stage.write()
    stage.partition(N1)
    child = await stage.split(FIRST, HASH_SPACE // 2)
    await stage.move(child, N1, N4)
    await stage.move(child, N2, N5)
    await stage.write()
    stage.destroy(N2, N3)


@_episode()
async def lost_split(stage: EpisodeContext) -> None:
    """A recovery loses a split, including the ID of the child shard. Then the parent is split at a different hash."""
    stage.partition(N1)
    await stage.split(FIRST, HASH_SPACE // 2)
    stage.destroy(N2, N3)
    await stage.recover()
    await stage.split(FIRST, HASH_SPACE // 4)


@_episode(nodes=4, quiet=True, replication_factor=4, extra_ms=15_000.0)
async def shard_id_after_recoveries(stage: EpisodeContext) -> None:
    """A split follows each of three recoveries. No source has the earlier records, but the second has the first child."""
    for shard in (SYSTEM_SHARD, FIRST):
        await stage.elect(shard, N4)
        await stage.demote_followers(shard)
    for name in (N3, N2):  # so that N1 has the longest logs, and N3 the shortest
        stage.partition(name)
        stage.ignore_metadata(name)
        for shard in (SYSTEM_SHARD, FIRST):
            stage.ignore_invitations(name, shard)
        await stage.write()
        await stage.traffic.retry_upgrades()
        await stage.housekeep()
    stage.destroy(N4)
    await stage.try_recovery(N4)
    child = await stage.split(FIRST, HASH_SPACE // 2)
    await stage.add_voter(child, N2)
    await stage.elect(child, N2)
    await stage.demote_followers(child)
    for lost, source, at in ((N1, N2, HASH_SPACE // 4), (N2, N3, HASH_SPACE // 8)):
        stage.destroy(lost)
        stage.restart(source)
        await stage.try_recovery(lost)
        await stage.split(FIRST, at)


@_episode(archive=PROMPT)
async def lost_code(stage: EpisodeContext) -> None:
    """The archive has commands and their code, but not the entry that deployed the code. The survivor has none of these."""
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N3)
    await stage.complete_archive()
    stage.partition(N1)
    stage.stall_uploads(N2)
    await stage.traffic.deploy()
    await stage.write(times=2)
    await stage.elect(FIRST, N3)  # a leader that waits for code yields to a follower that has it
    stage.expect_no_loss()
    await stage.ship()
    stage.destroy(N2, N3)


@_episode(archive=PROMPT)
async def archive_lost_with_code(stage: EpisodeContext) -> None:
    """Like `lost_code`, but the archive is also lost as soon as the recovery has finished."""
    await lost_code(stage)
    await stage.recover()
    stage.world.stores.bucket.objects.clear()
    stage.world.archives.exchanged(emptied=True)


@_episode(archive=PROMPT, uses_archive=False, quiet=True)
async def survivor_without_code(stage: EpisodeContext) -> None:
    """The only survivor's copy of the code is damaged after a recovery without `--archive`."""
    await stage.write()
    await stage.complete_archive()
    stage.destroy(N2, N3)
    await stage.recover()
    survivor = stage.world.nodes[N1]
    survivor.core.replica_set.save_records(SYSTEM_SHARD)  # a replay of the deployment would store the code again
    await stage.housekeep()
    for code_hash in sorted(survivor.core.metadata.codes):
        survivor.disk.flip_bit(Family.BUNDLES, stage.world.streams.named("rot/code"), [code_hash])
    stage.restart(N1)
    await stage.write()  # before new nodes get the code from the log


@_episode(quiet=True)
async def vanished_code(stage: EpisodeContext) -> None:
    """There is no archive, and the only survivor has neither the code of its documents nor the space's newer code."""
    await stage.elect(SYSTEM_SHARD, N1)
    await stage.elect(FIRST, N1)
    await stage.write()
    await stage.traffic.deploy()
    for _ in range(40):  # truncates the log, from which new nodes would get the code
        await stage.traffic.retry_upgrades()
    await stage.housekeep()
    survivor, batch = stage.world.nodes[N1], Batch()
    for shard in (SYSTEM_SHARD, FIRST):
        survivor.core.replica_set.save_records(shard)  # as after a snapshot, there is nothing to replay
    await stage.housekeep()
    stage.expect_no_loss()
    stage.destroy(N2, N3)
    for code_hash in sorted(survivor.core.metadata.codes):
        batch.delete(Family.BUNDLES, code_hash)
    survivor.disk.write(batch)
    stage.restart(N1)


@_episode(nodes=4, archive=PROMPT)
async def replaced_before_split(stage: EpisodeContext) -> None:
    """The only surviving replica was removed from its shard before a split, so only the archive has both halves."""
    await stage.write()
    stage.partition(N1)
    await stage.move(FIRST, N1, N4)
    await stage.split(FIRST, HASH_SPACE // 2)
    await stage.write()
    stage.expect_no_loss()
    await stage.ship()
    stage.destroy(N2, N3, N4)


@_episode(nodes=5)
async def unreported_moves(stage: EpisodeContext) -> None:
    """A majority of a shard's replicas moves to other nodes, which are destroyed before the shard map reflects the moves."""
    await stage.elect(FIRST, N3)
    await stage.write()
    stage.expect_no_loss()
    await stage.move_unreported(FIRST, {N1: N4, N2: N5})
    stage.destroy(N4, N5)
    stage.restart(N3)  # as the leader, it could still report the moves


@_episode(archive=PROMPT)
async def split_behind_the_map(stage: EpisodeContext) -> None:
    """Shard 0 loads a split from the archive. Before it applies the split, the recovery is repeated without that archive."""
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N2)
    await stage.write()
    await stage.complete_archive()
    stage.partition(N1)
    await stage.split(FIRST, HASH_SPACE // 2)
    await stage.ship()
    stage.destroy(N2, N3)
    await stage.interrupt_recovery(SYSTEM_SHARD, N2, N3)
    stage.world.stores.replace()
    stage.restart(N1)
    stage.world.archives.exchanged(emptied=False)
    await stage.try_recovery(N2, N3)


# -- last copies -------------------------------------------------------------------------------------------------------------


@_episode(archive=PROMPT)
async def unwell_survivor(stage: EpisodeContext) -> None:
    """The only survivor has more entries than the archive, but cannot serve until it is restarted."""
    await stage.elect(FIRST, N1)
    await stage.write()
    await stage.complete_archive()
    stage.stall_uploads(N1, N2, N3)
    await stage.write()
    stage.expect_no_loss()
    stage.destroy(N2, N3)
    stage.break_code(FIRST, N1)
    await stage.try_recovery(N2, N3)
    stage.resume_uploads(N1)


@_episode(archive=PROMPT)
async def unwell_voter_replaced(stage: EpisodeContext) -> None:
    """The only survivor has voted and cannot serve. The archive has all of its entries, so the archived copy replaces it."""
    await stage.elect(FIRST, N1)
    await stage.elect(FIRST, N2)
    await stage.write()
    stage.expect_no_loss()
    await stage.complete_archive()
    stage.destroy(N2, N3)
    stage.break_code(FIRST, N1)
    await stage.try_recovery(N2, N3)


_episode(archive=PROMPT)(survivor_episodes.survivor_without_log)
_episode(archive=PROMPT)(survivor_episodes.damage_found_by_recovery)
_episode(quiet=True)(survivor_episodes.first_entry_damaged)
_episode(quiet=True)(survivor_episodes.end_of_log_unreadable)
_episode(quiet=True)(survivor_episodes.unread_damaged_record)
_episode(nodes=4, quiet=True)(survivor_episodes.damaged_child_beside_parent)
_episode(quiet=True)(survivor_episodes.source_lost_after_recovery)
_episode(quiet=True)(survivor_episodes.source_lost_during_rebuild)
_episode(archive=PROMPT)(survivor_episodes.halted_before_split)
_episode()(file_episodes.file_of_lost_log)
_episode(archive=PROMPT)(file_episodes.file_after_loaded_base)
_episode(archive=PROMPT, quiet=True)(file_episodes.file_with_stale_map)
_episode(archive=PROMPT, quiet=True)(file_episodes.file_with_corrupt_index)
_episode(shards=2, archive=PROMPT, quiet=True, extra_ms=10_000.0)(file_episodes.file_in_previous_archive)
_episode(shards=2, archive=PROMPT, quiet=True, extra_ms=10_000.0)(file_episodes.file_flagged_before_election)
_episode(shards=2, archive=PROMPT, quiet=True, extra_ms=10_000.0)(file_episodes.file_flagged_by_next_leader)
_episode(shards=2, archive=PROMPT, quiet=True, extra_ms=10_000.0)(file_episodes.file_flagged_by_download)
_episode(archive=PROMPT, quiet=True, extra_ms=15_000.0)(file_episodes.file_with_corrupt_copy)


@_episode(archive=PROMPT)
async def damaged_log_object(stage: EpisodeContext) -> None:
    """A damaged log object hides newer entries from a recovery. The operator then restores the object from a copy."""
    await stage.elect(FIRST, N2)
    await stage.complete_archive()
    stage.partition(N1)
    await stage.write()
    await stage.ship()
    objects, path = stage.world.stores.bucket.objects, stage.archived_logs(N2)[-1]
    await stage.write()
    stage.expect_no_loss()
    await stage.ship()
    stage.destroy(N2, N3)
    intact, objects[path] = objects[path], objects[path][:-5]
    await stage.try_recovery(N2, N3)
    objects[path] = intact


@_episode(archive=PROMPT)
async def damaged_last_objects(stage: EpisodeContext) -> None:
    """Like `damaged_log_object`, but the newest objects are damaged, so no readable object shows that later entries exist."""
    await stage.elect(FIRST, N2)
    await stage.complete_archive()
    stage.partition(N1)
    objects, older = stage.world.stores.bucket.objects, stage.archived_logs(N2)
    await stage.write()
    stage.expect_no_loss()
    await stage.ship()
    stage.destroy(N2, N3)
    intact = {path: objects[path] for path in stage.archived_logs(N2) if path not in older}
    objects.update({path: body[:-5] for path, body in intact.items()})
    await stage.try_recovery(N2, N3)
    objects.update(intact)


@_episode(nodes=5, archive=PROMPT)
async def outdated_replica_beats_archive(stage: EpisodeContext) -> None:
    """A child shard is lost. A replica of its parent, removed before the split, has newer data for that range than the archive.

    The parent also has an up-to-date survivor.
    """
    await stage.elect(FIRST, N1)
    await stage.write()
    await stage.complete_archive()
    stage.stall_uploads(*stage.world.names)
    await stage.write()
    stage.expect_no_loss()
    await stage.elect(FIRST, N3)
    stage.partition(N1)
    await stage.move(FIRST, N1, N4)
    await stage.move(child := await stage.split(FIRST, HASH_SPACE // 2), N2, N5)
    await stage.give_up(child, N2)
    stage.destroy(N3, N4, N5)
    stage.partition(N1)  # otherwise N2 would notify N1 that its replica was removed
    if await stage.try_recovery(N3, N4, N5) is None:
        raise Violation("losses", "a recovery has replaced the newest copy of a range by the archive's")
    await stage.force_recovery(N3, N4, N5)
    stage.resume_uploads(*stage.world.names)


@_episode(nodes=5)
async def pending_cession(stage: EpisodeContext) -> None:
    """A survivor has missed two splits and has the last copy of a range.

    Recovery is repeated before it splits that range off.
    """
    await stage.elect(FIRST, N1)
    await stage.write()
    stage.expect_no_loss()
    stage.partition(N1)
    await stage.split(FIRST, HASH_SPACE // 2)
    between = await stage.split(FIRST, HASH_SPACE // 4)
    await stage.move(between, N1, N4)
    await stage.move(between, N2, N5)
    stage.destroy(N2, N3)
    await stage.interrupt_recovery(FIRST, N2, N3)
    await stage.try_recovery(N2, N3)


@_episode(archive=SMALL_BACKLOG)
async def named_shard(stage: EpisodeContext) -> None:
    """The operator recovers a shard with `--shard`. The archive has more of its log, but only the survivor has its child's
    range.
    """
    stage.stall_uploads(N1, N2, N3)
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N1)
    await stage.write()
    stage.expect_no_loss()
    await stage.elect(FIRST, N3)
    stage.partition(N1)
    await stage.elect(await stage.split(FIRST, HASH_SPACE // 2), N3)
    await stage.cut_log(FIRST)
    await stage.elect(FIRST, N2)
    stage.resume_uploads(N2)
    await stage.housekeep()
    await stage.ship()
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3, only=[SYSTEM_SHARD, FIRST])
    stage.resume_uploads(N1)


_episode(nodes=5)(plan_episodes.silent_newer_replica)
_episode()(plan_episodes.unknown_node_returns)
_episode(quiet=True, extra_ms=20_000.0)(plan_episodes.unknown_node_between_rounds)
_episode(quiet=True, extra_ms=20_000.0)(plan_episodes.unknown_node_within_round)
_episode(quiet=True, extra_ms=30_000.0)(plan_episodes.unknown_node_in_next_recovery)
_episode(quiet=True)(plan_episodes.node_known_by_gossip)
_episode()(plan_episodes.unknown_majority)
_episode(nodes=4, quiet=True, extra_ms=10_000.0)(election_episodes.majority_behind_split)
_episode(nodes=4, quiet=True, extra_ms=20_000.0)(election_episodes.empty_voter_elects)
_episode(nodes=4, quiet=True, extra_ms=20_000.0)(election_episodes.empty_voter_interrupted)
_episode(nodes=4, quiet=True, extra_ms=30_000.0)(election_episodes.empty_voter_after_fence)
_episode(nodes=7, replication_factor=5, quiet=True, extra_ms=20_000.0)(election_episodes.leader_of_empty_voters)
_episode(nodes=4, quiet=True, extra_ms=20_000.0)(election_episodes.majority_behind_moved_parent)
_episode(nodes=4, quiet=True, extra_ms=20_000.0)(election_episodes.moved_parent_interrupted)
_episode(nodes=4, quiet=True, extra_ms=20_000.0)(election_episodes.system_halted_with_quorum)
_episode(quiet=True, extra_ms=20_000.0)(remedy_episodes.system_halted_without_quorum)
_episode(quiet=True, extra_ms=20_000.0, truncates=True)(remedy_episodes.snapshot_from_halted)
_episode(quiet=True, extra_ms=20_000.0, truncates=True)(remedy_episodes.snapshot_from_diverged)
_episode(quiet=True, extra_ms=20_000.0, truncates=True)(remedy_episodes.snapshot_from_corrupt)
_episode(quiet=True, extra_ms=20_000.0, truncates=True)(remedy_episodes.system_blocked)
_episode(shards=2, quiet=True, extra_ms=30_000.0, truncates=True)(remedy_episodes.blocked_on_both_survivors)
_episode(nodes=4, shards=2, archive=PROMPT, quiet=True, extra_ms=20_000.0)(remedy_episodes.stopped_with_another_shard)
_diagnosis = partial(_episode, uses_archive=False, quiet=True, extra_ms=75_000.0)
_diagnosis()(diagnosis_episodes.status_without_node)
_diagnosis()(diagnosis_episodes.status_without_majority)
_diagnosis(archive=PROMPT)(diagnosis_episodes.status_with_newer_archive)
_diagnosis()(diagnosis_episodes.status_with_full_disk)
_diagnosis()(diagnosis_episodes.status_of_one_host)
_diagnosis(nodes=6, shards=2)(diagnosis_episodes.status_without_host)
_diagnosis(nodes=6, shards=2)(diagnosis_episodes.status_without_region)
_diagnosis(nodes=4, shards=2)(diagnosis_episodes.status_of_drawn_faults)
_diagnosis(archive=PROMPT)(diagnosis_episodes.status_during_replay)
_diagnosis(archive=PROMPT)(diagnosis_episodes.corrupt_voter_beside_learners)
_replication = partial(_episode, shards=2, extra_ms=120_000.0)
_replication(nodes=1, replication_factor=1)(replication_episodes.factor_one_to_three)
_replication(nodes=6)(replication_episodes.factor_three_to_five)
_replication(nodes=6, replication_factor=5)(replication_episodes.factor_five_to_three)
_replication(nodes=3)(replication_episodes.factor_three_to_one)
_replication(nodes=6, archive=PROMPT, quiet=True)(replication_episodes.raised_factor_restored)
_episode(nodes=4, archive=COLD)(plan_episodes.damaged_pack)
_episode(archive=FREQUENT_BASES)(plan_episodes.damaged_newest_bases)
_episode(archive=COLD)(plan_episodes.damaged_pack_of_base)
_episode(nodes=6, replication_factor=5, archive=COLD, uses_archive=False, quiet=True, extra_ms=10_000.0)(
    plan_episodes.reloaded_only_in_parent
)
_episode(shards=2, archive=PROMPT, quiet=True)(plan_episodes.disputed_end_of_log)
_episode(archive=PROMPT)(plan_episodes.damaged_end_of_log)
_episode(archive=TINY_LOGS, quiet=True, extra_ms=20_000.0)(plan_episodes.damaged_log_shipped_again)
_episode(archive=PROMPT, quiet=True)(plan_episodes.listed_log_missing)
_episode(archive=PROMPT, quiet=True)(plan_episodes.survivor_days_behind)
_episode(archive=ArchiveConfig(every_ms=100.0, base_every_ms=3_000.0), quiet=True)(plan_episodes.survivor_clock_corrected)
_episode(archive=ArchiveConfig(every_ms=100.0, base_every_ms=3_000.0), quiet=True)(plan_episodes.child_days_behind)
_episode(archive=SMALL_BACKLOG, uses_archive=False)(plan_episodes.overwritten_split)
_episode(archive=PROMPT)(range_episodes.archive_lost_after_cession)
_episode(archive=PROMPT)(range_episodes.cession_beside_heir)
_episode(archive=PROMPT)(range_episodes.learner_of_only_voter)
_episode(archive=PROMPT)(range_episodes.archive_lost_after_base)
_episode(archive=PROMPT)(range_episodes.named_parent)
_episode(archive=PROMPT)(range_episodes.orphaned_child)
_episode(archive=PROMPT)(survivor_episodes.padded_log)
_episode(archive=PROMPT)(survivor_episodes.unregistered_survivor)
_episode(archive=PROMPT, quiet=True)(survivor_episodes.two_unregistered_survivors)
_episode(archive=PROMPT)(survivor_episodes.unregistered_survivor_overtaken)
_episode(archive=PROMPT, uses_archive=False)(survivor_episodes.cut_before_fork)
_episode(quiet=True)(survivor_episodes.only_voter_loses_tail)
_episode(quiet=True)(survivor_episodes.only_voter_beside_learners)
_episode(quiet=True)(survivor_episodes.learner_ahead_of_only_voter)
_episode(quiet=True)(survivor_episodes.only_voter_readable_again)
_episode(quiet=True)(survivor_episodes.copy_behind_checkpoint)
_episode(quiet=True)(survivor_episodes.rerun_behind_checkpoint)
_episode(quiet=True)(survivor_episodes.reserve_beside_rebuilt_parent)
_episode(nodes=6, replication_factor=5, quiet=True, extra_ms=10_000.0)(copy_episodes.reserve_of_live_parent)
_episode(nodes=6, replication_factor=5, archive=PROMPT, quiet=True, extra_ms=10_000.0)(copy_episodes.reserve_ahead_of_archive)
_episode(nodes=4, quiet=True)(copy_episodes.reserve_set_aside)
_episode(nodes=4, quiet=True)(copy_episodes.reserve_not_invited)
_episode(nodes=4, quiet=True)(copy_episodes.ceded_range_lost)
_episode(nodes=4, archive=PROMPT, quiet=True)(copy_episodes.ceded_range_ahead_of_archive)
_episode(nodes=4, quiet=True)(copy_episodes.source_without_history)
_episode(quiet=True)(copy_episodes.reserve_with_unreadable_history)
_episode(quiet=True)(copy_episodes.source_lost_beside_corrupt)
_episode(quiet=True)(copy_episodes.source_lost_beside_diverged)
_episode(nodes=4, quiet=True)(copy_episodes.source_lost_beside_learner)
_episode(quiet=True)(copy_episodes.second_voter_without_history)
_episode(nodes=4, quiet=True)(copy_episodes.child_without_history)
_episode(nodes=4, archive=PROMPT, quiet=True)(copy_episodes.cession_behind_halt)
_episode(nodes=4, quiet=True)(copy_episodes.source_damaged_beside_reserve)
_episode(quiet=True)(copy_episodes.reserve_on_blank_node)
_episode(nodes=4, quiet=True, extra_ms=30_000.0)(history_episodes.move_after_history_gap)
_episode(nodes=4, quiet=True, extra_ms=30_000.0)(history_episodes.move_with_corrupt_history)
_episode(quiet=True, extra_ms=10_000.0)(history_episodes.recovery_during_handover)
_episode(quiet=True, extra_ms=30_000.0)(history_episodes.handover_beside_source)
_episode(archive=PROMPT, quiet=True, extra_ms=10_000.0)(history_episodes.base_during_handover)
_episode(archive=FREQUENT_BASES, quiet=True, extra_ms=30_000.0)(history_episodes.handover_to_loaded_child)
_episode(nodes=4, quiet=True, extra_ms=30_000.0)(history_episodes.erasure_in_history_gap)
_episode(archive=FREQUENT_BASES, quiet=True)(load_episodes.base_over_failed_replica)
_episode(archive=FREQUENT_BASES, quiet=True)(load_episodes.base_from_two_commands)
_episode(archive=FREQUENT_BASES, quiet=True)(load_episodes.base_from_equal_commands)
_episode(archive=PROMPT, quiet=True)(copy_episodes.base_after_confirmation)
_episode(archive=PROMPT, quiet=True)(copy_episodes.base_after_interruption)
_episode(nodes=5, quiet=True)(copy_episodes.corrupt_reserve_after_fork)
_episode(nodes=5, quiet=True)(copy_episodes.reserve_of_unknown_line)
_episode(archive=PROMPT, uses_archive=False, quiet=True)(copy_episodes.later_line_hidden)
_episode(nodes=4, quiet=True)(copy_episodes.split_over_corrupt_reserve)
_episode(quiet=True, extra_ms=10_000.0)(copy_episodes.split_over_lost_child)
_episode(quiet=True, extra_ms=10_000.0)(copy_episodes.split_over_corrupt_child)
_episode(nodes=4, archive=FREQUENT_BASES, quiet=True)(range_episodes.base_over_empty_parent)
_episode(nodes=4, archive=FREQUENT_BASES, quiet=True)(range_episodes.base_beside_empty_child)
_episode(nodes=4, quiet=True)(range_episodes.reserve_of_abandoned_child)
_episode(archive=FREQUENT_BASES, uses_archive=False, quiet=True)(archive_episodes.line_without_base_retained)
_episode(archive=FREQUENT_BASES, uses_archive=False, quiet=True, extra_ms=20_000.0, truncates=True)(
    retention_episodes.unrecorded_fork_retained
)
_episode(archive=FREQUENT_BASES, uses_archive=False, quiet=True)(archive_episodes.repeated_fork_retained)
_episode(archive=FREQUENT_BASES, uses_archive=False, quiet=True, extra_ms=15_000.0)(archive_episodes.abandoned_child_retained)
_episode(archive=FREQUENT_BASES, uses_archive=False, quiet=True, extra_ms=20_000.0, truncates=True)(
    archive_episodes.repeated_child_retained
)
_episode(archive=FREQUENT_BASES, uses_archive=False, quiet=True, extra_ms=20_000.0, truncates=True)(
    retention_episodes.silent_child_retained
)
_episode(archive=SMALL_LOGS, quiet=True)(timeline_episodes.lost_before_fork)
_episode(archive=SMALL_LOGS, quiet=True)(timeline_episodes.system_lost_before_fork)
_episode(archive=SMALL_LOGS, quiet=True)(timeline_episodes.base_before_fork)
_episode(archive=SMALL_LOGS, quiet=True)(timeline_episodes.reserve_before_fork)
_episode(nodes=4, archive=SMALL_LOGS, quiet=True)(timeline_episodes.child_lost_before_fork)
_episode(archive=TINY_LOGS, uses_archive=False, quiet=True)(timeline_episodes.reshipped_entries_damaged)
_episode(archive=PROMPT, uses_archive=False, quiet=True)(timeline_episodes.time_before_overwrite)
_episode(archive=PROMPT, uses_archive=False, quiet=True)(timeline_episodes.time_in_damaged_log)
_episode(archive=PROMPT, uses_archive=False, quiet=True)(timeline_episodes.time_in_reshipped_log)
_episode(archive=TINY_LOGS, uses_archive=False, quiet=True, extra_ms=10_000.0)(timeline_episodes.time_in_damaged_reshipped_log)
_episode(archive=PROMPT, uses_archive=False, quiet=True)(timeline_episodes.time_before_two_recoveries)
_episode(archive=PROMPT, uses_archive=False, quiet=True, extra_ms=25_000.0)(timeline_episodes.lines_out_of_order)
_episode(archive=PROMPT, uses_archive=False, quiet=True, extra_ms=25_000.0)(timeline_episodes.line_numbered_by_counter)
_episode(archive=PROMPT, quiet=True)(timeline_episodes.first_logs_of_boot_deleted)
_episode(archive=FREQUENT_BASES, uses_archive=False, quiet=True)(timeline_episodes.base_beyond_log)
_episode(archive=FREQUENT_BASES, uses_archive=False, quiet=True)(timeline_episodes.abandoned_child_needed)
_episode(archive=SMALL_BACKLOG, quiet=True)(timeline_episodes.split_after_gap)


# -- restores ----------------------------------------------------------------------------------------------------------------


@_episode(archive=PROMPT)
async def unarchived_recovery(stage: EpisodeContext) -> None:
    """A recovered cluster acknowledges commands, and is destroyed before the archive records the recovery."""
    await stage.write()
    await stage.write_in_epoch(1)  # the restore must replay these
    await stage.ship()
    await stage.complete_archive()
    stage.stall_uploads(*stage.world.first_names)
    stage.destroy(N2, N3)
    await stage.recover()
    await stage.write()
    await stage.write_in_epoch(1)
    stage.destroy_all()


@_episode(archive=SMALL_BACKLOG, uses_archive=False)
async def gap_after_recovery(stage: EpisodeContext) -> None:
    """A recovery abandons archived entries.

    The new timeline is archived with a gap and no base. Then all nodes are destroyed.
    """
    keys = [stage.key_in(FIRST)]
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N2)
    await stage.write(keys)
    await stage.complete_archive()
    stage.partition(N1)
    await stage.write(keys, times=BACKLOG_COMMANDS + 10)
    await stage.ship()
    stage.stall_uploads(N1)
    stage.destroy(N2, N3)
    await stage.recover()
    await stage.cut_log(FIRST)
    await stage.let_operator_work(lambda: stage.world.archives.has_gap)
    stage.stall_uploads(*stage.world.names, prefix=BASES)
    await stage.write(keys)
    await stage.ship()
    stage.destroy_all()


@_episode(shards=2, archive=PROMPT)
async def payment_in_flight(stage: EpisodeContext) -> None:
    """All nodes are destroyed when the archive has the receipt of a payment, but not the command that sent the payment."""
    payer, payee = stage.key_in(FIRST), stage.key_in(SECOND)
    await stage.elect(FIRST, N1)
    await stage.elect(SECOND, N2)
    await stage.write([payer, payee])
    await stage.complete_archive()
    stage.stall_uploads(N1)
    await stage.traffic.send(payer, "pay", stage.traffic.next_number(), payee=payee)
    await stage.ship()
    stage.destroy_all()


# -- splits that the archive has in part -------------------------------------------------------------------------------------

_episode(archive=PROMPT)(split_episodes.erasure_after_unarchived_split)
_episode(archive=PROMPT)(split_episodes.unannounced_shard)
_episode(nodes=4, archive=PROMPT)(split_episodes.parent_recovered_narrower)
_episode(archive=PROMPT, uses_archive=False)(split_episodes.erasure_in_abandoned_child)
_episode(nodes=5, archive=PROMPT)(split_episodes.erasure_shipped_by_child)
_episode(nodes=5, archive=PROMPT)(split_episodes.parent_without_base)
_episode(archive=PROMPT)(split_episodes.split_in_continued_log)
_episode(quiet=True)(split_episodes.route_to_lost_child)
_episode(nodes=6, archive=PROMPT, quiet=True)(overlap_episodes.stale_range_restored)
_episode(nodes=6, archive=PROMPT, quiet=True)(overlap_episodes.stale_range_recovered)
_episode(nodes=6, archive=PROMPT, quiet=True)(overlap_episodes.stale_range_of_unarchived_child)
_episode(nodes=6, archive=PROMPT, quiet=True)(overlap_episodes.child_archived_after_recovery)
_episode(nodes=6, archive=SMALL_BACKLOG, quiet=True)(overlap_episodes.stale_range_beside_gap)
_episode(archive=SMALL_BACKLOG, quiet=True)(overlap_episodes.erasure_before_orphan)
_episode(archive=PROMPT, quiet=True, extra_ms=10_000.0)(confirmation_episodes.lost_after_confirmed_erasure)
_episode(archive=SMALL_BACKLOG, quiet=True, extra_ms=10_000.0)(confirmation_episodes.unconfirmed_erasure_in_gap)
_episode(archive=FREQUENT_BASES, uses_archive=False, quiet=True)(erasure_episodes.expired_erasure_shipped_again)
_episode(archive=FREQUENT_BASES, uses_archive=False, quiet=True)(erasure_episodes.expired_erasure_after_restart)
_episode(archive=TINY_LOGS_AND_BASES, uses_archive=False, quiet=True)(erasure_episodes.expired_erasure_before_fork)
_episode(archive=TINY_LOGS_AND_BASES, uses_archive=False, quiet=True)(erasure_episodes.restarted_erasure_before_fork)
_episode(archive=TINY_LOGS_AND_BASES, uses_archive=False, quiet=True)(erasure_episodes.later_erasure_before_fork)
_episode(archive=SMALL_BACKLOG, uses_archive=False, quiet=True)(erasure_episodes.erasure_in_gap_shipped_again)
_episode(nodes=6, archive=SMALL_BACKLOG, uses_archive=False, quiet=True)(erasure_episodes.erasure_shipped_again_by_child)
_episode(archive=PROMPT, quiet=True)(overlap_episodes.commands_before_orphan)
_episode(archive=FREQUENT_BASES, quiet=True)(overlap_episodes.time_before_unlogged_base)
_episode(archive=FREQUENT_BASES, quiet=True)(overlap_episodes.base_after_unarchived_split)
_episode(archive=FREQUENT_BASES, uses_archive=False, quiet=True)(overlap_episodes.time_after_abandoned_base)
_episode(nodes=4, archive=PROMPT, uses_archive=False, quiet=True)(overlap_episodes.abandoned_child_in_map)
_episode(nodes=5, archive=PROMPT, uses_archive=False, quiet=True)(overlap_episodes.abandoned_child_recovered)
_episode(nodes=5, archive=TINY_LOGS, uses_archive=False, quiet=True)(overlap_episodes.lost_before_cession)
_episode(nodes=4, archive=PROMPT, uses_archive=False, quiet=True)(overlap_episodes.time_in_abandoned_line)


# -- the archive -------------------------------------------------------------------------------------------------------------


@_episode(archive=PROMPT)
async def archive_replaced(stage: EpisodeContext) -> None:
    """The nodes are restarted with another archive."""
    await stage.write()
    await stage.complete_archive()
    stage.world.stores.replace()
    stage.restart(N1, N2, N3)
    stage.world.archives.exchanged(emptied=False)
    await stage.complete_archive()


@_episode(archive=PROMPT)
async def archive_emptied(stage: EpisodeContext) -> None:
    """The archive is emptied while the nodes run."""
    await stage.write()
    await stage.complete_archive()
    stage.world.stores.bucket.objects.clear()
    stage.world.archives.exchanged(emptied=True)
    await stage.complete_archive()


_episode(archive=PROMPT)(archive_episodes.archive_copied)
_episode(archive=PROMPT, quiet=True)(archive_episodes.archive_used_again)
_episode(archive=PROMPT)(archive_episodes.rollback_before_restart)
_episode(archive=PROMPT)(archive_episodes.rollback_while_unreadable)
_episode(archive=PROMPT, quiet=True)(refill_episodes.refill_during_upload)
_episode(archive=PROMPT, quiet=True)(refill_episodes.refill_by_next_leader)
_episode(archive=PROMPT, quiet=True)(refill_episodes.refill_over_corrupt_marker)
_episode(archive=OLD_COMMANDS, quiet=True)(refill_episodes.refill_of_old_commands)
_episode(archive=PROMPT, quiet=True)(refill_episodes.corrupt_registration)
_episode(archive=SLOW_BASES)(archive_episodes.base_ahead_of_log)
_episode(archive=FREQUENT_BASES, quiet=True)(archive_episodes.time_after_unlogged_base)
_episode(archive=FREQUENT_BASES, quiet=True)(base_episodes.rewind_during_base)
_episode(shards=2, archive=FREQUENT_BASES, quiet=True)(base_episodes.parked_during_base)
_episode(archive=FREQUENT_BASES, quiet=True)(base_episodes.purge_during_base)
_episode(archive=OLD_CODE, quiet=True)(base_episodes.old_code_deleted)
_episode(archive=PROMPT, quiet=True, extra_ms=55_000.0)(expiry_episodes.withdrawn_expiry)
_episode(archive=COLD, quiet=True)(archive_episodes.packs_deleted)
_episode(archive=COLD, quiet=True)(archive_episodes.packs_torn)
_episode(archive=COLD, quiet=True)(archive_episodes.packs_of_another_history)
_episode(archive=PROMPT, quiet=True)(archive_episodes.code_in_parts_damaged)
_episode(archive=PROMPT, quiet=True)(archive_episodes.erasure_without_note)
_episode(archive=PROMPT, quiet=True)(archive_episodes.idle_base_damaged)
_episode(archive=PROMPT, quiet=True)(archive_episodes.oldest_logs_deleted)
_episode(archive=PROMPT)(archive_episodes.archive_emptied_slowly)
_episode(archive=COLD, quiet=True)(identity_episodes.leader_with_own_archive)
_episode(archive=PROMPT)(archive_episodes.file_named_again)
_episode(archive=PROMPT)(archive_episodes.old_file_named_again)
_episode(archive=PROMPT, quiet=True)(archive_episodes.file_ahead_of_log)
_episode(archive=SMALL_BACKLOG, quiet=True)(archive_episodes.file_in_covered_gap)
_episode(archive=SMALL_BACKLOG, quiet=True)(archive_episodes.file_before_first_log)
_episode(archive=PROMPT, quiet=True)(archive_episodes.file_of_unreadable_log)
_episode(archive=PROMPT, quiet=True)(archive_episodes.file_of_unreadable_base)
_episode(archive=FREQUENT_BASES)(archive_episodes.abandoned_base_retained)
_episode(archive=FREQUENT_BASES, quiet=True)(archive_episodes.damaged_base_retained)
_episode(archive=PROMPT)(archive_episodes.restore_after_heal)
_episode(archive=PROMPT)(archive_episodes.outvoted_survivor)
_episode(archive=PROMPT)(archive_episodes.uninformed_survivor)
_episode(archive=PROMPT, quiet=True, extra_ms=10_000.0)(archive_episodes.outvoted_beside_intact)
_episode(archive=PROMPT, quiet=True, extra_ms=10_000.0)(archive_episodes.outvoted_second_source)
_episode(archive=PROMPT, quiet=True)(identity_episodes.old_directories)
_episode(archive=PROMPT, quiet=True)(identity_episodes.directories_before_split)
_episode(archive=PROMPT)(identity_episodes.second_cluster)
_episode(archive=PROMPT, quiet=True)(identity_episodes.foreign_archive)
_episode(archive=PROMPT, quiet=True)(identity_episodes.unread_foreign_archive)
_episode(archive=PROMPT, quiet=True)(identity_episodes.foreign_archive_lost_log)
_episode(archive=PROMPT, quiet=True)(identity_episodes.restored_node_lost)
_episode(archive=COLD, quiet=True, extra_ms=10_000.0)(cold_episodes.link_behind_offload)
_episode(archive=COLD, quiet=True, extra_ms=10_000.0)(cold_episodes.heal_of_cold_document)
_episode(archive=COLD, quiet=True, extra_ms=10_000.0)(cold_episodes.pack_under_mount_point)
_episode(nodes=5, archive=PROMPT, uses_archive=False, quiet=True)(overlap_episodes.younger_child_at_same_hash)
_episode(nodes=5, archive=PROMPT, uses_archive=False, quiet=True)(overlap_episodes.orphan_at_abandoned_hash)
_episode(nodes=4, archive=SMALL_BACKLOG, uses_archive=False, quiet=True)(overlap_episodes.abandoned_child_after_erasure)
_episode(nodes=4, archive=SMALL_BACKLOG, uses_archive=False, quiet=True, extra_ms=5_000.0)(
    overlap_episodes.abandoned_child_as_last_resort
)
_episode(nodes=6, archive=PROMPT, quiet=True)(overlap_episodes.stale_range_after_erasure)
_episode(nodes=4, archive=PROMPT, quiet=True)(overlap_episodes.stale_range_beside_late_log)
_episode(nodes=6, archive=PROMPT, quiet=True)(overlap_episodes.stale_range_beside_missing_base)
_episode(nodes=6, archive=PROMPT, quiet=True, extra_ms=10_000.0)(overlap_episodes.stale_range_beside_corrupt_base)
_episode(nodes=6, archive=PROMPT, quiet=True, extra_ms=10_000.0)(overlap_episodes.ceded_range_after_two_forks)
_episode(nodes=5, archive=FREQUENT_BASES, quiet=True, extra_ms=10_000.0)(overlap_episodes.corrupt_base_of_parent)
_episode(nodes=5, archive=PROMPT, quiet=True, extra_ms=10_000.0)(overlap_episodes.abandoned_child_survives)
_episode(nodes=5, archive=PROMPT, quiet=True, extra_ms=10_000.0)(overlap_episodes.abandoned_child_has_quorum)
_episode(nodes=5, archive=PROMPT, quiet=True, extra_ms=10_000.0)(overlap_episodes.abandoned_child_beside_heir)
_episode(nodes=6, archive=PROMPT, quiet=True, extra_ms=20_000.0)(overlap_episodes.stale_range_beside_second_copy)
_episode(nodes=5, archive=SMALL_BACKLOG, quiet=True)(overlap_episodes.state_before_erasure)
_episode(nodes=5, archive=FREQUENT_BASES, quiet=True, extra_ms=40_000.0)(overlap_episodes.unrecorded_shard_id)
_episode(archive=PROMPT, quiet=True, extra_ms=10_000.0)(rerun_episodes.child_behind_halt)
_episode(archive=PROMPT, quiet=True, extra_ms=10_000.0)(rerun_episodes.rerun_without_archive)
_episode(quiet=True, extra_ms=10_000.0)(rerun_episodes.shard_id_without_lost_node)
_episode(quiet=True, extra_ms=10_000.0)(rerun_episodes.shard_id_at_repeated_fork)
_episode(archive=PROMPT, uses_archive=False, quiet=True, extra_ms=10_000.0)(rerun_episodes.archive_at_repeated_fork)
_episode(quiet=True, extra_ms=10_000.0)(rerun_episodes.split_before_record)
_episode(nodes=4, archive=PROMPT, uses_archive=False, quiet=True, extra_ms=10_000.0)(
    upgrade_episodes.isolation_at_repeated_fork
)
_episode(nodes=5, archive=FREQUENT_BASES, quiet=True, extra_ms=10_000.0)(overlap_episodes.erasure_in_sibling)
_episode(nodes=6, archive=PROMPT, quiet=True, extra_ms=10_000.0)(overlap_episodes.child_unknown_to_survivor)
_episode(archive=PROMPT, quiet=True)(overlap_episodes.archive_after_interruption)
_episode(nodes=5, archive=PROMPT, quiet=True, extra_ms=10_000.0)(ancestor_episodes.rerun_after_base_of_parent)
_episode(nodes=5, quiet=True, extra_ms=10_000.0)(ancestor_episodes.corrupt_reserve_behind_busy_parent)
_episode(nodes=6, quiet=True, extra_ms=20_000.0)(ancestor_episodes.grandchild_behind_recovered_parent)
_episode(nodes=4, archive=SMALL_BACKLOG, quiet=True, extra_ms=20_000.0)(removal_episodes.survivor_beside_loaded_base)
_episode(archive=PROMPT, quiet=True, extra_ms=20_000.0)(removal_episodes.unknown_node_meets_loaded_base)
_episode(quiet=True, extra_ms=20_000.0)(removal_episodes.later_line_readable_again)
_episode(quiet=True, extra_ms=60_000.0)(unsurveyed_episodes.unknown_node_with_earlier_fence)
_episode(quiet=True, extra_ms=40_000.0)(unsurveyed_episodes.unknown_node_with_lost_logs)
_episode(nodes=4, archive=PROMPT, quiet=True, extra_ms=40_000.0)(unsurveyed_episodes.loaded_base_meets_corrupt_voter)
_episode(nodes=4, archive=PROMPT, quiet=True, extra_ms=40_000.0)(unsurveyed_episodes.revived_reserve_awaits_base)
_episode(nodes=4, archive=PROMPT, quiet=True, extra_ms=40_000.0)(unsurveyed_episodes.extended_reserve_meets_corrupt_voter)
_episode(nodes=5, archive=PROMPT, quiet=True, extra_ms=40_000.0)(unsurveyed_episodes.revived_learner_meets_corrupt_voter)
_episode(nodes=4, quiet=True, extra_ms=40_000.0)(removal_episodes.replaced_voter_meets_corrupt_voter)
_episode(nodes=5, quiet=True, extra_ms=40_000.0)(removal_episodes.lost_log_of_lost_child)
_episode(nodes=5, quiet=True, extra_ms=40_000.0)(removal_episodes.snapshot_over_lost_child)
_episode(nodes=5, quiet=True, extra_ms=40_000.0)(lagging_episodes.full_disk_hides_lost_child)
_episode(nodes=5, quiet=True, extra_ms=40_000.0)(lagging_episodes.stopping_last_copy_of_lost_child)
_episode(nodes=5, archive=PROMPT, quiet=True, extra_ms=40_000.0)(lagging_episodes.checkpoint_hides_archived_parent)
_episode(nodes=5, archive=PROMPT, uses_archive=False, quiet=True, extra_ms=20_000.0)(
    ancestor_episodes.archive_ahead_of_unapplied_cession
)
_episode(nodes=5, archive=SMALL_BACKLOG, quiet=True, extra_ms=20_000.0)(ancestor_episodes.parent_with_only_narrow_base)
_episode(nodes=5, archive=PROMPT, uses_archive=False, quiet=True, extra_ms=20_000.0)(
    ancestor_episodes.archive_just_ahead_of_unapplied_cession
)
_episode(nodes=5, archive=PROMPT, uses_archive=False, quiet=True, extra_ms=20_000.0)(
    ancestor_episodes.rerun_before_unapplied_cession
)
_episode(quiet=True, extra_ms=40_000.0)(ancestor_episodes.abandoned_child_with_quorum)
_episode(quiet=True, extra_ms=40_000.0)(ancestor_episodes.abandoned_child_behind_new_split)
_episode(quiet=True, extra_ms=40_000.0)(ancestor_episodes.abandoned_child_beside_live_parent)
_episode(quiet=True, extra_ms=60_000.0)(ancestor_episodes.abandoned_child_beside_short_log)
_episode(archive=SMALL_BACKLOG, quiet=True, extra_ms=30_000.0)(ancestor_episodes.late_parent_beside_loaded_child)
_episode(quiet=True, extra_ms=40_000.0)(removal_episodes.lost_log_meets_corrupt_voters)
_episode(quiet=True, extra_ms=40_000.0)(removal_episodes.lost_log_awaits_snapshot)
_episode(archive=PROMPT, uses_archive=False, quiet=True, extra_ms=40_000.0)(ancestor_episodes.abandoned_timeline_with_quorum)
_episode(archive=PROMPT, uses_archive=False, quiet=True, extra_ms=40_000.0)(
    ancestor_episodes.abandoned_timeline_without_archive
)
_episode(archive=PROMPT, uses_archive=False, quiet=True, extra_ms=40_000.0)(ancestor_episodes.abandoned_child_responds_late)
_episode(nodes=5, archive=PROMPT, uses_archive=False, quiet=True, extra_ms=20_000.0)(
    ancestor_episodes.baseless_log_ahead_of_unapplied_cession
)
_episode(nodes=5, quiet=True, extra_ms=40_000.0)(removal_episodes.learner_splits_off_lost_child)
_episode(quiet=True, extra_ms=40_000.0)(removal_episodes.unreadable_log_awaits_snapshot)
_episode(nodes=5, quiet=True, extra_ms=40_000.0)(removal_episodes.unreadable_log_of_lost_child)
_episode(nodes=5, archive=PROMPT, uses_archive=False, quiet=True, extra_ms=20_000.0)(
    ancestor_episodes.corrupt_cession_hides_archived_child
)


_episode(archive=TINY_LOGS, quiet=True, extra_ms=20_000.0)(restored_episodes.restored_log_partly_shipped)
