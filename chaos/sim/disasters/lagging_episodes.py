"""Episodes in which the last copy of a lost child is in a lagging copy of its parent. `episodes.py` registers them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.violation import Violation
from chaos.plans.journal import SPACE
from chaos.sim.disasters.injector import until
from chaos.sim.disasters.removal_episodes import FIRST, MIDDLE, N1, N2, N5, _fill_first, _lose_child
from chaos.sim.disasters.survivor_episodes import damage_entry, restart_after
from chaos.sim.disasters.traffic import KEYS
from cluster.errors import NodeAlive, QuorumStands
from cluster.ids import LogIndex
from cluster.node.core.node_core import NodeCore
from cluster.shard.map.hashing import HASH_SPACE, key_hash
from cluster.tools.admin.recovery import Recovery

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext


async def full_disk_hides_lost_child(stage: EpisodeContext) -> None:
    """Like `snapshot_over_lost_child`, but N1 has no space for the snapshot. A recovery must not overlook the child."""
    await _lag_behind_lost_child(stage)
    error = await stage.try_recovery(N5)
    if isinstance(error, QuorumStands):
        raise Violation("repairs", f"the child has no replica, but the recovery reports: {error.message}")
    if stage.world.nodes[N1].no_room:
        raise Violation("repairs", f"the recovery does not ask for disk space on {N1}")


async def stopping_last_copy_of_lost_child(stage: EpisodeContext) -> None:
    """Like `full_disk_hides_lost_child`, but the operator previews a recovery without N1, which has the child's last copy."""
    await _lag_behind_lost_child(stage)
    try:
        await Recovery(stage.world.machines.routes, frozenset({N1, N5})).plan()
    except NodeAlive as error:
        if "best copy" not in error.message:
            raise Violation(
                "losses", f"{N1} has the last copy of the child, but the preview reports: {error.message}"
            ) from None
    stage.world.nodes[N1].no_room = ""


async def _lag_behind_lost_child(stage: EpisodeContext) -> None:
    """Lose a child whose split N1 has missed. N1 then runs, but its full disk keeps it from catching up with the parent."""
    node = stage.world.nodes[N1]
    await _fill_first(stage, N2)
    await stage.housekeep()  # N1 has synced all commands
    stage.partition(N1)
    behind = node.core.replicas[FIRST].raft.last_index
    node.no_room = "the disk has no room (asked for by the simulation)"
    await _lose_child(stage)
    stage.partition(N1)
    while (await stage.leader(FIRST)).core.replicas[FIRST].raft.snapshot.index <= behind:
        await stage.write(stage.keys_in(FIRST))
        (await stage.leader(FIRST)).ask(lambda core, now_ms: core.replicas[FIRST].compactor.cut_old_log(now_ms, core._turn))
    stage.end_partitions()
    for _ in range(5):
        await stage.housekeep()
    assert node.core.replicas[FIRST].cache.interval[1] == HASH_SPACE, "N1 still has the child's documents"


async def _until_applied(stage: EpisodeContext) -> None:
    applied = (await stage.leader(FIRST)).core.replicas[FIRST].applied
    await until(lambda: stage.world.nodes[N1].core.replicas[FIRST].applied >= applied)


async def checkpoint_hides_archived_parent(stage: EpisodeContext) -> None:
    """A lost child has a reserve with a corrupt entry and one later checkpoint. The archive ends between the two."""
    world, node = stage.world, stage.world.nodes[N1]
    behind, ahead = [key for key in KEYS if key_hash(SPACE, key) >= MIDDLE][:2]
    await _fill_first(stage, N2)
    await stage.complete_archive()
    await _until_applied(stage)
    node.core.replicas[FIRST].cache.writes_checkpoints = False  # until N1 restarts, it saves only what the script asks for
    node.ask(lambda core, now_ms: core.replicas[FIRST].checkpoint(core._turn))
    await stage.ship()
    first_unsaved = LogIndex(node.core.replicas[FIRST].applied + 1)
    await stage.write([behind], times=2)
    archived = (await stage.leader(FIRST)).core.replicas[FIRST].applied
    await stage.ship()
    stage.stall_uploads(*world.names)
    await stage.write([ahead], times=3)
    await _until_applied(stage)

    def save(core: NodeCore, now_ms: float) -> None:
        cache = core.replicas[FIRST].cache
        for live in [live for live in cache.unsaved.values() if live.id == (SPACE, ahead)]:
            cache.save(live, core._turn.batch)

    node.ask(save)
    await stage.housekeep()  # N1 has synced the checkpoint
    stage.partition(N1)
    await restart_after(stage, lambda: damage_entry(stage, first_unsaved))
    await _lose_child(stage)
    await stage.housekeep()
    (copy,) = [each for each in node.core.replica_set.recovery._survivors.copies(FIRST) if each.reserve]
    assert copy.last_index < archived < copy.saved, "the archive ends between the log and the checkpoint"
    for each in (await stage.dry_run(N5, only=frozenset(), archive=True)).shards:
        if each.kept[1] < archived and "archive has" not in each.caution:
            what = f"keeps shard {each.shard} up to {each.kept[1]}, but the archive has it up to {archived}"
            raise Violation("losses", f"the plan {what}, but warns only: {each.caution}")
    stage.use_archive()
    stage.resume_uploads(*world.names)
