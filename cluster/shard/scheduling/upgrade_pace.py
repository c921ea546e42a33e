"""Spaces out the batches in which a node's shards upgrade idle documents, so that a request meets at most one of them."""

from __future__ import annotations

import math
from typing import Final

BATCH_MS: Final = 4.0
"""How long the author code of one batch may run. A batch shares a log entry, so no request can overtake a part of it.
Loading, saving and indexing small documents takes at least as long again.
"""
SHARE: Final = 1 / 5
"""The share of a node's time that the batches get. It is below that of the slow lane, which thus has room for clients."""
IDLE_SHARE: Final = 2 / 3
"""Their share while the node serves no client. The first request ends it, and so still meets only one batch."""
IDLE_SCALE: Final = 4
"""How many times larger a batch then is. Replicating and syncing a small one costs as much as its upgrades."""


def batch_scale(*, has_clients: bool) -> int:
    """Return the factor for the limits of a batch."""
    return 1 if has_clients else IDLE_SCALE


def batch_size(each_ms: float | None, scale: int) -> float:
    """Return how many upgrades fit into a batch. `each_ms` is the cost of one, or None if none was measured."""
    if each_ms is None:
        return 1
    if not each_ms:
        return math.inf
    return max(1, scale * BATCH_MS // each_ms)


def turn_ms(work_ms: float, *, has_clients: bool) -> float:
    """Return how much of the node's time to book for a batch that is expected to take `work_ms`."""
    if has_clients:
        return work_ms / SHARE
    return work_ms / IDLE_SHARE


class UpgradePace:
    """A node's timetable for those batches. Shards book their turns in order, and an unused booking expires by itself."""

    __slots__ = ("_free_ms",)

    def __init__(self) -> None:
        self._free_ms = -math.inf

    def book(self, now_ms: float, duration_ms: float) -> float:
        """Reserve a turn, and return when it starts."""
        starts_ms = max(now_ms, self._free_ms)
        self._free_ms = starts_ms + duration_ms
        return starts_ms
