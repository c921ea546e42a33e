"""The safety copies of a simulated machine."""

from __future__ import annotations

from collections.abc import Callable

from cluster.node.safety_copies import SafetyCopy, reusable
from cluster.shard.storage.memory import MemoryEngine


class MemorySafetyCopies:
    """An in-memory implementation of `SafetyCopies`. Saving takes no time, and copies never expire.

    disk: returns the machine's storage engine, which each crash replaces.
    """

    def __init__(self, disk: Callable[[], MemoryEngine]) -> None:
        self._disk = disk
        self.stores: dict[SafetyCopy, MemoryEngine] = {}

    def existing(self) -> list[SafetyCopy]:
        return list(self.stores)

    async def save(self, token: int, wall_ms: int) -> SafetyCopy:
        copy = reusable(self.stores, token, wall_ms)
        if copy is None:
            copy = SafetyCopy(f"copy-{len(self.stores)}", wall_ms, token)
            self.stores[copy] = self._disk().checkpoint()
        return copy
