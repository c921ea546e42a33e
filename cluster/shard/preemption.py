"""Finishes the commands and reads that have paused, one time slice per turn, while their shard goes on without them.

A document is busy from the first pause of its commands in an entry until they have finished. The leader holds its new
commands back (`cluster.shard.scheduling.clearances`), and queues those that are already logged behind the run. A follower's
apply waits at such a command, and every replica's at an entry that concerns all documents. Documents are independent of each
other, so their relative order does not matter.
A paused read makes its document busy in the same way, but leaves it without a missing entry.

Invariants
- Nothing uses the state of a busy document (`DocumentCache`), and no read-only code of it runs (`ReadScheduler`).
- The log is retained from its oldest unsaved entry, and is not archived or covered by a snapshot beyond `ShardReplica.settled`.
- A new leader serves only after the runs of earlier terms have finished, so none of its paused commands is acknowledged.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.errors import StorageDamaged
from cluster.ids import Name
from cluster.shard.apply.purges import is_purge
from cluster.shard.faults import parking
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.entries import EXTENDED_MARKS, SPLIT_MARK, decode_entry, isolations_in
from cluster.shard.persistence import loads, slicing
from cluster.shard.scheduling.busy import BusyCommand, BusyRead, BusyState

if TYPE_CHECKING:
    from cluster.shard.replica import ShardReplica

SLICES_ALONE: Final = 5
"""The slices per turn while no other document is in use. An idle turn takes half as long as a slice."""


def concerns_all(payload: bytes) -> bool:
    """Whether an entry waits for all busy documents: a new term, a configuration, a split, a purge or an isolation."""
    if not payload or payload[0] == SPLIT_MARK:
        return True
    return payload[0] in EXTENDED_MARKS and bool(isolations_in(payload) or is_purge(decode_entry(payload)))


def advance(replica: ShardReplica, busy: BusyState, turn: ReadyBuilder) -> bool:
    """Give a busy document a time slice, and return whether its run has ended. Raises the errors of `Applier.apply`."""
    scheduler = replica.services.scheduler
    if not _resume(replica, busy, turn, _slices(replica, busy.id)):
        del scheduler.busy[busy]
        scheduler.note_pause(busy)
        return False

    if isinstance(busy, BusyCommand):
        _end_commands(replica, busy, turn)
    elif isinstance(busy, BusyRead):
        _end_read(replica, busy, turn)
    scheduler.notified[replica.id] = None
    return True


def _resume(replica: ShardReplica, busy: BusyState, turn: ReadyBuilder, slices: int) -> bool:
    if isinstance(busy, BusyRead):
        return replica.fanout.paused_reads.resume(busy, slices)
    assert isinstance(busy, BusyCommand), "there is no other kind of run"
    for task in busy.tasks:
        if (busy.id, task.index) not in replica.proposer.proposals.paused:
            task.answers = False  # the clients were answered when leadership ended
    return replica.applier.resume(busy, turn, slices)


def _end_read(replica: ShardReplica, busy: BusyRead, turn: ReadyBuilder) -> None:
    replica.fanout.paused_reads.finish(busy, turn)
    if (again := replica.cache.unready.busy.get(busy.id)) is not None:  # the rest of the read has paused
        again.must_save |= busy.must_save
        return
    _resume_use(replica, busy, turn)
    if (admission := replica.proposer.proposals.admission) is not None:
        admission.resume(busy.id)


def _end_commands(replica: ShardReplica, busy: BusyCommand, turn: ReadyBuilder) -> None:
    if busy.task.skipped:
        replica.digest.restart(replica.applied)
    for interrupted in replica.applier.interrupted:
        parking.park(replica, interrupted, turn)
    replica.proposer.finish_paused(busy, turn)
    if not replica.applier.interrupted:
        _resume_use(replica, busy, turn)


def advance_load(replica: ShardReplica, now_ms: float, turn: ReadyBuilder) -> None:
    """Give a time slice to the node's next load, if it belongs to this replica."""
    load = loads.next_load(replica.cache.budget)
    if load is None or load.shard != replica.id:
        return
    try:
        for _ in range(_slices(replica, load.id)):
            if loads.advance(replica.cache, load, now_ms):
                return
    except StorageDamaged as error:
        replica.found_unreadable(error.message, turn)


def _slices(replica: ShardReplica, document: Name) -> int:
    scheduler = replica.services.scheduler
    paused = len(scheduler.busy) + len(replica.cache.budget.loads)
    return SLICES_ALONE if paused == 1 and scheduler.is_alone(document) else 1


def _resume_use(replica: ShardReplica, busy: BusyState, turn: ReadyBuilder) -> None:
    """Catch up on everything that has skipped the document, whether or not the run has changed it."""
    cache = replica.cache
    live = busy.live
    if cache.on_change is not None:
        cache.on_change(live)
    if busy.must_save and live.first_unsaved and not slicing.postpone(cache, live):
        cache.save_soon(live, turn.batch)
    replica.fanout.note_change(live)
    replica.leader_tasks.on_applied([live], turn)
    freshness = replica.access_checks.freshness
    if freshness is not None:
        freshness.changed[live.id] = None
    if replica.leads:
        cache.touch_watched([live.id])
