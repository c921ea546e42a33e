"""The keys of erased files whose bytes may still be on the disk.

RocksDB only marks values as deleted, and may keep them for weeks. So the engine notes their keys here, and compacts them soon
(`RocksEngine.scrub`). A file keeps the notes over a restart: each line has the start and the end of a range, in hexadecimal.

Nothing here is needed for correctness. So the file is not synced: what a power cut or a full disk takes of it is left to
RocksDB.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

ERASED_FILE: Final = "ERASED"

KeyRange = tuple[bytes, bytes]


class ErasedRanges:
    """Those of one directory. ranges: the oldest first."""

    __slots__ = ("_path", "ranges")

    def __init__(self, directory: Path) -> None:
        self._path = directory / ERASED_FILE
        self.ranges: list[KeyRange] = []
        with suppress(OSError):
            for line in self._path.read_text("ascii", errors="replace").splitlines():
                with suppress(ValueError):
                    start, end = map(bytes.fromhex, line.split())
                    if start < end:
                        self.ranges.append((start, end))

    def add(self, start: bytes, end: bytes) -> None:
        """The keys of this range are deleted."""
        self.ranges.append((start, end))
        self._write([(start, end)], os.O_APPEND)

    def forget(self, count: int) -> None:
        """So many of the oldest have left the disk."""
        del self.ranges[:count]
        self._write(self.ranges, os.O_TRUNC)

    def _write(self, ranges: list[KeyRange], how: int) -> None:
        lines = "".join(f"\n{start.hex()} {end.hex()}" for start, end in ranges)  # the last line before may be cut off
        with suppress(OSError), os.fdopen(os.open(self._path, os.O_WRONLY | os.O_CREAT | how, 0o600), "w") as file:
            file.write(lines)
