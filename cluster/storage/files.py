"""The bytes of large files, beside the records that name them: each file once for the whole node, by its SHA-256.

A file arrives in parts. They are stored under the number of its receipt, and one small value says that all of them are here.
Which records name a file is in the index beside them (`RecordStore.index`).

They share a family with bundles, so that a directory has the families that every release knows.

Invariant: `find` names a file only when all of its parts are stored, in the same batch or earlier ones, and its bytes have that
hash. A receipt that was begun is noted until then, so what a crash leaves of it is found.

Parts are orphans if the note of their file was damaged: nothing says where they are, so they must be searched for.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec

from cluster.errors import StorageDamaged
from cluster.storage import keys
from cluster.storage.engine import Batch, Engine, Family

PART_BYTES: Final = 256 * 1024
"""As much as a message may bring: so a part holds up nobody, and a stranger may send one."""
RECEIPT_BYTES: Final = 16
FILES_AT_ONCE: Final = 256
_ORPHANS: Final = bytes(RECEIPT_BYTES)
"""A receipt that no file gets. It is unfinished while there are orphans, so that a restart does not forget them."""
_FILES: Final = Family.BUNDLES
_encode: Final = msgspec.msgpack.Encoder().encode


class StoredFile(NamedTuple):
    """Where the parts of a file are, and its size in bytes. archived: whether the archive has it, as far as this node knows."""

    receipt: bytes
    size: int
    archived: bool = False


_decode_file: Final = msgspec.msgpack.Decoder(StoredFile).decode


def part_count(size: int) -> int:
    """How many parts a file of this size has. All but the last have PART_BYTES."""
    return -(-size // PART_BYTES)


def part_bytes(size: int, number: int) -> int:
    """The size of one part."""
    return min(PART_BYTES, size - number * PART_BYTES)


class FileStore:
    """The files on this node."""

    __slots__ = ("_engine", "_unwritten", "_unwritten_parts", "has_orphans")

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._unwritten: dict[str, StoredFile | None] = {}
        """What was completed or erased in a batch that is not written yet."""
        self._unwritten_parts: dict[bytes, bytes] = {}
        """The parts in such a batch, by key. A file is found before its last one is written."""
        self.has_orphans = False
        """Whether there are any for which no search has begun."""

    def written(self) -> None:
        """Whoever has the batches writes them before anything is asked here."""
        self._unwritten.clear()
        self._unwritten_parts.clear()

    def begin(self, batch: Batch, receipt: bytes) -> None:
        """Note that parts will be stored under this number."""
        _put(batch, keys.file_receipt(receipt), b"")

    def put_part(self, batch: Batch, receipt: bytes, number: int, data: bytes) -> None:
        """Store a part of a receipt."""
        key = keys.file_part(receipt, number)
        _put(batch, key, data)
        self._unwritten_parts[key] = data

    def complete(self, batch: Batch, hash: str, file: StoredFile) -> None:
        """All parts are stored, and together they have this hash."""
        batch.delete(_FILES, keys.file_receipt(file.receipt))
        if self.find(hash) is not None:
            _erase_parts(batch, file.receipt)
            return
        _put(batch, keys.file_whole(hash), _encode(file))
        self._unwritten[hash] = file

    def note_archived(self, batch: Batch, hash: str, *, archived: bool = True) -> None:
        """Note whether the archive has this file, which may be here. Raises StorageDamaged."""
        file = self.find(hash)
        if file is not None and file.archived != archived:
            self._unwritten[hash] = noted = file._replace(archived=archived)
            _put(batch, keys.file_whole(hash), _encode(noted))

    def give_up(self, batch: Batch, receipt: bytes) -> None:
        """Erase what was stored of a receipt that will not be completed."""
        _erase_parts(batch, receipt)
        batch.delete(_FILES, keys.file_receipt(receipt))

    def recover(self, batch: Batch) -> None:
        """Give up the receipts that the last process has begun and not completed."""
        prefix = keys.file_receipt(b"")
        for key, _ in self._engine.scan(_FILES, prefix, keys.after_prefix(prefix)):
            if key == keys.file_receipt(_ORPHANS):
                self.has_orphans = True
            else:
                self.give_up(batch, key[len(prefix) :])

    def find_orphans(self) -> Generator[None, None, list[bytes]]:
        """Search for their receipts. Each step looks at one file, and files may come and go in between: notes are read last, so
        a receipt that was complete before has its own among them. Raises StorageDamaged.
        """
        self.has_orphans = False
        complete: set[bytes] = set()
        start, end = keys.FILE_PARTS, keys.after_prefix(keys.FILE_PARTS)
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
        """Erase what a search has found."""
        for receipt in receipts:
            _erase_parts(batch, receipt)
        if not self.has_orphans:
            batch.delete(_FILES, keys.file_receipt(_ORPHANS))

    def find(self, hash: str) -> StoredFile | None:
        """A file, if all of it is here. Raises StorageDamaged."""
        if hash in self._unwritten:
            return self._unwritten[hash]
        key = keys.file_whole(hash)
        value = self._engine.get(_FILES, key)
        return None if value is None else _read(key, value)

    def part(self, file: StoredFile, number: int) -> bytes:
        """One part of a file. Raises StorageDamaged if it is not what was stored."""
        key = keys.file_part(file.receipt, number)
        if key in self._unwritten_parts:
            return self._unwritten_parts[key]
        value = self._engine.get(_FILES, key)
        if value is None:
            raise StorageDamaged(f"part {number} of a file is gone", family=_FILES.value, key=key.hex())
        return keys.unseal(_FILES, key, value)

    def erase(self, batch: Batch, hash: str) -> int:
        """Erase a file, if it is here. Returns its size, or 0 if that is not known."""
        try:
            file = self.find(hash)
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
        """All files, in the order of their hashes. A few are read at a time, so the caller may take its time."""
        start = prefix = keys.file_whole("")
        while found := [key for key, _ in self._engine.scan(_FILES, start, keys.after_prefix(prefix), limit=FILES_AT_ONCE)]:
            yield from (key[len(prefix) :].hex() for key in found)
            start = found[-1] + b"\0"

    def put_note(self, batch: Batch, name: bytes, body: bytes | None) -> None:
        """Store what somebody was promised about a file, or delete it with None."""
        if body is None:
            batch.delete(_FILES, keys.file_note(name))
        else:
            _put(batch, keys.file_note(name), body)

    def notes(self) -> list[bytes]:
        """All of these. Damaged ones are left out: the hour for which they are good is soon over."""
        prefix = keys.file_note(b"")
        found = []
        for key, value in self._engine.scan(_FILES, prefix, keys.after_prefix(prefix)):
            try:
                found.append(keys.unseal(_FILES, key, value))
            except StorageDamaged:
                continue
        return found


def _erase_parts(batch: Batch, receipt: bytes) -> None:
    """As a range: the durable engine takes the bytes of these off the disk soon (`RocksEngine.scrub`)."""
    batch.delete_range(_FILES, keys.file_part(receipt, 0), keys.file_part(receipt, keys.PARTS_MAX))


def _put(batch: Batch, key: bytes, body: bytes) -> None:
    batch.put(_FILES, key, keys.seal(_FILES, key, body))


def _read(key: bytes, value: bytes) -> StoredFile:
    try:
        return _decode_file(keys.unseal(_FILES, key, value))
    except msgspec.DecodeError as error:
        raise StorageDamaged(f"the note of a file does not decode: {error}", family=_FILES.value, key=key.hex()) from error
