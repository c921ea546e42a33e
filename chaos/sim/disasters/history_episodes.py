"""Episodes in which a recovery leaves one copy of some command history. `episodes.py` registers them."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

from chaos.checkers.violation import Violation
from chaos.sim.disasters.injector import LOOK_S, until
from cluster.errors import ClusterError
from cluster.ids import NodeId, ShardId
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext
    from cluster.node.core.node_core import NodeCore

N1, N2, N3, N4 = (NodeId(f"n{number}") for number in range(1, 5))
FIRST = ShardId(1)


async def move_after_history_gap(stage: EpisodeContext) -> None:
    """The only survivor has a gap in its command history. After the recovery, its replica is moved to another node."""
    node, shard = stage.world.nodes[N1], await _split_off_history(stage)
    stage.ignore_history(N1)
    stage.postpone_rebuilds(N1)
    node.ask(lambda core, _: core.replicas[shard].found_unreadable("asked for by the simulation", core._turn))
    await stage.write(times=2)
    stage.resume_rebuilds(N1)
    await until(lambda: node.core.replicas[shard].stored.lacking is not None)
    await stage.write()
    await _recover_and_move(stage, shard, _rows(stage, N1, shard))


async def move_with_corrupt_history(stage: EpisodeContext) -> None:
    """Like `move_after_history_gap`, but the survivor's history is complete except for one corrupt row."""
    world, shard = stage.world, await _split_off_history(stage)
    rows = _rows(stage, N1, shard)
    world.nodes[N1].disk.flip_bit(
        Family.HISTORY, world.streams.named("disasters/damage"), [keys.history_shard(shard) + min(rows)]
    )
    await _recover_and_move(stage, shard, rows - {min(rows)})


async def recovery_during_handover(stage: EpisodeContext) -> None:
    """Both survivors are still handing history over to a child. The parent continues on one, and the child on the other."""
    executors = [stage.world.nodes[name].core.replica_set.splits for name in (N1, N2)]
    await stage.elect(FIRST, N3)
    await stage.write()
    await stage.housekeep()  # both followers have applied these entries
    rows = _rows(stage, N1, FIRST)
    for name, each in zip((N1, N2), executors, strict=True):
        stage.ignore_history(name)
        setattr(each, "_erase", lambda *_: None)  # noqa: B010
    child = await stage.split(FIRST, HASH_SPACE // 2)
    moved = {row for row in rows if keys.history_document_of(row).key in stage.keys_in(child)}
    for shard, behind in ((FIRST, N1), (child, N2)):
        await stage.elect(shard, N3)
        await stage.demote_followers(shard)
        stage.ignore_entries(behind, shard, after=stage.world.nodes[behind].core.replicas[shard].raft.last_index)
    await stage.write()
    await stage.housekeep()  # the other learner has received these entries
    stage.destroy(N3)
    await stage.try_recovery(N3)
    await stage.housekeep()  # both have learned of the removals
    stage.restart(N1, N2)
    await stage.housekeep()
    _expect_rows(stage, (await stage.leader(child)).name, child, moved)


async def handover_beside_source(stage: EpisodeContext) -> None:
    """The child's source cannot inherit its history. Only the other survivor has it, and is still handing it over."""
    await stage.elect(FIRST, N3)
    await stage.write()
    await stage.housekeep()  # both followers have applied these entries
    rows = _rows(stage, N2, FIRST)
    for name in (N1, N2):
        stage.ignore_history(name)
        setattr(stage.world.nodes[name].core.replica_set.splits, "_erase", lambda *_: None)  # noqa: B010
    child = await stage.split(FIRST, HASH_SPACE // 2)
    moved = {row for row in rows if keys.history_document_of(row).key in stage.keys_in(child)}
    for shard in (FIRST, child):
        await stage.elect(shard, N3)
        await stage.demote_followers(shard)
    stage.ignore_entries(N2, child, after=stage.world.nodes[N2].core.replicas[child].raft.last_index)
    await stage.write()
    await stage.housekeep()  # N1 has received these entries
    stage.destroy(N3)
    stage.world.nodes[N1].ask(lambda core, _: core.replicas[FIRST].found_unreadable("asked for by the simulation", core._turn))
    caution = await _caution(stage, child, N3)
    await stage.try_recovery(N3)
    await stage.housekeep()  # both have learned of the removals
    stage.restart(N1, N2)
    await stage.add_voter(child, N2)
    await until(lambda: not stage.world.nodes[N2].core.replica_set.recovery._held.reserved)
    if "command history" not in caution:
        _expect_rows(stage, N2, child, moved)


async def base_during_handover(stage: EpisodeContext) -> None:
    """The archive replaces a corrupt parent that has not handed over its history. The child keeps its quorum."""
    child, moved = await _split_without_handover(stage)
    await stage.elect(child, N1)
    await stage.demote_followers(child)
    await stage.complete_archive()
    await stage.write()
    await _replace_from_archive(stage, FIRST)
    _expect_rows(stage, N1, child, moved)
    stage.restart(N1)


async def handover_to_loaded_child(stage: EpisodeContext) -> None:
    """A base that follows an erasure replaces a corrupt child. Its parent has yet to hand over the erased rows."""
    child, moved = await _split_without_handover(stage)
    key = stage.key_in(child)
    erased = {row for row in moved if keys.history_document_of(row).key == key}
    await stage.erase_history(key)
    for _ in range(3):
        await stage.write([key], times=8)
        await stage.housekeep()  # the child starts a base
    if "erasures" in await _replace_from_archive(stage, child):
        await stage.erase_history(key)
        await stage.housekeep()  # the erasure is stored
    if erased & _rows(stage, N1, child):
        raise Violation("losses", f"the erasure of {key} is undone without a warning")
    stage.restart(N1)


async def erasure_in_history_gap(stage: EpisodeContext) -> None:
    """The only survivor has skipped an erasure through a snapshot, and still has the erased rows."""
    node, shard = stage.world.nodes[N1], await _split_off_history(stage)
    key = stage.key_in(shard)
    erased = {row for row in _rows(stage, N1, shard) if keys.history_document_of(row).key == key}
    stage.ignore_history(N1)
    stage.postpone_rebuilds(N1)
    node.ask(lambda core, _: core.replicas[shard].found_unreadable("asked for by the simulation", core._turn))
    await stage.erase_history(key)
    await stage.write()
    stage.resume_rebuilds(N1)
    await until(lambda: node.core.replicas[shard].stored.lacking is not None)
    await stage.write()
    stage.destroy(N2, N3)
    caution = await _caution(stage, shard, N2, N3)
    await stage.try_recovery(N2, N3)
    await stage.add_voter(shard, N4)
    await until(lambda: not stage.world.nodes[N4].core.replicas[shard].stored.expects_history)
    if "erasures" in caution:
        await stage.erase_history(key)
        await stage.housekeep()  # both voters have applied it
    if holders := [name for name in (N1, N4) if erased & _rows(stage, name, shard)]:
        raise Violation("losses", f"the erasure of {key} is undone on {' and '.join(holders)} without a warning")
    stage.restart(N1)


async def _caution(stage: EpisodeContext, shard: ShardId, *lost: NodeId, archive: bool = False) -> str:
    """Return the warnings of a dry run about one shard."""
    plan = await stage.dry_run(*lost, only=frozenset(), archive=archive)
    return next(each.caution for each in plan.shards if each.shard == shard)


async def _split_without_handover(stage: EpisodeContext) -> tuple[ShardId, set[bytes]]:
    """Split the first shard, and pause the handover on N1. Return the child and the rows that it is to inherit."""
    await stage.elect(FIRST, N3)
    await stage.write()
    await stage.housekeep()  # N1 has applied these entries
    rows = _rows(stage, N1, FIRST)
    stage.ignore_history(N1)
    setattr(stage.world.nodes[N1].core.replica_set.splits, "_erase", lambda *_: None)  # noqa: B010
    child = await stage.split(FIRST, HASH_SPACE // 2)
    return child, {row for row in rows if keys.history_document_of(row).key in stage.keys_in(child)}


async def _replace_from_archive(stage: EpisodeContext, shard: ShardId) -> str:
    """Recover a shard whose only survivor, N1, is corrupt. Then finish the paused handover, and return the plan's warnings."""
    node = stage.world.nodes[N1]
    await stage.ship()
    stage.destroy(N2, N3)
    node.ask(lambda core, _: core.replicas[shard].found_unreadable("asked for by the simulation", core._turn))
    caution = await _caution(stage, shard, N2, N3, archive=True)
    await stage.try_recovery(N2, N3)
    vars(node.core.replica_set.splits).pop("_erase", None)
    await until(lambda: node.core.replicas[FIRST].stored.leaving is None)
    return caution


async def _split_off_history(stage: EpisodeContext) -> ShardId:
    """Return a new shard with history from its parent, which later replicas cannot rebuild from the log."""
    await stage.write(times=2)
    child = await stage.split(FIRST, HASH_SPACE // 2)
    await stage.elect(child, N2)
    await stage.housekeep()  # the history is handed over
    return child


async def _recover_and_move(stage: EpisodeContext, shard: ShardId, rows: set[bytes]) -> None:
    """Recover a shard on N1, and move it to N4. Fail unless N4 then has these history rows."""
    stage.destroy(N2, N3)
    await stage.try_recovery(N2, N3)
    await stage.add_voter(shard, N4)
    await stage.elect(shard, N4)

    def remove(core: NodeCore, now_ms: float) -> None:
        with suppress(ClusterError):
            core.replica_set.changes.move_step(shard, N1, None, now_ms)

    source = stage.world.nodes[N1].core.replicas[shard].replica
    while (source, N1) in (leader := await stage.leader(shard)).core.replicas[shard].raft.configuration.places:
        leader.ask(remove)
        await asyncio.sleep(LOOK_S)
    _expect_rows(stage, N4, shard, rows)
    stage.restart(N1)


def _rows(stage: EpisodeContext, name: NodeId, shard: ShardId) -> set[bytes]:
    """Return the names of a replica's history rows."""
    prefix = keys.history_shard(shard)
    return {key.removeprefix(prefix) for key in stage.world.nodes[name].disk.keys(Family.HISTORY) if key.startswith(prefix)}


def _expect_rows(stage: EpisodeContext, name: NodeId, shard: ShardId, rows: set[bytes]) -> None:
    if missing := rows - _rows(stage, name, shard):
        raise Violation("losses", f"shard {shard} has lost {len(missing)} of {len(rows)} history rows without a warning")
