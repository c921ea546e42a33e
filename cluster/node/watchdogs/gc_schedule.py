"""Schedules garbage collections between the turns of a node's loop. The interpreter's own schedule would interrupt turns.

Reference counting frees documents that leave memory. Values that a command removes from a document, and replicas that stop,
have reference cycles, so only a full collection frees them. That pauses the node. It is therefore due only when memory has
grown, in bytes, and it waits for an idle moment until the growth is twice as large.
"""

from __future__ import annotations

import gc
import sys
from typing import Final

from cluster.node.monitoring.resource_usage import resident_bytes
from cluster.node.watchdogs.allocator import release_free_memory

YOUNG_EVERY_TURNS: Final = 32
"""A young-generation collection visits every object allocated since the previous one, so it must run often. After 512 turns
that each create hundreds of documents, it would visit half a million objects and take most of a second.
"""
MEASURED_EVERY_MS: Final = 100.0
"""Counting the allocated blocks takes time in proportion to the size of the heap."""
FULL_EVERY_TURNS: Final = 20_000
"""Objects also become garbage while memory does not grow."""
IDLE_MS: Final = 20.0
"""A node counts as idle if nothing is due for this long."""
GROWTH_SHARE: Final = 1 / 4
GROWTH_BYTES_MIN: Final = 64 << 20
"""The growth that makes a busy node collect: a share of its memory, which keeps the cost proportional to the allocations."""
BLOCK_BYTES: Final = 64
"""The typical size of a small object. These can fill freed memory that is still resident, so they are counted separately."""


class GcScheduler:
    """The collection schedule of one process."""

    def __init__(self) -> None:
        self._measured_ms = -MEASURED_EVERY_MS
        self._turns = self._grown_bytes = self._blocks = self._resident_bytes = 0
        self._restart()

    def after_turn(self, now_ms: float) -> None:
        """Run the collections that cannot wait."""
        self._turns += 1
        if self._turns % YOUNG_EVERY_TURNS == 0:
            self._collect_young()
        if now_ms >= self._measured_ms + MEASURED_EVERY_MS:
            self._measured_ms = now_ms
            if self._measure() > self._allowed_bytes:
                release_free_memory()  # it is much cheaper than a collection, and often enough
                if self._measure() > self._allowed_bytes:
                    self._collect_all()

    def before_wait(self, delay_ms: float) -> None:
        """Run a full collection if one is due and the node is idle."""
        if delay_ms > IDLE_MS and (self._turns > FULL_EVERY_TURNS or 2 * self._grown_bytes > self._allowed_bytes):
            self._collect_all()

    def _measure(self) -> int:
        """Return by how many bytes memory has grown since the last full collection."""
        blocks_bytes = BLOCK_BYTES * (sys.getallocatedblocks() - self._blocks)
        self._grown_bytes = max(blocks_bytes, (resident_bytes() or 0) - self._resident_bytes)
        return self._grown_bytes

    def _collect_young(self) -> None:
        """Collect the young generations. This is a separate function so that the log of slow turns can name it."""
        gc.collect(1)

    def _collect_all(self) -> None:
        gc.collect()
        release_free_memory()
        self._restart()

    def _restart(self) -> None:
        self._turns = self._grown_bytes = 0
        self._blocks, self._resident_bytes = sys.getallocatedblocks(), resident_bytes() or 0
        self._allowed_bytes = max(GROWTH_BYTES_MIN, GROWTH_SHARE * self._resident_bytes)
