"""Frees the reference cycles of paused runs, which outlive the turns whose survivors a node freezes.

Nothing records which run has created an object. A run's objects are therefore all that were young at a collection while it was
paused.

Invariant: they are not frozen before the run ends, unless they are many and the run has left its author's code. They are then
the state that it builds, which would only lengthen the last collection.
"""

from __future__ import annotations

import gc
import time
from array import array
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from cluster.documents.fibers import FIBERS, Fiber
from cluster.foundation.frozen_heap import collect_young, thaw

UNFROZEN_MAX: Final = 25_000
"""The number of objects that wait for a run outside of author code. It bounds the collection that must visit them again."""
OUTLIVED_MAX: Final = 10_000
"""The number of objects from before all paused runs that may stay unfrozen, because freezing them must thaw the others."""
THAW_COST: Final = 4
"""Roughly the time to thaw an object, as a multiple of the time that a collection spends on it."""
REST_PER_COLLECTION: Final = 10
"""While other runs are paused, the time between two collections of all unfrozen objects, as a multiple of their duration."""


class RunGarbage:
    """The young collections of a node, which spare the objects of paused runs from being frozen."""

    def __init__(self) -> None:
        self._ids = array("Q")
        """The IDs of the objects that were young at a collection and are not frozen, oldest first. Some have been freed."""
        self._first: dict[Fiber, int] = {}
        """Where each paused run's objects begin in `_ids`."""
        self._has_garbage = False
        """Whether a run has ended since all unfrozen objects were last collected."""
        self._rests_until_ms = 0.0

    @property
    def has_run_ended(self) -> bool:
        """Whether a run whose objects the last collection spared has ended since."""
        return not self._first.keys() <= FIBERS.paused.keys()

    def collect(self, now_ms: float) -> None:
        """Collect the young objects and those of runs that have ended, and freeze the survivors that no paused run can own."""
        if not FIBERS.paused and not self._ids:
            collect_young(now_ms)
            return

        self._follow_runs()
        outlived = self._count_outlived()
        if not self._first or outlived > max(OUTLIVED_MAX, THAW_COST * (len(self._ids) - outlived)):
            self._collect_unfrozen(now_ms)
            with self.sparing():
                collect_young(now_ms)
        elif self._has_garbage and now_ms >= self._rests_until_ms:
            self._collect_unfrozen(now_ms)
        else:
            gc.collect(0)

    @contextmanager
    def sparing(self) -> Iterator[None]:
        """Wrap a block that freezes the heap, and undo that for the objects of paused runs."""
        outlived = self._count_outlived()
        del self._ids[:outlived]
        self._first = {fiber: first - outlived for fiber, first in self._first.items()}
        spared = []
        if self._ids:
            ids = set(self._ids)
            spared = [each for each in gc.get_objects() if id(each) in ids]
        yield
        if spared:
            thaw(spared)
            gc.collect(0)  # as young objects, they would count for runs that pause later

    def _follow_runs(self) -> None:
        """Forget the runs that no longer need their objects spared, and attribute the young objects to the others."""
        young = len(self._ids)
        self._ids.extend(map(id, gc.get_objects(0)))
        self._has_garbage |= self.has_run_ended
        firsts = {fiber: self._first.get(fiber, young) for fiber in FIBERS.paused}
        oldest = len(self._ids) - UNFROZEN_MAX
        self._first = {fiber: first for fiber, first in firsts.items() if fiber.holds_authors_objects or first > oldest}

    def _count_outlived(self) -> int:
        return min(self._first.values(), default=len(self._ids))

    def _collect_unfrozen(self, now_ms: float) -> None:
        began_s = time.thread_time()
        gc.collect()
        self._has_garbage = False
        self._rests_until_ms = now_ms + REST_PER_COLLECTION * 1000 * (time.thread_time() - began_s)
