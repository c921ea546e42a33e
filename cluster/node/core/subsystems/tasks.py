"""The background tasks of the node core, in the order in which they run. See `cluster.node.core.background_task`."""

from __future__ import annotations

import math

from cluster.node.core.archiving.archiver import Archiver
from cluster.node.core.background_task import BackgroundTask
from cluster.node.core.clients.balances import Balances
from cluster.node.core.clients.tallies import TallyCoalescer
from cluster.node.core.config import CoreConfig
from cluster.node.core.context import CoreContext
from cluster.node.core.deploy.forgotten_code import ForgottenCode
from cluster.node.core.housekeeping import Housekeeping
from cluster.node.core.reopening import Reopening
from cluster.node.core.retention.eviction import Evictor
from cluster.node.core.retention.history import HistoryRetention
from cluster.node.core.retention.log_age import LogRetention
from cluster.node.core.retention.log_budget import LogBudget
from cluster.node.core.retention.purger import Purger
from cluster.node.core.retention.read_reports import ReadReports
from cluster.node.core.subsystems.clients import ClientSide
from cluster.node.core.subsystems.code import CodeDistribution
from cluster.node.core.subsystems.disk import DiskPressure
from cluster.node.core.subsystems.replica_set import ReplicaSet
from cluster.shard.compaction import CompactionConfig


class BackgroundTasks:
    """The registry of background tasks, which caches their earliest deadline.

    before: the tasks that run before replicas step, because they may create work for replicas.
    after: the tasks that run after replicas step.
    """

    def __init__(
        self,
        context: CoreContext,
        config: CoreConfig,
        clients: ClientSide,
        replica_set: ReplicaSet,
        code: CodeDistribution,
        disk: DiskPressure,
        archiver: Archiver | None,
        compaction: CompactionConfig,
    ) -> None:
        now_ms = context.now_ms
        self._schedule = context.schedule
        self._splits = replica_set.splits
        self._archiver = archiver
        self._due_ms = now_ms
        """The earliest deadline of any task, valid until `Schedule.tasks_due` is set."""

        self.purger = Purger(context, config.tombstones_kept_ms, now_ms)
        self.log_budget = LogBudget(context, compaction)
        self.housekeeping = Housekeeping(
            context,
            replica_set.transfers,
            replica_set.divergences,
            replica_set.lifecycle,
            replica_set.custody,
            replica_set.retired_history,
            replica_set.split_cleanup,
            replica_set.halts,
            replica_set.lagging,
            LogRetention(context, config.log_kept_ms, lambda: disk.short_of_room, now_ms),
            self.purger,
            replica_set.placement,
            Evictor(context, context.cache_budget),
            Reopening(context, clients.streams),
            now_ms,
        )

        packs = config.archive is not None and config.archive.cold_after_ms > 0
        self.before: tuple[BackgroundTask, ...] = (
            replica_set.relocator,
            replica_set.lifecycle,
            replica_set.peer_failures,
            clients.unquiescer,
            TallyCoalescer(context, clients.streams),
            self.purger,
            Balances(context, context.usage, clients.streams),
            ForgottenCode(context, clients.streams, code.compilations),
            clients.streams.leases,
            clients.permits,
            clients.aggregates,
            clients.live_queries,
        )

        self.after: tuple[BackgroundTask, ...] = (
            ReadReports(context, clients.streams),
            clients.streams,
            clients.routes.unreachable_leaders,
            code.compilations,
            self.log_budget,
            self.housekeeping,
            replica_set.files,
            replica_set.placement,
            *(task for task in (archiver, code.archive_fetcher) if task is not None),
            HistoryRetention(context, now_ms, None if archiver is None else archiver.history, packs=packs),
        )
        self.all = self.before + self.after

    def poll(self) -> float:
        """Return the earliest deadline of any background task, or minus infinity if one has work now.

        The result is cached until `Schedule.tasks_due` is set. Only the archiver is always polled, because it receives the
        object store's responses directly.
        """
        if self._archiver is not None:
            self._schedule.tasks_due |= self._archiver.busy or self._archiver.deadline_ms < self._due_ms
        if self._schedule.tasks_due:
            due_ms = self._splits.deadline_ms
            for task in self.all:
                if task.busy:
                    return -math.inf
                if (deadline_ms := task.deadline_ms) < due_ms:  # calling `min` would cost more than polling most tasks
                    due_ms = deadline_ms
            self._due_ms = due_ms
            self._schedule.tasks_due = False
        return self._due_ms

    def check(self) -> None:
        """Assert that no background task has work without having been woken. Tests and simulations call this after a turn."""
        asked_now = self._schedule.tasks_due
        due_ms = self.poll()
        if asked_now or due_ms == -math.inf:
            return
        for task in self.all:
            unseen = task.busy or task.deadline_ms < due_ms
            assert not unseen, f"{type(task).__name__} has work but was not woken"
