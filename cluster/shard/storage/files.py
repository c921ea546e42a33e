"""Storage for large files outside the checkpoints that reference them. Each is stored once per node, by its SHA-256.

A file arrives in chunks (parts), which are stored under the ID of that transfer (its receipt). A small metadata value marks the
file as complete. `CheckpointStore.index` tracks which checkpoints reference a file.

Files share a column family with bundles, so that a data directory has only the families that every release knows.

Invariant: `find` returns a file only if all of its chunks are stored, in the same or earlier batches, and its contents match
the hash. Until then the transfer is marked as unfinished, so that its chunks can be found after a crash.

If a file's metadata is corrupt, its chunks become orphans, which only a scan can find.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec

from cluster.errors import StorageDamaged
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Engine, Family

PART_BYTES: Final = 256 * 1024
"""The chunk size.

It equals the message size limit, so a chunk delays no other work and an unauthenticated client may send one.
"""
RECEIPT_BYTES: Final = 16
FILES_AT_ONCE: Final = 256
_ORPHANS: Final = bytes(RECEIPT_BYTES)
"""A receipt ID that no file uses. It stays marked as unfinished while orphans exist, so that a restart remembers them."""
_FILES: Final = Family.BUNDLES
_encode: Final = msgspec.msgpack.Encoder().encode


class StoredFile(NamedTuple):
    """The metadata of a large file that is stored on this node.

    receipt: the ID under which its chunks are stored.
    size: its size in bytes.
    archived: whether this node knows that the file is in the archive.
    """

    receipt: bytes
    size: int
    archived: bool = False


_decode_file: Final = msgspec.msgpack.Decoder(StoredFile).decode


def part_count(size: int) -> int:
    """Return the number of chunks in a file of this size. All but the last have PART_BYTES."""
    return -(-size // PART_BYTES)


def part_bytes(size: int, number: int) -> int:
    """Return the size of one chunk of a file."""
    return min(PART_BYTES, size - number * PART_BYTES)


class FileStore:
    """The content-addressed store of the large files on this node."""

    __slots__ = ("_engine", "_unwritten", "_unwritten_parts", "has_orphans")

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._unwritten: dict[str, StoredFile | None] = {}
        """The files that were completed or deleted in a batch that is not written yet."""
        self._unwritten_parts: dict[bytes, bytes] = {}
        """The chunks in such a batch, by key, because `find` returns a file before its last chunk is written."""
        self.has_orphans = False
        """Whether there are orphaned chunks for which no scan has started."""

    def clear_pending(self) -> None:
        """Clear the cache of pending changes. The caller must write their batches before the next read from this store."""
        self._unwritten.clear()
        self._unwritten_parts.clear()

    def begin(self, batch: Batch, receipt: bytes) -> None:
        """Mark a transfer as unfinished before its chunks are stored."""
        _put(batch, keys.file_receipt(receipt), b"")

    def put_part(self, batch: Batch, receipt: bytes, number: int, data: bytes) -> None:
        """Store one chunk of a transfer."""
        key = keys.file_part(receipt, number)
        _put(batch, key, data)
        self._unwritten_parts[key] = data

    def complete(self, batch: Batch, hash: str, file: StoredFile) -> None:
        """Mark a file as complete. The caller must have stored all chunks and verified their hash.

        The new copy replaces an older one, whose chunks may have become corrupt since they were last read.
        """
        batch.delete(_FILES, keys.file_receipt(file.receipt))
        if (older := self.find(hash)) is not None:
            _erase_parts(batch, older.receipt)
            file = file._replace(archived=older.archived)
        _put(batch, keys.file_whole(hash), _encode(file))
        self._unwritten[hash] = file

    def note_archived(self, batch: Batch, hash: str, *, archived: bool = True) -> None:
        """Record whether a file is in the archive, if it is stored here. Raises StorageDamaged."""
        file = self.find(hash)
        if file is not None and file.archived != archived:
            self._unwritten[hash] = noted = file._replace(archived=archived)
            _put(batch, keys.file_whole(hash), _encode(noted))

    def give_up(self, batch: Batch, receipt: bytes) -> None:
        """Delete the chunks of an abandoned transfer."""
        _erase_parts(batch, receipt)
        batch.delete(_FILES, keys.file_receipt(receipt))

    def recover(self, batch: Batch) -> None:
        """Abandon the transfers that the previous process left unfinished."""
        prefix = keys.file_receipt(b"")
        for key, _ in self._engine.scan(_FILES, prefix, keys.after_prefix(prefix)):
            if key == keys.file_receipt(_ORPHANS):
                self.has_orphans = True
            else:
                self.give_up(batch, key[len(prefix) :])

    def find_orphans(self) -> Generator[None, None, list[bytes]]:
        """Scan for orphaned chunks and return their receipts, yielding after each file. Raises StorageDamaged.

        Files may be added and deleted between yields. Metadata is read last, so every transfer that was complete during the
        chunk scan has its metadata by then.
        """
        self.has_orphans = False
        complete: set[bytes] = set()
        start = keys.FILE_PARTS
        end = keys.after_prefix(keys.FILE_PARTS)
        while first := [key for key, _ in self._engine.scan(_FILES, start, end, limit=1)]:
            receipt = first[0].removeprefix(keys.FILE_PARTS)[:RECEIPT_BYTES]
            if self._engine.get(_FILES, keys.file_receipt(receipt)) is None:
                complete.add(receipt)
            start = keys.file_part(receipt, keys.PARTS_MAX)
            yield

        for hash in self.hashes():
            with suppress(StorageDamaged):
                if file := self.find(hash):
                    complete.discard(file.receipt)
            yield
        return sorted(complete)

    def erase_orphans(self, batch: Batch, receipts: list[bytes]) -> None:
        """Delete the chunks that `find_orphans` found."""
        for receipt in receipts:
            _erase_parts(batch, receipt)
        if not self.has_orphans:
            batch.delete(_FILES, keys.file_receipt(_ORPHANS))

    def find(self, hash: str) -> StoredFile | None:
        """Return a file's metadata, or None unless the file is complete. Raises StorageDamaged."""
        if hash in self._unwritten:
            return self._unwritten[hash]
        key = keys.file_whole(hash)
        value = self._engine.get(_FILES, key)
        return None if value is None else _read(key, value)

    def part(self, file: StoredFile, number: int) -> bytes:
        """Return one chunk of a file. Raises StorageDamaged if it is missing or corrupt."""
        key = keys.file_part(file.receipt, number)
        if key in self._unwritten_parts:
            return self._unwritten_parts[key]
        value = self._engine.get(_FILES, key)
        if value is None:
            raise StorageDamaged(f"chunk {number} of a stored file is missing", family=_FILES.value, key=key.hex())
        return keys.unseal(_FILES, key, value)

    def erase(self, batch: Batch, hash: str) -> int:
        """Delete a file if it is stored here. Returns its size, or 0 if that is unknown."""
        try:
            file = self.find(hash)
            if file is None:  # the deletion itself would store the hash, and no scrub would follow
                return 0
        except StorageDamaged:
            file = None
            self.has_orphans = True
            self.begin(batch, _ORPHANS)
        batch.delete(_FILES, keys.file_whole(hash))
        self._unwritten[hash] = None
        if file is None:
            return 0
        _erase_parts(batch, file.receipt)
        return file.size

    def hashes(self) -> Iterator[str]:
        """Yield the hashes of all files in order. They are read in pages, so a slow caller holds no iterator open."""
        start = prefix = keys.file_whole("")
        while found := [key for key, _ in self._engine.scan(_FILES, start, keys.after_prefix(prefix), limit=FILES_AT_ONCE)]:
            yield from (key[len(prefix) :].hex() for key in found)
            start = found[-1] + b"\0"

    def put_note(self, batch: Batch, name: bytes, body: bytes | None) -> None:
        """Store a promise to retain a file, or delete the promise if `body` is None."""
        if body is None:
            batch.delete(_FILES, keys.file_note(name))
        else:
            _put(batch, keys.file_note(name), body)

    def notes(self) -> list[bytes]:
        """Return all retention promises. Corrupt ones are skipped, because they would expire within an hour anyway."""
        prefix = keys.file_note(b"")
        found = []
        for key, value in self._engine.scan(_FILES, prefix, keys.after_prefix(prefix)):
            try:
                found.append(keys.unseal(_FILES, key, value))
            except StorageDamaged:
                continue
        return found


def _erase_parts(batch: Batch, receipt: bytes) -> None:
    """Delete the chunks as a range, which makes the durable engine purge them from disk soon (`RocksEngine.scrub`)."""
    batch.delete_range(_FILES, keys.file_part(receipt, 0), keys.file_part(receipt, keys.PARTS_MAX))


def _put(batch: Batch, key: bytes, body: bytes) -> None:
    batch.put(_FILES, key, keys.seal(_FILES, key, body))


def _read(key: bytes, value: bytes) -> StoredFile:
    try:
        return _decode_file(keys.unseal(_FILES, key, value))
    except msgspec.DecodeError as error:
        raise StorageDamaged(f"cannot decode a file's metadata: {error}", family=_FILES.value, key=key.hex()) from error
