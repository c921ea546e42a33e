"""A continuation of RocksDB's write-ahead log inside the disk reserve, used while the disk is full.

After a write fails for lack of space, RocksDB accepts no more writes, and its recovery needs space that another program may
take first. The reserve file is already allocated, so it becomes the next log: it is renamed to sort after all others, and
receives records in RocksDB's format (cluster/shard/storage/wal/recovery.py). Any release that opens the directory replays them
after the older logs and flushes them to table files. The rest of the file is zeros, like a log whose end was never written.

Invariants: the previous log durably ends with a complete batch before this file is renamed, so the sequence of batches has no
gap. The file never grows beyond its size as the reserve.
"""

from __future__ import annotations

import contextlib
import os
import re
from pathlib import Path
from typing import Final

from cluster.errors import StorageFull
from cluster.foundation.durable_files import sync_directory, sync_file
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.wal.links import rename_log
from cluster.shard.storage.wal.recovery import Truncation, apply_cuts, by_age, encode_batch, payloads, walk_log

NUMBERS_AHEAD: Final = 1_000
"""The gap in file numbers that is left for RocksDB, which is still running and may create files of its own."""
_ADDED: Final = rb"\xc8\x01([\x00-\x7f])\xc9\x01%c%s"
"""The manifest record that adds a column family: tag 200 with the family's ID, and tag 201 with its name."""
_PUT = b"\x05"
_DELETION = b"\x04"
_RANGE_DELETION = b"\x0e"


def family_numbers(directory: Path) -> dict[Family, bytes]:
    """Return the ID of each column family in RocksDB's records, omitting families that are not in the manifest."""
    added = b"".join(payloads(_read_manifest(directory)))
    numbers = {}
    for family in Family:
        name = family.value.encode()
        found = re.search(_ADDED % (len(name), re.escape(name)), added, re.DOTALL)
        if found is not None:
            numbers[family] = found[1]
    return numbers


def _read_manifest(directory: Path) -> bytes:
    """Read the current manifest, which a background compaction may replace at any time."""
    current = directory / "CURRENT"
    while True:
        name = current.read_text("ascii")
        try:
            return (directory / name.strip()).read_bytes()
        except FileNotFoundError:
            if current.read_text("ascii") == name:
                raise


class ReserveLog:
    """A RocksDB write-ahead log that is written into the disk reserve while the disk is full. Create it with `begin`.

    last_sequence: the RocksDB sequence number of the last change in this log. While this log is empty, it is the number of the
    last change before this log began.
    """

    def __init__(
        self, path: Path, file: int, size: int, last_sequence: int, numbers: dict[Family, bytes], cut: Truncation
    ) -> None:
        """Internal: use `begin`."""
        self._path = path
        self._file = file
        self._size = size
        self._numbers = numbers
        self._cut = cut
        self._end = 0
        self.last_sequence = last_sequence

    @classmethod
    def begin(cls, reserve: Path, numbers: dict[Family, bytes], last_sequence: int) -> ReserveLog:
        """Make all older logs durable, and turn the reserve file into the next log.

        `last_sequence` is the database's, which is used if its latest log is empty. Raises StorageFull if the file cannot be
        used. After an OSError, it is unknown which writes are durable.
        """
        *older, newest = sorted(reserve.parent.glob("*.log"), key=by_age)
        for log in older:
            with contextlib.suppress(FileNotFoundError):  # RocksDB has just flushed it to table files
                apply_cuts([Truncation(log, log.stat().st_size)])

        data = newest.read_bytes()
        walk = walk_log(data)
        cut = Truncation(newest, len(data) if walk.broken is None else walk.end)
        apply_cuts([cut])

        try:
            path = reserve.rename(_name_ahead(newest))
        except OSError as error:  # the file was deleted, or the directory has no space for the new name
            raise StorageFull(f"cannot use the disk reserve {reserve}: {error}") from error
        sync_directory(path.parent)

        file = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
        last_sequence = last_sequence if walk.next_sequence is None else walk.next_sequence - 1
        return cls(path, file, os.fstat(file).st_size, last_sequence, numbers, cut)

    @property
    def left_bytes(self) -> int:
        """The remaining capacity."""
        return self._size - self._end

    def write(self, batch: Batch, mark: bytes) -> None:
        """Append a batch, preceded by its durability marker. Raises StorageFull, without effect, if it does not fit."""
        numbers = self._numbers
        changes = [_RANGE_DELETION, numbers[Family.META], _prefix_length(mark), _prefix_length(mark)]
        count = 1

        for family, key, value, end in batch.operations:
            if value is not None:
                changes += (_PUT, numbers[family], _prefix_length(key), _prefix_length(value))
            elif end is None:
                changes += (_DELETION, numbers[family], _prefix_length(key))
            elif key < end:
                changes += (_RANGE_DELETION, numbers[family], _prefix_length(key), _prefix_length(end))
            else:
                continue
            count += 1

        if count == 1:
            return  # skip an empty batch, as RocksEngine does
        records = encode_batch(self._end, self.last_sequence + 1, count, b"".join(changes))
        if len(records) > self.left_bytes:
            raise StorageFull(f"cannot write {len(records)} bytes: the disk reserve {self._path} has {self.left_bytes} left")

        try:
            written = 0
            while written < len(records):
                written += os.pwrite(self._file, records[written:], self._end + written)
        except OSError as error:  # some file systems need new space to overwrite zeros
            os.ftruncate(self._file, self._end)
            self._size = self._end
            raise StorageFull(f"cannot write to {self._path}: {error}") from error

        self._end += len(records)
        self.last_sequence += count

    def sync(self) -> None:
        """Make all writes so far durable. Raises OSError."""
        sync_file(self._file, data_only=True)

    def database_closed(self) -> None:
        """Truncate the previous log again, because RocksDB may have restored its old length when it closed."""
        if self._cut.path.exists():
            apply_cuts([self._cut])

    def move_ahead(self) -> None:
        """Rename this log so that it stays the latest after a failed recovery.

        That recovery may have used up file numbers and marked all earlier logs as obsolete. This log's changes may then be
        replayed twice, which is harmless.
        """
        newest = max(self._path.parent.glob("*.log"), key=by_age)
        self._path = rename_log(self._path, _name_ahead(newest))
        sync_directory(self._path.parent)

    def close(self) -> None:
        """Close the file, keeping its contents."""
        os.close(self._file)


def _name_ahead(newest: Path) -> Path:
    return newest.with_name(f"{int(newest.stem) + NUMBERS_AHEAD:06}.log")


def _prefix_length(text: bytes) -> bytes:
    """Prefix the bytes with their length as a varint."""
    length = len(text)
    head = bytearray()
    while length > 0x7F:
        head.append(length & 0x7F | 0x80)
        length >>= 7
    head.append(length)
    return bytes(head) + text
