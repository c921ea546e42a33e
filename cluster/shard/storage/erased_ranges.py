"""The key ranges of deleted files and spaces whose bytes may still be on disk.

RocksDB only marks values as deleted, and may keep them for weeks. The engine therefore records their ranges here and compacts
them soon after (`RocksEngine.scrub`). One file per column family preserves the ranges across restarts, with the start and
end of one range per line, in hexadecimal.

The file is not needed for correctness, so it is not synced. Ranges that are lost to a power failure or a full disk are left to
RocksDB's normal compaction.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from cluster.shard.storage.engine import Family

ERASED_FILE: Final = "ERASED"

KeyRange = tuple[bytes, bytes]


class ErasedRanges:
    """A persistent list of one column family's deleted key ranges that await compaction. `ranges` is oldest first."""

    __slots__ = ("_path", "ranges")

    def __init__(self, directory: Path, family: Family = Family.BUNDLES) -> None:
        self._path = directory / (ERASED_FILE if family is Family.BUNDLES else f"{ERASED_FILE}-{family.value}")
        self.ranges: list[KeyRange] = []
        with suppress(OSError):
            for line in self._path.read_text("ascii", errors="replace").splitlines():
                with suppress(ValueError):
                    start, end = map(bytes.fromhex, line.split())
                    if start < end:
                        self.ranges.append((start, end))

    def add(self, start: bytes, end: bytes) -> None:
        """Record a deleted key range."""
        self.ranges.append((start, end))
        self._write([(start, end)], os.O_APPEND)

    def forget(self, count: int) -> None:
        """Drop the oldest `count` ranges, which have been compacted."""
        del self.ranges[:count]
        self._write(self.ranges, os.O_TRUNC)

    def _write(self, ranges: list[KeyRange], how: int) -> None:
        lines = "".join(f"\n{start.hex()} {end.hex()}" for start, end in ranges)  # the previous line may be torn
        with suppress(OSError), os.fdopen(os.open(self._path, os.O_WRONLY | os.O_CREAT | how, 0o600), "w") as file:
            file.write(lines)
