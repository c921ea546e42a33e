"""Schedules garbage collections between the turns of a node's loop. The interpreter's own schedule would interrupt turns.

A document's state has reference cycles, so only a full collection frees an evicted or deleted document. That pauses the node,
and therefore waits for an idle moment unless the heap has doubled.
"""

from __future__ import annotations

import gc
import sys
from typing import Final

YOUNG_EVERY_TURNS: Final = 32
"""A young-generation collection visits every object allocated since the previous one, so it must run often. After 512 turns
that each create hundreds of documents, it would visit half a million objects and take most of a second.
"""
MEASURED_EVERY_TURNS: Final = 256
"""Measuring the heap takes time in proportion to its size."""
FULL_EVERY_TURNS: Final = 20_000
"""Objects also become garbage while the heap does not grow."""
IDLE_MS: Final = 20.0
"""A node counts as idle if nothing is due for this long."""
GROWTH_WHEN_IDLE: Final = 1.25
GROWTH_WHEN_BUSY: Final = 2.0
"""The growth of the heap that triggers a full collection. A factor keeps the cost proportional to the allocations."""


class Collector:
    """The collection schedule of one process. Sizes are in allocated blocks."""

    def __init__(self) -> None:
        self._turns = 0
        self._size = self._size_collected = sys.getallocatedblocks()

    def after_turn(self) -> None:
        """Run the collections that cannot wait."""
        self._turns += 1
        if self._turns % YOUNG_EVERY_TURNS == 0:
            self._collect_young()
        if self._turns % MEASURED_EVERY_TURNS == 0:
            self._size = sys.getallocatedblocks()
            if self._size > GROWTH_WHEN_BUSY * self._size_collected:
                self._collect_all()

    def before_wait(self, delay_ms: float) -> None:
        """Run a full collection if one is due and the node is idle."""
        if delay_ms > IDLE_MS and (self._turns > FULL_EVERY_TURNS or self._size > GROWTH_WHEN_IDLE * self._size_collected):
            self._collect_all()

    def _collect_young(self) -> None:
        """Collect the young generations. This is a separate function so that the log of slow turns can name it."""
        gc.collect(1)

    def _collect_all(self) -> None:
        gc.collect()
        self._turns = 0
        self._size = self._size_collected = sys.getallocatedblocks()
