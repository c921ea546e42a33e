"""Validation of RocksDB's write-ahead logs before they are opened, to distinguish torn writes from corruption.

After a power loss, any subset of the unsynced writes may be on disk, including a later write without an earlier one, and on all
nodes simultaneously. Such a log is truncated at the first missing write. A missing write that was synced, however, is
corruption, and the log must not be opened as if it were shorter (protocol-aware recovery, FAST'18). RocksDB cannot tell the two
apart: it either rejects both or drops both, and one flipped bit in a header can silently cost it the rest of the log.

Each batch therefore starts with a durability marker (mark): the last change that was durable when the batch was written. A
missing change is corruption if a marker or the file SYNCED shows that it was durable. At most one sync's worth of durable data
can follow the last such change. In that region, only missing bytes (a short file or a zeroed sector) count as the end of the
log, and altered bytes are corruption.

Format: 32 KiB blocks of records, each crc32c:u32le length:u16le type:u8 payload. A record does not cross a block boundary, and
the types are 1 full, 2 first, 3 middle and 4 last fragment. Fewer than 7 bytes at the end of a block are padding. A payload is
a batch: sequence:u64le count:u32le, followed by that many changes. Logs are never recycled here, so no other types occur.

A marker is the deletion of an empty key range, which is a no-op in every release:
type:u8 family:u8 length:u8 "\\0synced\\0" process:8 sequence:u64be. The process ID is random, so document data cannot imitate a
marker. Logs written by Moot 0.1.0 have no markers, and there an intact record after a broken one indicates corruption.

Limitation: if the last sync before a power loss was overwritten with zeros and SYNCED is lost too, the corruption looks like an
unsynced tail.
"""

from __future__ import annotations

import itertools
import os
import re
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import google_crc32c

from cluster.errors import StorageDamaged
from cluster.foundation.durable_files import sync_file

BLOCK_BYTES = 32 * 1024
SECTOR_BYTES = 512
PROCESS_BYTES = 8
_HEADER = struct.Struct("<IHB")
_BATCH = struct.Struct("<QI")
_MARK = b"\0synced\0"
_MARK_AT = _BATCH.size + 3
"""The offset of the first change's key in a payload."""
_WHOLE = 1
_FIRST = 2
_MIDDLE = 3
_LAST = 4
_MASK_DELTA = 0xA282EAD8


@dataclass(slots=True, frozen=True)
class Truncation:
    """A pending truncation of a write-ahead log to `size` bytes, because the data after that was never fully synced."""

    path: Path
    size: int


@dataclass(slots=True)
class WalScan:
    """The result of scanning the records of one write-ahead log.

    broken: the offset of the first incomplete or invalid record, or None if there is none.
    end: the offset at which the last complete batch ends.
    next_sequence: the sequence number after that batch's last change, or None if there is no complete batch.
    """

    broken: int | None = None
    end: int = 0
    next_sequence: int | None = None


def mark(process: bytes, synced: int) -> bytes:
    """Return the key of the marker that starts a batch and records the last durable change."""
    assert len(process) == PROCESS_BYTES
    return _MARK + process + synced.to_bytes(8, "big")


def was_synced(missing: int, synced: int) -> bool:
    """Whether a missing change is known to have been durable, which makes its loss corruption."""
    return missing <= synced


def find_cuts(directory: Path, noted: int) -> list[Truncation]:
    """Return the truncations that a RocksDB directory's write-ahead logs need, newest first, without modifying them.

    `noted` is a change that is known to have been durable, or -1. Raises StorageDamaged with the file and the offset.
    """
    cuts: list[Truncation] = []
    process = b""
    expected = None
    for path in sorted(directory.glob("*.log"), key=by_age):
        data = path.read_bytes()
        first = _first_batch(data)
        if first is not None:
            sequence, process = first
            if expected is None or (cuts and sequence <= expected):
                # An earlier process recovered the previous log and continued from its end.
                expected = sequence
                cuts = []
        synced = max(noted, _last_mark(data, process))
        if cuts:
            assert expected is not None
            is_damaged = was_synced(expected, synced) if process else first is not None
            if is_damaged:
                raise StorageDamaged(
                    f"write-ahead log {cuts[0].path.name} ends in a torn write, but is not the last log: {path.name} follows "
                    "it",
                    file=path.name,
                )
            cuts.append(Truncation(path, 0))
            continue

        checked_after = synced if process else None
        walk = walk_log(data, checked_after)
        if walk.next_sequence is not None:
            expected = walk.next_sequence
        if walk.broken is None:
            continue

        known = was_synced(expected, synced) if process and expected is not None else _goes_on(data, walk.broken)
        if known or not _is_lost(data, walk.broken):
            raise StorageDamaged(
                f"write-ahead log {path.name} is corrupt at byte {walk.broken}, and an unsynced write cannot explain the "
                "damage",
                file=path.name,
                offset=walk.broken,
            )
        cuts.append(Truncation(path, walk.end))
        if expected is None:
            expected = 0
    return cuts[::-1]


def by_age(log: Path) -> tuple[int, str]:
    """The sort key for logs, oldest first. Their names are six-digit numbers, or longer ones after a million files."""
    return len(log.name), log.name


def apply_cuts(cuts: list[Truncation]) -> None:
    """Truncate the logs durably, so that a second power loss cannot restore the removed data after newer writes."""
    for cut in cuts:
        log = os.open(cut.path, os.O_WRONLY | os.O_CLOEXEC)
        try:
            os.ftruncate(log, cut.size)
            sync_file(log)
        finally:
            os.close(log)


def walk_log(data: bytes, synced: int | None = None, start: int = 0, *, inside: bool = False) -> WalScan:
    """Scan a log's records from offset `start`, at which a batch begins. `data` begins with a block.

    synced: if set, the checksums of later changes are verified too. RocksDB verifies all checksums, but cannot recognize an
        unsynced tail.
    inside: whether a batch continues at `start` instead. A scan that ends inside a batch is broken at `len(data)`.
    """
    walk = WalScan()
    position = start
    size = len(data)
    head = b""
    checked = False

    while position < size:
        left = BLOCK_BYTES - position % BLOCK_BYTES
        if left < _HEADER.size:
            position += left
            continue
        if size - position < _HEADER.size:
            walk.broken = position
            break

        _, length, kind = _HEADER.unpack_from(data, position)
        payload = position + _HEADER.size
        end = payload + length
        fits = _HEADER.size + length <= left and end <= size
        follows = kind in (_MIDDLE, _LAST) if inside else kind in (_WHOLE, _FIRST)
        if not fits or not follows:
            walk.broken = position
            break

        if not inside:
            head = b""
        if len(head) < _BATCH.size:  # the batch header may span two blocks
            head += data[payload : min(end, payload + _BATCH.size - len(head))]
            checked = synced is not None and (len(head) < _BATCH.size or _BATCH.unpack(head)[0] > synced)
        if checked and not _sums_up(data, position, end):
            walk.broken = position
            break

        inside = kind in (_FIRST, _MIDDLE)
        position = end
        if not inside:
            walk.end = end
            if len(head) == _BATCH.size:
                sequence, count = _BATCH.unpack(head)
                walk.next_sequence = sequence + count

    if inside and walk.broken is None:
        walk.broken = size
    return walk


def encode_batch(position: int, sequence: int, count: int, changes: bytes) -> bytes:
    """Encode a batch as log records that start at offset `position`. `sequence` is the number of its first change."""
    payload = _BATCH.pack(sequence, count) + changes
    records = bytearray()
    at = 0
    began = False
    while at < len(payload):
        left = BLOCK_BYTES - (position + len(records)) % BLOCK_BYTES
        if left < _HEADER.size:
            records += bytes(left)
            continue
        part = payload[at : at + left - _HEADER.size]  # empty if only the header fits
        at += len(part)
        kind = _MIDDLE if began else _FIRST
        if at == len(payload):
            kind = _LAST if began else _WHOLE
        records += _HEADER.pack(_checksum(bytes([kind]) + part), len(part), kind) + part
        began = True
    return bytes(records)


def payloads(data: bytes) -> Iterator[bytes]:
    """Yield the payload of each record in an intact file."""
    position = 0
    while position + _HEADER.size <= len(data):
        left = BLOCK_BYTES - position % BLOCK_BYTES
        if left >= _HEADER.size:
            left = _HEADER.size + _HEADER.unpack_from(data, position)[1]
            yield data[position + _HEADER.size : position + left]
        position += left


def _first_batch(data: bytes) -> tuple[int, bytes] | None:
    """Return a log's first sequence number and its writer's process ID (empty without markers), or None if they are lost."""
    if len(data) < _HEADER.size + _BATCH.size or data[6] not in (_WHOLE, _FIRST):
        return None
    key = _HEADER.size + _MARK_AT
    process = b""
    if data.startswith(_MARK, key):
        start = key + len(_MARK)
        process = data[start : start + PROCESS_BYTES]
    return _BATCH.unpack_from(data, _HEADER.size)[0], process


def _last_mark(data: bytes, process: bytes) -> int:
    """Return the highest sequence number in a process's markers, even after a broken record, or -1 if there are none."""
    if not process:
        return -1
    marks = re.finditer(re.escape(_MARK + process) + b"(.{8})", data, re.DOTALL)
    return max((int.from_bytes(found[1], "big") for found in marks), default=-1)


def _is_lost(data: bytes, broken: int) -> bool:
    """Whether part of the broken record never reached the disk.

    That is the case if the file ends inside the record, or if a sector is all zeros from its own start or the record's.
    """
    size = len(data)
    payload = broken + _HEADER.size
    if payload > size:
        return True
    _, length, kind = _HEADER.unpack_from(data, broken)
    end = payload + length
    if end > (broken // BLOCK_BYTES + 1) * BLOCK_BYTES or kind > _LAST:
        end = payload
    elif end > size:
        return not _sums_up(data, broken, size)  # otherwise the record is complete and its length is corrupt
    first = broken - broken % SECTOR_BYTES
    return any(not any(data[max(broken, sector) : sector + SECTOR_BYTES]) for sector in range(first, end, SECTOR_BYTES))


def _goes_on(data: bytes, broken: int) -> bool:
    """Whether an intact record follows the broken one.

    Record boundaries are lost in the broken block, so every offset in it is tried. Later blocks start with a header.
    """
    size = len(data)
    block_end = min(size, (broken // BLOCK_BYTES + 1) * BLOCK_BYTES)
    later = itertools.chain(range(broken + 1, block_end), range(block_end, size, BLOCK_BYTES))
    return any(_intact(data, position) for position in later)


def _intact(data: bytes, position: int) -> bool:
    if position + _HEADER.size > len(data) or not _WHOLE <= data[position + 6] <= _LAST:
        return False
    length: int = _HEADER.unpack_from(data, position)[1]
    end = position + _HEADER.size + length
    fits = length > 0 and end <= min(len(data), (position // BLOCK_BYTES + 1) * BLOCK_BYTES)
    return fits and _sums_up(data, position, end)


def _sums_up(data: bytes, position: int, end: int) -> bool:
    """Whether the record at `position` has a valid checksum, assuming that its payload ends at `end`."""
    stored: int = _HEADER.unpack_from(data, position)[0]
    return stored == _checksum(data[position + 6 : end])


def _checksum(content: bytes) -> int:
    """Return the checksum of a record's type and payload."""
    crc: int = google_crc32c.value(content)
    return (((crc >> 15) | (crc << 17)) + _MASK_DELTA) & 0xFFFFFFFF
