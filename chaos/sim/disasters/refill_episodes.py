"""Episodes in which a node uploads objects again that the store has lost or corrupted. `episodes.py` registers them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

from chaos.checkers.disasters.archives import NOTICE_MS
from chaos.checkers.violation import Violation
from chaos.plans.journal import SPACE
from chaos.sim.disasters.archive_episodes import FIRST, KEY, N1, N2, N3
from chaos.sim.disasters.injector import until
from cluster.ids import DocumentId, LogIndex
from cluster.shard.archive.history import HistoryPosition, history_folder, parse_history_name
from cluster.shard.archive.names import BASES, ERASED, HISTORY, LOGS, node_name
from cluster.shard.archive_progress import LogHold

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext
    from cluster.node.core.archiving.archiver import Archiver


class _WholeLog(LogHold):
    """A hold that prevents all truncation, as if the log were still short."""

    __slots__ = ()

    def floor(self, wanted: LogIndex) -> LogIndex:
        return LogIndex(0)


async def refill_during_upload(stage: EpisodeContext) -> None:
    """A log object that was in flight when its leader started over arrives afterward."""
    await _lose_erasure(stage)
    await _check_erasure(stage)


async def refill_by_next_leader(stage: EpisodeContext) -> None:
    """Before the leader has shipped anything again, a follower that has truncated the erasure takes over."""
    await _lose_erasure(stage)
    await stage.elect(FIRST, N2)
    await _check_erasure(stage)


async def refill_over_corrupt_marker(stage: EpisodeContext) -> None:
    """The store loses the log and corrupts an erasure marker, which the leader then uploads again."""
    world, objects = stage.world, stage.world.stores.bucket.objects
    hold = await _keep_whole_log(stage)
    await stage.erase_history(KEY)
    await stage.ship()
    (marker,) = [path for path in objects if f"/{ERASED}" in path]
    intact, refills, through = objects[marker], hold.archived.refills, hold.archived.through
    objects[marker] = intact[:-1]
    for path in [path for path in objects if f"/{LOGS}" in path]:
        del objects[path]
    world.archives.exchanged(emptied=False)
    await _check_archiving(stage, lambda: hold.archived.refills > refills and hold.archived.through >= through)
    hold.__class__, objects[marker] = LogHold, intact
    await stage.complete_archive()


async def refill_of_old_commands(stage: EpisodeContext) -> None:
    """The archive is emptied after a node has uploaded only some of the old commands that it is about to delete."""
    world, objects = stage.world, stage.world.stores.bucket.objects
    folder = history_folder(world.machines.cluster.hex(), DocumentId(SPACE, KEY))
    history = world.nodes[N1].core.replicas[FIRST].stored.history

    def archived() -> list[HistoryPosition]:
        names = [parse_history_name(path.partition("/")[2]) for path in objects if folder in path]
        return [name.start for name in names if name is not None and name.node == N1]

    def first_on_disk() -> HistoryPosition:
        row = history.first(DocumentId(SPACE, KEY))
        assert row is not None, "the last command is never deleted"
        return row.first

    stage.stall_uploads(N1, prefix=HISTORY)
    await stage.write([KEY], times=8)
    await asyncio.sleep(world.scenario.history_ms / 1000)
    await stage.housekeep()
    stage.resume_uploads(N1)
    await until(lambda: len(archived()) > 1, every_s=0.0002)
    stage.stall_uploads(N1, prefix=HISTORY)
    await stage.ship()
    first, earlier = first_on_disk(), _archiver(stage).identity.id
    objects.clear()
    world.archives.exchanged(emptied=True)
    await until(lambda: _archiver(stage).identity.id not in (b"", earlier))
    stage.resume_uploads(N1)
    await until(lambda: first_on_disk() > first)
    if first not in archived():
        raise Violation("archives", f"{N1} has deleted old commands of {KEY} that the archive does not have")


async def corrupt_registration(stage: EpisodeContext) -> None:
    """A node restarts while the archive's record of its data directory is corrupt. The operator deletes that object."""
    world, objects = stage.world, stage.world.stores.bucket.objects
    await stage.complete_archive()
    path = f"{world.machines.cluster.hex()}/{node_name(N1)}"
    objects[path] = objects[path][:-1]
    stage.restart(N1)
    await _check_archiving(stage, lambda: "delete it" in _archiver(stage).trouble)
    del objects[path]
    await _check_archiving(stage, lambda: _archiver(stage).owns_archive)


def _archiver(stage: EpisodeContext) -> Archiver:
    archiver = stage.world.nodes[N1].core.archiver
    assert archiver is not None, "the episode has an archive"
    return archiver


async def _check_archiving(stage: EpisodeContext, done: Callable[[], bool]) -> None:
    """Wait until `done` returns true, and check that N1 does not stop archiving. A recovery would then reject the archive."""
    await until(lambda: done() or bool(_archiver(stage).ended))
    if why := _archiver(stage).ended:
        raise Violation("archives", f"a node mistakes a corrupt object for foreign data: {why}")


async def _keep_whole_log(stage: EpisodeContext) -> LogHold:
    """Make N1 a leader that truncates nothing, archive a command, and return the leader's hold."""
    await stage.elect(FIRST, N1)
    hold = stage.world.nodes[N1].core.replicas[FIRST].archive
    assert hold is not None, "the episode has an archive"
    hold.__class__ = _WholeLog
    await stage.write([KEY])
    await stage.complete_archive()
    return hold


async def _lose_erasure(stage: EpisodeContext) -> None:
    """Roll the store back to before an erasure while all uploads hang, and wait until N1 has started over."""
    world, objects = stage.world, stage.world.stores.bucket.objects
    hold = await _keep_whole_log(stage)
    before = set(objects)
    await stage.erase_history(KEY)
    erased = world.nodes[N1].core.replicas[FIRST].applied
    while world.nodes[N2].core.replicas[FIRST].raft.snapshot.index < erased:
        await stage.write([KEY], times=8)
        await stage.ship()
    stage.stall_uploads(N1, N2, N3)
    await stage.write([KEY])
    await stage.ship()
    refills = hold.archived.refills
    for path in objects.keys() - before:
        del objects[path]
    await until(lambda: hold.archived.refills > refills)
    hold.__class__ = LogHold
    world.archives.exchanged(emptied=False)


async def _check_erasure(stage: EpisodeContext) -> None:
    world = stage.world

    def is_handled() -> bool:
        return world.archives.has_gap or any(f"/{ERASED}" in path for path in world.stores.bucket.objects)

    stage.stall_uploads(N1, N2, N3, prefix=BASES)  # a base ends the warning
    until_ms = world.now_ms + NOTICE_MS
    await stage.let_operator_work(lambda: is_handled() or world.now_ms >= until_ms)
    if not is_handled():
        raise Violation("archives", "an erasure that the store lost is not shipped again, and `moot status` reports no gap")
    stage.resume_uploads(N1, N2, N3)
    await stage.complete_archive()
