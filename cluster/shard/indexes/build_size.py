"""Counts the documents of an index build ahead of it, so that its progress has a total."""

from __future__ import annotations

from typing import Final

from cluster.shard.storage.checkpoints import CheckpointStore

COUNTED_PER_BUILT: Final = 8
"""How much faster the count advances than the build. It reads only keys, which costs far less than indexing them."""


class BuildSize:
    """The progress of one space's build since it started, or since this process resumed it.

    done: the number of checkpoints that the build has passed.
    total: the number that it must pass in all, or None while they are being counted.
    """

    __slots__ = ("_after", "_counted", "done", "total")

    def __init__(self) -> None:
        self.done = 0
        self.total: int | None = None
        self._counted = 0
        self._after = b""

    def advance(self, records: CheckpointStore, generation: int, space: str, built: int, after: bytes | None) -> None:
        """Record a slice of `built` checkpoints, and count further ones. Raises StorageDamaged.

        after: the name of the slice's last checkpoint, or None if the build is complete.
        """
        self.done += built
        if after is None:
            self.total = self.done
        elif self.total is not None:
            self.total = max(self.total, self.done)  # documents may have been created since the count
        else:
            if after > self._after:
                self._after = after
                self._counted = self.done
            self._count(records, generation, space, COUNTED_PER_BUILT * built)

    def _count(self, records: CheckpointStore, generation: int, space: str, limit: int) -> None:
        names = records.names(generation, space, self._after, limit)
        self._counted += len(names)
        if len(names) < limit:
            self.total = self._counted
        else:
            self._after = names[-1]
