"""Episodes in which the store loses an erasure, and a leader with its whole log starts over. `episodes.py` registers them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.disasters.archives import NOTICE_MS
from chaos.checkers.violation import Violation
from chaos.sim.disasters.archive_episodes import FIRST, KEY, N1, N2, N3
from chaos.sim.disasters.strikes import until
from cluster.archive.names import BASES, ERASED
from cluster.ids import LogIndex
from cluster.shard.archived import LogHold

if TYPE_CHECKING:
    from chaos.sim.disasters.stage import Stage


class _WholeLog(LogHold):
    """A hold that prevents all truncation, as if the log were still short."""

    __slots__ = ()

    def floor(self, wanted: LogIndex) -> LogIndex:
        return LogIndex(0)


async def refill_during_upload(stage: Stage) -> None:
    """A log object that was in flight when its leader started over arrives afterward."""
    await _lose_erasure(stage)
    await _check_erasure(stage)


async def refill_by_next_leader(stage: Stage) -> None:
    """Before the leader has shipped anything again, a follower that has truncated the erasure takes over."""
    await _lose_erasure(stage)
    await stage.elect(FIRST, N2)
    await _check_erasure(stage)


async def _lose_erasure(stage: Stage) -> None:
    """Roll the store back to before an erasure while all uploads hang, and wait until N1 has started over."""
    world, objects = stage.world, stage.world.stores.bucket.objects
    await stage.elect(FIRST, N1)
    leader = world.nodes[N1].core.replicas[FIRST]
    hold = leader.archive
    assert hold is not None, "the episode has an archive"
    hold.__class__ = _WholeLog
    await stage.write([KEY])
    await stage.complete_archive()
    before = set(objects)
    await stage.erase_history(KEY)
    erased = leader.applied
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


async def _check_erasure(stage: Stage) -> None:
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
