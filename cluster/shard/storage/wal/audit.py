"""A continuous check that the write-ahead logs of an open database still hold what RocksDB wrote.

RocksDB reads its logs only when it opens, so it does not notice if another program changes one. By then, the memtables that
could have replaced the log are gone.

Each check compares a log's size with the size after its last batch, and validates the new records. That finds a truncation at
once, even after further writes: RocksDB continues at its old offset, which leaves zeros just before them. Earlier blocks are
compared with their remembered checksums, a few in each check, and only until all have been read since the file last changed.
The file's timestamp cannot replace that pass, because the next write hides another program's.

Invariant: the logs are only read.
"""

from __future__ import annotations

import errno
import math
import os
from collections.abc import Mapping
from pathlib import Path
from typing import BinaryIO, Final

import google_crc32c

from cluster.shard.storage.wal.recovery import BLOCK_BYTES, walk_log

PASS_MS: Final = 5_000.0
"""The time over which the reading of a whole log is spread."""
SLICE_MS_MAX: Final = 1_000.0
"""The longest part of a pass that one check performs, so that a check after a pause is short too."""
READ_BYTES_MAX: Final = 8 * BLOCK_BYTES
"""The new bytes that are read at once. A buffer for a whole large checkpoint costs more in page faults than its check."""
TIMESTAMP_MS: Final = 1_000.0
"""The coarsest resolution of a file's timestamp. Further changes within this time may leave it unchanged."""
UNREADABLE: Final = (errno.ENOENT, errno.EIO)
"""The errors that a recovery would get too. Others, such as a lack of file descriptors, say nothing about the log."""


class WalAudit:
    """The audit of all write-ahead logs that a database still needs."""

    def __init__(self) -> None:
        self._logs: dict[Path, _AuditedLog] = {}

    def find_damaged(self, sizes: Mapping[Path, int], now_ms: float) -> list[Path]:
        """Continue the audit, and return the logs that it newly finds damaged or missing. No batch may be written meanwhile.

        sizes: the size of each log after its last batch.
        """
        self._logs = {path: self._logs.get(path) or _AuditedLog(path, now_ms) for path in sizes}
        return [path for path, log in self._logs.items() if log.notices_damage(sizes[path], now_ms)]


class _AuditedLog:
    """The checksums of one log's blocks, and the progress of the pass over them."""

    def __init__(self, path: Path, now_ms: float) -> None:
        self._path = path
        self._is_damaged = False
        self._size = 0
        """How many bytes have been validated."""
        self._is_inside_batch = False
        """Whether those bytes end inside a batch."""
        self._checksums: list[int] = []
        self._stamp = (0, 0)
        """The file's inode and change time."""
        self._changed_ms = now_ms
        self._checked_ms = now_ms
        self._unread = 0
        """How many blocks the pass must still read to cover the file's last change."""
        self._cursor = 0
        """The block that the pass read last. It moves backward, so that it wraps around however fast the log grows."""

    def notices_damage(self, size: int, now_ms: float) -> bool:
        """Continue the audit, and return whether this is the first check to fail."""
        if self._is_damaged:
            return False
        try:
            self._is_damaged = not self._check(size, now_ms)
        except OSError as error:
            self._is_damaged = error.errno in UNREADABLE
        return self._is_damaged

    def _check(self, size: int, now_ms: float) -> bool:
        status = self._path.stat()
        if status.st_size != size:
            return False

        stamp = (status.st_ino, status.st_ctime_ns)
        if stamp != self._stamp:
            self._stamp = stamp
            self._changed_ms = now_ms
        if self._checked_ms <= self._changed_ms + TIMESTAMP_MS:
            self._unread = math.ceil(size / BLOCK_BYTES)
        elapsed_ms = min(now_ms - self._checked_ms, SLICE_MS_MAX)
        self._checked_ms = now_ms
        if size == self._size and not self._unread:
            return True

        with self._path.open("rb", buffering=0) as file:
            return self._check_new_records(file, size) and self._check_blocks(file, elapsed_ms)

    def _check_new_records(self, file: BinaryIO, size: int) -> bool:
        """Validate the records since the last check."""
        while self._size != size:
            block_start = self._size - self._size % BLOCK_BYTES
            if not self._check_up_to(file, min(size, block_start + READ_BYTES_MAX)):
                return False
        return not self._is_inside_batch

    def _check_up_to(self, file: BinaryIO, size: int) -> bool:
        """Validate the next records and the block before them, and remember their checksums."""
        last = max(0, len(self._checksums) - 1)
        start = last * BLOCK_BYTES
        known = self._size - start
        data = os.pread(file.fileno(), size - start, start)

        broken = walk_log(data, synced=-1, start=known, inside=self._is_inside_batch).broken
        if len(data) != size - start or broken not in (None, len(data)):
            return False
        if known and google_crc32c.value(data[:known]) != self._checksums[last]:
            return False
        self._checksums[last:] = [google_crc32c.value(data[at : at + BLOCK_BYTES]) for at in range(0, len(data), BLOCK_BYTES)]
        self._size = size
        self._is_inside_batch = broken is not None
        assert len(self._checksums) == math.ceil(size / BLOCK_BYTES), "each validated block has one checksum"
        return True

    def _check_blocks(self, file: BinaryIO, elapsed_ms: float) -> bool:
        """Read the share of a pass that belongs to this much time."""
        blocks = len(self._checksums)
        for _ in range(min(self._unread, math.ceil(blocks * elapsed_ms / PASS_MS))):
            self._cursor = (self._cursor - 1) % blocks
            block = os.pread(file.fileno(), BLOCK_BYTES, self._cursor * BLOCK_BYTES)
            if google_crc32c.value(block) != self._checksums[self._cursor]:
                return False
            self._unread -= 1
        return True
