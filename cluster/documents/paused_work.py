"""The owner of all paused work of a node: its commands, upgrades, reads, loads and validations.

All runs count against one memory budget. A run within its own limit must succeed, so the budget only delays: the largest run is
exempt, and other large ones stand still while they exceed it.

Invariants
- No run waits for another while that one stands still (`stands_still`).
- The paused runs hold at most the budget, a little for each small run, and what the largest one needs. A run that may
  not pause comes on top.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from cluster.documents.fibers import FIBERS, Fiber

SMALL_SHARE: Final = 1 / 32
"""A run with at most this share of the budget is small. It is never delayed, so large runs cannot hold up ordinary ones."""


class PausedWork:
    """The decisions that concern all paused fibers of this process.

    is_finishing: whether the node is blocked until some runs have ended.
    bytes_max: the memory budget.
    """

    def __init__(self) -> None:
        self.is_finishing = False
        self.bytes_max = math.inf

    @property
    def stands_still(self) -> bool:
        """Whether some runs may get no time slice until the running one ends, so that it must not wait for what they hold."""
        running = FIBERS.current
        return self.is_finishing or (running is not None and self._exceeds_budget(running.memory_bytes))

    @property
    def is_full(self) -> bool:
        """Whether a further large run may find no room to pause."""
        return sum(fiber.memory_bytes for fiber in FIBERS.paused) > self.bytes_max

    def has_room_for(self, memory_bytes: int) -> bool:
        """Return whether a run of this size may pause for the first time. Otherwise it ends before another can start."""
        return self._is_small(memory_bytes) or not self._exceeds_budget(memory_bytes)

    def choose(self, fibers: Sequence[Fiber]) -> int:
        """Return the position of the first of these paused runs that may have a time slice. There always is one."""
        if not self._exceeds_budget():
            return 0
        sizes = [fiber.memory_bytes for fiber in fibers]
        largest = max(sizes)
        return next(at for at, size in enumerate(sizes) if size == largest or self._is_small(size))

    @contextmanager
    def finishing(self) -> Iterator[None]:
        """Wrap a block that resumes runs until they end, without returning to the node's loop."""
        was_finishing = self.is_finishing
        self.is_finishing = True
        try:
            yield
        finally:
            self.is_finishing = was_finishing

    def cancel_all(self) -> None:
        """Cancel all runs. Their documents must never be used or saved afterward."""
        for fiber in list(FIBERS.paused):
            FIBERS.cancel(fiber)

    def _is_small(self, memory_bytes: int) -> bool:
        return memory_bytes <= SMALL_SHARE * self.bytes_max

    def _exceeds_budget(self, running_bytes: int = 0) -> bool:
        sizes = [fiber.memory_bytes for fiber in FIBERS.paused]
        sizes.append(running_bytes)
        return sum(sizes) - max(sizes) > self.bytes_max


PAUSED_WORK: Final = PausedWork()
