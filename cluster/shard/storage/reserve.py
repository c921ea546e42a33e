"""The disk reserve: a ballast file that holds disk space for the storage engine.

An engine without free space cannot even persist a vote, and a shard without votes has no leader to serve reads. Any process
that fills the disk takes all free space, so the engine writes into this file when a write does not fit
(cluster/shard/storage/reserve_log.py). The file is released only if the engine cannot start without its space.

Invariant: the file holds no data while it has this name, so an older release or an operator may safely delete it.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable
from pathlib import Path
from typing import Final

RESERVE_FILE: Final = "RESERVE"
SMALLEST_SHARE: Final = 1 / 8
"""The minimum increment by which the reserve grows, as a fraction of its target size."""
ZEROS: Final = bytes(1 << 20)


class Reserve:
    """A ballast file that holds disk space for the storage engine to use when the disk is full.

    size: the target size in bytes. 0 disables the reserve.
    free_bytes: returns the free space on the disk.
    """

    def __init__(self, directory: Path, size: int, free_bytes: Callable[[], int]) -> None:
        self.path = directory / RESERVE_FILE
        self._size = size
        self.free_bytes = free_bytes
        self._length = 0
        """The length of the file."""
        self.held = 0
        """The bytes that the file currently occupies. This is less than its length if the file system compresses zeros."""

    def open(self) -> None:
        """Adopt the file left by an earlier process, shrinking it to the target size if necessary."""
        self._measure()
        if self._length > self._size:
            self._cut(self._size)

    def look(self) -> int:
        """Return the space available to the engine, including the reserve, and grow the reserve to at most half of that.

        Raises OSError if the free space cannot be determined.
        """
        self._measure()
        room = self.free_bytes() + self.held
        wanted = min(self._size, room // 2)
        if wanted - self._length >= max(1, self._size * SMALLEST_SHARE):
            self._extend(wanted)
        return room

    def give_up(self) -> None:
        """Release the reserved space."""
        self._cut(0)

    def _measure(self) -> None:
        self.held = self._length = 0
        with contextlib.suppress(FileNotFoundError):
            found = os.stat(self.path)
            self.held = min(found.st_size, found.st_blocks * 512)
            self._length = found.st_size

    def _cut(self, length: int) -> None:
        with contextlib.suppress(FileNotFoundError):
            if length:
                os.truncate(self.path, length)
            else:
                self.path.unlink()
        self._measure()

    def _extend(self, length: int) -> None:
        """Grow the file. If the file system cannot, or no file descriptor is free, leave it unchanged until the next `look`."""
        before = self._length
        try:
            file = os.open(self.path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o644)
            try:
                _allocate(file, before, length)
            finally:
                os.close(file)
            self._measure()
        except OSError:
            with contextlib.suppress(OSError):
                self._cut(before)


def _allocate(file: int, start: int, end: int) -> None:
    """Allocate blocks for a range of a file. macOS has no posix_fallocate, so write zeros there."""
    if hasattr(os, "posix_fallocate"):
        os.posix_fallocate(file, start, end - start)
        return
    for at in range(start, end, len(ZEROS)):
        os.pwrite(file, ZEROS[: end - at], at)
