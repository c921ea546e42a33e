"""Reads through a stored file before this node counts toward the majority of another upload with the same contents."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from cluster.errors import StorageDamaged
from cluster.ids import NodeId
from cluster.shard.files.state import Files
from cluster.shard.messages.files import Hold
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.files import part_count

PARTS_AT_ONCE: Final = 4


@dataclass(slots=True)
class _Check:
    """The progress of reading one file.

    number: the next chunk to read.
    waiting: the leaders' nodes, each with its hold.
    """

    number: int = 0
    waiting: dict[tuple[NodeId, Hold], None] = field(default_factory=dict)


class FileVerifier:
    """Verifies the checksums of stored files, a few chunks at a time, and deletes those that are corrupt.

    done: called for each request once its file is known to be intact, or is no longer stored.
    """

    def __init__(self, files: Files, done: Callable[[NodeId, Hold], None]) -> None:
        self._files = files
        self._done = done
        self._checks: dict[str, _Check] = {}

    @property
    def busy(self) -> bool:
        """Whether `step` has work."""
        return bool(self._checks)

    def request(self, node: NodeId, hold: Hold, batch: Batch) -> None:
        """Verify the file of a hold for the leader on `node`. A small file is verified at once."""
        self._checks.setdefault(hold.hash, _Check()).waiting[node, hold] = None
        self._advance(hold.hash, batch)

    def step(self, batch: Batch) -> None:
        """Continue with the next file in turn."""
        if self._checks:
            self._advance(next(iter(self._checks)), batch)

    def _advance(self, hash: str, batch: Batch) -> None:
        check = self._checks.pop(hash)
        try:
            if not self._read(hash, check):
                self._checks[hash] = check
                self._files.has_news = True
                return
        except StorageDamaged:
            self._files.found_damaged(hash, batch)
        for node, hold in check.waiting:
            self._done(node, hold)

    def _read(self, hash: str, check: _Check) -> bool:
        """Read the next chunks, and return whether none remain. A copy that has replaced the file was verified on arrival."""
        file = self._files.store.find(hash)
        if file is None:
            return True
        for number in range(check.number, part_count(file.size))[:PARTS_AT_ONCE]:
            self._files.store.part(file, number)
        check.number += PARTS_AT_ONCE
        return check.number >= part_count(file.size)
