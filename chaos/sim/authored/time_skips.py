"""Lets the duration of an author's test pass during a run of a few seconds, by advancing all wall clocks together."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from chaos.authored.progress import ProgressTracker
from chaos.authored.steps import AFTERWARDS_MS, LASTS_MS, IdlePeriods
from chaos.authored.workers import Workers
from chaos.sim.authored.documents import Documents
from cluster.chaos.declaration import Declaration
from cluster.ids import ShardId

if TYPE_CHECKING:
    from chaos.sim.world import World

TICK_MS: Final = 10.0
"""The interval between skips."""
LATE_STEP_MS: Final = 100.0
"""The size of a skip while an alarm is due but has not fired."""
WAITS_MS: Final = 8_000.0
"""How long into a run skips wait for alarms. A document may have thousands of alarms; the rest then fire late."""
UNDERWAY_MS: Final = 300.0
"""The longest that skips are suspended while a worker's answer is in flight."""


class TimeSkips:
    """Skips document time during the test's pauses, and afterwards until its worker functions are retried."""

    def __init__(
        self, world: World, declaration: Declaration, documents: Documents, workers: Workers, progress: ProgressTracker
    ) -> None:
        self._world = world
        self._lasts_ms = declaration.lasts_ms
        self._has_functions = bool(declaration.functions)
        self._documents = documents
        self._workers = workers
        self._progress = progress
        self._pauses = IdlePeriods(world.scenario.seed)
        self._passed_ms = 0.0
        """How much of the test's duration has elapsed."""
        self._underway_ms = 0.0
        """How long workers have continuously had an answer in flight."""

    def unfinished(self) -> list[str]:
        """See Observer."""
        found = []
        if self._passed_ms < self._lasts_ms:
            found.append("time passes for the documents")
        if self._workers.underway or self._is_working:
            found.append("a worker is busy")
        return found

    def tick(self) -> None:
        """Skip the time that is due, and schedule the next tick if more may be."""
        workers = self._workers
        ran_ms = self._world.now_ms - self._world.began_ms
        self._underway_ms = self._underway_ms + TICK_MS if workers.underway else 0.0
        left_ms = self._lasts_ms * self._pauses.share(ran_ms) - self._passed_ms
        if left_ms > 0:
            if not 0 < self._underway_ms < UNDERWAY_MS:
                self._skip(left_ms, ran_ms)
        elif ran_ms >= LASTS_MS and self._is_working and not workers.underway:
            until_due_ms = workers.timetable.due_ms - workers.timetable.now_ms
            self._skip(min(until_due_ms, self._lasts_ms + AFTERWARDS_MS - self._passed_ms), ran_ms)

        self._progress.note_time(self._passed_ms)
        if self._passed_ms < self._lasts_ms or self._has_functions:
            self._world.after(TICK_MS, "call", self.tick)

    def _skip(self, step_ms: float, ran_ms: float) -> None:
        """Skip time forward, but not past the next deadline, so that events keep the order that they have in real time."""
        timetable = self._workers.timetable
        due_ms = self._until_due_ms()
        if ran_ms < WAITS_MS:
            step_ms = min(step_ms, max(due_ms, LATE_STEP_MS), timetable.due_ms - timetable.now_ms)
        step_ms = max(step_ms, 0.0)
        self._world.pass_time(step_ms)
        self._passed_ms += step_ms
        if due_ms <= step_ms:
            for node in self._world.running():
                node.wake()
        timetable.run()

    @property
    def _is_working(self) -> bool:
        """Whether a worker has pending work and time left to do it."""
        return self._workers.busy and self._passed_ms < self._lasts_ms + AFTERWARDS_MS

    def _until_due_ms(self) -> float:
        """The time until the next deadline of any document."""
        times_ms: dict[ShardId, float] = {}
        for node in self._world.running():
            for shard, replica in node.core.replicas.items():
                if replica.serves or shard not in times_ms:
                    times_ms[shard] = replica.time_at(node.clock_ms, node.core.context.clocks.stamp(replica, node.wall_ms))
        shard_of = self._world.splits.shard_map.shard_of
        now_ms = self._world.true_wall_ms
        deadlines = [(document, due_ms) for document, (_, due_ms) in self._documents.deadlines.items() if due_ms < math.inf]
        return min((due_ms - times_ms.get(shard_of(*document), now_ms) for document, due_ms in deadlines), default=math.inf)
