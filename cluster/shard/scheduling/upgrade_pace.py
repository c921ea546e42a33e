"""Spaces out the batches in which a node's shards upgrade idle documents, so that a request meets at most one of them."""

from __future__ import annotations

import math
from typing import Final

BATCH_MS: Final = 6.0
"""How long the author code of one batch may run. A batch shares a log entry, so no request can overtake a part of it."""
SHARE: Final = 1 / 5
"""The share of a node's time that the batches get. It is below that of the slow lane, which thus has room for clients."""


def batch_size(each_ms: float | None) -> float:
    """Return how many upgrades fit into a batch. `each_ms` is the cost of one, or None if none was measured."""
    if each_ms is None:
        return 1
    if not each_ms:
        return math.inf
    return max(1, BATCH_MS // each_ms)


class UpgradePace:
    """A node's timetable for those batches. Shards book their turns in order, and an unused booking expires by itself."""

    __slots__ = ("_free_ms",)

    def __init__(self) -> None:
        self._free_ms = -math.inf

    def book(self, now_ms: float, work_ms: float) -> float:
        """Reserve time for a batch that is expected to take `work_ms`, and return when it may start."""
        starts_ms = max(now_ms, self._free_ms)
        self._free_ms = starts_ms + work_ms / SHARE
        return starts_ms
