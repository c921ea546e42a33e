"""Schedules the jobs that purge deleted spaces and erased or ended documents, and that reclaim their disk space.

Every leader checks its shard for deleted spaces once per term and per deletion, so a deletion finishes without a coordinator.
The jobs are in `cluster.shard.purging`.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from itertools import chain
from typing import Final, Literal

from cluster.errors import StorageDamaged
from cluster.ids import SYSTEM_SHARD, LogIndex, ShardId, Term
from cluster.node.core.context import CoreContext
from cluster.shard.apply.purges import markers_command
from cluster.shard.map.recoveries import restored_ends
from cluster.shard.purging import PAUSE_MS, Job, Proposer, Scrub, Sweeper
from cluster.shard.replica import ShardReplica

ROUND_MS: Final = 600_000.0
"""The interval between searches for expired tombstones. Each costs two index lookups in a shard that has none."""

SLICE_MS: Final = 2.0

_Kind = Literal["spaces", "tombstones", "sweep", "log", "replayed"]


@dataclass(slots=True)
class _RunningJob:
    """A job in progress, and the time of its next step."""

    replica: ShardReplica
    job: Job
    due_ms: float


class Purger:
    """The background task that runs the purge jobs of a node's replicas.

    kept_ms: how long an erased document keeps its tombstone, and the minimum for an ended one.
    scrub: set by a node whose storage engine needs compaction to free disk space.
    """

    def __init__(self, context: CoreContext, kept_ms: float, now_ms: float) -> None:
        self._context = context
        self._kept_ms = kept_ms
        self._now_ms = self._round_ms = now_ms
        self._deleted = context.metadata.deleted
        self._checked: dict[ShardId, Term] = {}
        """The term in which each shard's leader last started to purge the spaces in `_deleted`."""
        self._running: dict[tuple[ShardId, _Kind], _RunningJob] = {}
        self._replaying = {
            shard: end
            for shard, end in restored_ends(context.metadata.current.recoveries).items()
            if shard in context.replicas and context.replicas[shard].log.snapshot.index < end
        }
        """The shards whose logs still have entries from a restore, each with the last such entry."""
        self.scrub: Scrub = lambda family, start, end: None
        self.busy = False  # purging is never urgent
        self.deadline_ms = math.inf

    def tick(self, now_ms: float) -> None:
        """Start the jobs that are due, and advance the running ones for one time slice."""
        self._now_ms = now_ms
        context = self._context
        if self._deleted is not context.metadata.deleted:
            self._deleted = context.metadata.deleted
            self._checked = {}
            for replica in context.replicas.values():
                self.look_at(replica)

        if now_ms - self._round_ms >= min(ROUND_MS, self._kept_ms):  # heartbeats cause turns often enough
            self._round_ms = now_ms
            wall_ms = now_ms + context.clocks.earliest_ms  # one fast clock must not shorten the retention
            for replica in context.replicas.values():
                if replica.request_tracker.led_term is not None:
                    proposer = self._proposer(replica)
                    time_ms = replica.time_at(now_ms, wall_ms)
                    erased = proposer.purge_erased(max(0, int(time_ms - self._kept_ms)))
                    self._start(replica, "tombstones", chain(erased, proposer.purge_ended(time_ms, self._kept_ms)))

        if now_ms >= self.deadline_ms:
            self._advance(now_ms)

    def look_at(self, replica: ShardReplica) -> None:
        """Start the jobs that a recently active replica needs."""
        term = replica.request_tracker.led_term
        if term is None:
            self._checked.pop(replica.id, None)
        elif self._deleted and replica.id != SYSTEM_SHARD and self._checked.get(replica.id) != term:
            self._checked[replica.id] = term
            self._start(replica, "spaces", self._proposer(replica).purge_spaces(self._deleted))
        if replica.cache.purged.unswept and not replica.stored.expects_history and (replica.id, "sweep") not in self._running:
            sweeper = self._sweeper(replica)
            self._start(replica, "sweep", sweeper.sweep(lambda: self._start(replica, "log", sweeper.truncate_log())))
        if replica.id in self._replaying and replica.applied > self._replaying[replica.id]:
            del self._replaying[replica.id]
            self._start(replica, "replayed", self._sweeper(replica).drop_replayed())

    def propose_markers(self, replica: ShardReplica, space: str, origin: str, markers: bytes, now_ms: float) -> LogIndex | None:
        """Have a shard store the markers of a fork or import. Return the entry, or None if it cannot be proposed now."""
        index = None
        with self._context.work_for(replica):
            index = replica.proposer.propose_now([markers_command(space, origin, markers)], now_ms, self._context.turn)
            self._context.replica_changed(replica, now_ms)
        return index

    def _sweeper(self, replica: ShardReplica) -> Sweeper:
        return Sweeper(replica, self._context.turn, lambda: self._now_ms, self.scrub)

    def _proposer(self, replica: ShardReplica) -> Proposer:
        turn = self._context.turn
        clocks = self._context.clocks
        return Proposer(replica, turn, lambda: self._now_ms, lambda: clocks.stamp(replica, clocks.read_ms(self._now_ms)))

    def _start(self, replica: ShardReplica, kind: _Kind, job: Job) -> None:
        self._running[replica.id, kind] = _RunningJob(replica, job, self._now_ms)
        self.deadline_ms = min(self.deadline_ms, self._now_ms)

    def _advance(self, now_ms: float) -> None:
        context = self._context
        expired = self._context.slice(SLICE_MS)
        for name in [name for name, running in self._running.items() if running.due_ms <= now_ms]:
            running = self._running.pop(name)  # reinserting it at the end makes the jobs take turns
            replica = running.replica
            if replica.request_tracker.led_term is None:  # after a replay, it may lead again in the same term
                self._checked.pop(replica.id, None)
            if context.replicas.get(replica.id) is not replica or replica.health.damaged or replica.health.failed:
                continue

            with context.work_for(replica):
                try:
                    pause_ms = next((pause_ms for pause_ms in running.job if pause_ms or expired()), None)
                except StorageDamaged as error:
                    replica.found_unreadable(error.message, context.turn)
                    context.replica_changed(replica, now_ms)
                    continue
                if pause_ms is not None:
                    self._running[name] = _RunningJob(replica, running.job, now_ms + pause_ms)
                    context.replica_changed(replica, now_ms)
            if expired():
                break

        due_ms = min([running.due_ms for running in self._running.values()], default=math.inf)
        self.deadline_ms = max(due_ms, now_ms + PAUSE_MS)
