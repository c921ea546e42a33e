"""Mutants in alarms and asks, and in the clocks that drive them."""

from __future__ import annotations

from statistics import median
from typing import Any

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import (
    CLOCK_JUMPS,
    CLOCKS,
    CLOCKS_AHEAD,
    EVICTIONS_HOURS_AHEAD,
    LOCAL_TIME,
    LONE_ALARMS,
    ONE_CLOCK_AHEAD,
)
from cluster.documents.handlers.alarms import PendingHandlers
from cluster.documents.local_time.cron import Cron
from cluster.documents.local_time.rules import Timeline
from cluster.errors import NotArmed
from cluster.ids import NodeId
from cluster.node.core import clocks as clocks_module
from cluster.node.core.clocks import Clocks
from cluster.node.core.cluster_time import ClusterTime
from cluster.shard.proposals.alarms import Alarms
from cluster.shard.slewed_clock import SlewedClock
from cluster.shard.storage.checkpoints import CheckpointStore

MUTANTS, mutant = collector()


@mutant("a cancelled alarm still fires", CLOCKS)
def cancelled_alarm_rings(patch: Patch) -> None:
    patch.set(PendingHandlers, "cancel", lambda pending, what: int(what in pending._alarms))


@mutant("a daily cron alarm fires twice when the clocks go back, and not at all when they skip its time", LOCAL_TIME)
def cron_follows_elapsed_time(patch: Patch) -> None:
    parse = Cron.__init__

    def as_hourly(cron: Cron, expression: str) -> None:
        parse(cron, expression)
        cron.is_hourly = True

    patch.set(Cron, "__init__", as_hourly)


@mutant("the second occurrence of a repeated local time has the offset of the first", LOCAL_TIME)
def fold_ignored(patch: Patch) -> None:
    at_wall = Timeline.at_wall
    patch.set(Timeline, "at_wall", lambda timeline, wall, fold: at_wall(timeline, wall, 0))


@mutant("the firing of an alarm is not persisted, so it fires again after a restart", CLOCKS)
def rung_again_after_a_restart(patch: Patch) -> None:
    rung: dict[int, tuple[PendingHandlers, set[str]]] = {}

    def rung_of(pending: PendingHandlers) -> set[str]:
        return rung.setdefault(id(pending), (pending, set()))[1]

    def alarm(pending: PendingHandlers, payload: bytes, now_ms: int) -> Any:
        name, found = original_alarm(pending, payload, now_ms)
        if name in rung_of(pending):
            raise NotArmed(f"{name} has rung")
        return name, found

    def ring(pending: PendingHandlers, name: str, now_ms: int) -> None:
        rung_of(pending).add(name)

    def counts(pending: PendingHandlers, entry: Any) -> bool:
        return entry[3] not in rung_of(pending) and bool(original_counts(pending, entry))

    original_alarm = patch.set(PendingHandlers, "alarm", alarm)
    patch.set(PendingHandlers, "ring", ring)
    original_counts = patch.set(PendingHandlers, "_counts", counts)


@mutant("a shard's time stalls until the real time reaches that of clocks that were ahead", CLOCKS_AHEAD)
def time_stands_still(patch: Patch) -> None:
    patch.set(SlewedClock, "_read", lambda clock, now_ms, wall_ms: max(wall_ms, clock._time_ms))


@mutant("an operator's correction of document time sets it back to the wall clocks", CLOCKS_AHEAD)
def correction_sets_the_time_back(patch: Patch) -> None:
    def slow_down(clock: SlewedClock, speed: float, now_ms: float) -> None:
        clock._time_ms = 0.0

    patch.set(SlewedClock, "slow_down", slow_down)


@mutant("a node keeps its first estimate of a peer's clock, even after that clock is set", CLOCK_JUMPS)
def clock_heard_once(patch: Patch) -> None:
    def heard(clocks: Clocks, node: NodeId, wall_ms: int, sent_ms: float, now_ms: float) -> None:
        if node not in clocks._offsets_ms:
            original(clocks, node, wall_ms, sent_ms, now_ms)

    original = patch.set(Clocks, "heard", heard)


@mutant("a leader stamps entries with its own clock, and ignores the other voters' clocks", ONE_CLOCK_AHEAD)
def own_clock_believed(patch: Patch) -> None:
    patch.set(Clocks, "stamp", lambda clocks, replica, wall_ms: wall_ms)


@mutant("a leader with two clock readings uses their midpoint", ONE_CLOCK_AHEAD)
def time_between_two_clocks(patch: Patch) -> None:
    def forget(clocks: Clocks, node: NodeId) -> None:
        original(clocks, node)
        clocks._rough_ms.clear()

    original = patch.set(Clocks, "forget", forget)
    patch.set(clocks_module, "median_low", median)


@mutant("the due times of alarms and asks are not written with the documents", CLOCKS)
def due_times_not_written(patch: Patch) -> None:
    patch.set(CheckpointStore, "index", lambda store, *arguments: None)


@mutant("a new leader misses due alarms of documents that are not saved yet", LONE_ALARMS)
def unwritten_alarms_forgotten(patch: Patch) -> None:
    def init(alarms: Alarms, cache: Any, *arguments: Any) -> None:
        unsaved = cache.unsaved
        cache.unsaved = {}
        try:
            original(alarms, cache, *arguments)
        finally:
            cache.unsaved = unsaved

    original = patch.set(Alarms, "__init__", init)


@mutant("an ask stays open until it has been answered twice", CLOCKS)
def answered_twice(patch: Patch) -> None:
    answered: set[tuple[int, str]] = set()

    def conclude(pending: PendingHandlers, id: str) -> None:
        key = (hash(pending), id)
        if key in answered:
            original(pending, id)
        answered.add(key)

    original = patch.set(PendingHandlers, "conclude", conclude)


@mutant("cluster time decreases when the wall clocks are corrected", EVICTIONS_HOURS_AHEAD, checker="newcomers")
def cluster_time_follows_clocks_back(patch: Patch) -> None:
    patch.set(ClusterTime, "read", lambda time, now_ms: int(now_ms + time._clocks.agreed_ms))
