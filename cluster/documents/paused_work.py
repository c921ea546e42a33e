"""The owner of all paused work of a node: its commands, upgrades, reads, loads and validations.

All runs count against one memory budget. A run within its own limit must succeed, and nothing tells in advance what it will
need. So a node keeps room for one further run at that limit, and a large run that would take that room does not pause. To make
this rare, large runs stand still in favor of the largest.

Invariants
- No run waits for another while that one stands still (`stands_still`).
- Apart from small runs, the paused runs hold at most the budget, or memory that the node can spare.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from cluster.documents.fibers import FIBERS, Fiber

SMALL_SHARE: Final = 1 / 32
"""A run with at most this share of the budget is small. It is never delayed, so large runs cannot hold up ordinary ones."""
OTHERS_SHARE: Final = 1 / 2
"""The share of the budget for all runs but the largest. The rest lets that one grow."""


class PausedWork:
    """The decisions that concern all paused fibers of this process.

    is_finishing: whether the node is blocked until some runs have ended.
    bytes_max: the memory budget.
    roomy_bytes: the resident memory up to which the node can spare more than the budget.
    """

    def __init__(self) -> None:
        self.is_finishing = False
        self.bytes_max = math.inf
        self.roomy_bytes = 0

    @property
    def stands_still(self) -> bool:
        """Whether some runs may get no time slice until the running one ends, so that it must not wait for what they hold."""
        running = FIBERS.current
        return self.is_finishing or (running is not None and self._favors_largest(running.memory_bytes))

    @property
    def is_full(self) -> bool:
        """Whether a further large run may find no room to pause."""
        return _held_bytes() > self.bytes_max

    def has_room_for(self, memory_bytes: int, resident_bytes: int) -> bool:
        """Return whether the running fiber may pause at this size. Otherwise it continues, so that no other run can start."""
        if resident_bytes <= self.roomy_bytes or self._is_small(memory_bytes):
            return True
        return _held_bytes() + memory_bytes <= self.bytes_max

    def choose(self, fibers: Sequence[Fiber]) -> int:
        """Return the position of the first of these paused runs that may have a time slice. There always is one."""
        if not self._favors_largest():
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

    def _favors_largest(self, running_bytes: int = 0) -> bool:
        sizes = [fiber.memory_bytes for fiber in FIBERS.paused]
        sizes.append(running_bytes)
        return sum(sizes) - max(sizes) > OTHERS_SHARE * self.bytes_max


def _held_bytes() -> int:
    return sum(fiber.memory_bytes for fiber in FIBERS.paused)


PAUSED_WORK: Final = PausedWork()
