"""The stored records of a shard's documents, and an index of the documents that wait for something.

A generation is a complete set of records. A snapshot is received into the next generation while the present one is still in
use. The batch that resets the log also switches to it, with `set_generation`.

This module does not read the records. A record contains the index of the last log entry that changed its document, and replay
skips entries up to it. The caller also updates the index of waiting documents, in the same batch as the record.

After a split, the records of the other half stay here for a while. `interval` hides them: no method returns a document whose
key hash is outside, except `strangers`, which finds them for deletion.

Invariant: a record is returned exactly as it was stored for this shard, generation and document, or StorageDamaged is raised.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from itertools import islice
from typing import NamedTuple

from cluster.errors import StorageDamaged
from cluster.ids import DocumentId, LogIndex, ShardId
from cluster.shardmap.hashing import Interval, key_hash
from cluster.storage import keys
from cluster.storage.engine import Batch, Engine, Family, scan_bytes

_META = Family.META
_RECORDS = Family.RECORDS
_WAITS = Family.WAITS
_GENERATION = struct.Struct(">I")
_WRITTEN = struct.Struct(">IQ")
_SIZE = struct.Struct(">Q")
_KINDS = (
    keys.SHARD_GENERATION,
    keys.SHARD_METADATA,
    keys.SHARD_PARTIAL,
    keys.SHARD_LACKING,
    keys.SHARD_DAMAGED,
    keys.SHARD_LEAVING,
    keys.SHARD_WRITTEN,
    keys.SHARD_ARCHIVED,
    keys.SHARD_CUT,
    keys.SHARD_ISOLATIONS,
    keys.SHARD_AMNESIA,
    keys.SHARD_SAVED,
)


class Waiting(NamedTuple):
    """What a document waits for, as the index beside its record says.

    due_ms: the earliest time of an alarm or ask, in Unix milliseconds. asked: the principals that it asks, sorted. connected:
    whether it has connections, which will end. woken: whether its links are followed while it is not in memory. sends: whether
    something that it sent to other documents is on its way. files: hash and size of each large file that it names, sorted;
    these wait for the document. repair: whether it is frozen until an operator repairs it.
    """

    due_ms: int | None = None
    asked: tuple[str, ...] = ()
    connected: bool = False
    woken: bool = False
    sends: bool = False
    files: tuple[tuple[str, int], ...] = ()
    repair: bool = False


NOT_WAITING = Waiting()


class RecordStore:
    """The records and the single values of one shard.

    generation: the present one; 0 for a new shard. interval: see above; None if nothing is hidden.
    """

    __slots__ = ("_engine", "_generation", "_shard", "interval")

    def __init__(self, engine: Engine, shard: ShardId) -> None:
        """Raises StorageDamaged when the stored generation is damaged."""
        assert 0 <= shard <= keys.SHARD_MAX
        self._engine = engine
        self._shard = shard
        self.interval: Interval | None = None
        body = self._load(keys.SHARD_GENERATION)
        if body is not None and len(body) != _GENERATION.size:
            raise StorageDamaged(f"generation of shard {shard} is not a number", shard=shard)
        self._generation: int = 0 if body is None else _GENERATION.unpack(body)[0]

    def beside(self, shard: ShardId) -> RecordStore:
        """The records of another shard on this node."""
        return RecordStore(self._engine, shard)

    @property
    def generation(self) -> int:
        return self._generation

    def set_generation(self, batch: Batch, generation: int) -> None:
        """Switch to another generation. Together with ShardLog.reset in one batch, this installs a snapshot."""
        assert self._generation <= generation <= keys.GENERATION_MAX, "generations only rise"
        self._store(batch, keys.SHARD_GENERATION, _GENERATION.pack(generation))
        self._generation = generation

    def metadata(self) -> bytes | None:
        """The shard's metadata, in the owner's encoding. Raises StorageDamaged."""
        return self._load(keys.SHARD_METADATA)

    def put_metadata(self, batch: Batch, body: bytes) -> None:
        """Replace the shard's metadata."""
        self._store(batch, keys.SHARD_METADATA, body)

    def written_through(self) -> LogIndex:
        """All records contain the changes of entries up to this one; 0 if that is unknown."""
        return self._load_index(keys.SHARD_WRITTEN)

    def newest_saved(self) -> LogIndex:
        """The newest entry whose changes this replica has saved in some record; 0 if that is unknown."""
        return self._load_index(keys.SHARD_SAVED)

    def put_newest_saved(self, batch: Batch, index: LogIndex) -> None:
        """Store this index for the present generation, together with that record."""
        self._store(batch, keys.SHARD_SAVED, _WRITTEN.pack(self._generation, index))

    def _load_index(self, kind: int) -> LogIndex:
        try:
            body = self._load(kind)
        except StorageDamaged:
            return LogIndex(0)  # the records themselves say which entries they contain
        generation, index = (0, 0) if body is None or len(body) != _WRITTEN.size else _WRITTEN.unpack(body)
        return LogIndex(index if generation == self._generation else 0)

    def put_written_through(self, batch: Batch, index: LogIndex) -> None:
        """Store this index for the present generation, together with the last of those records or after it."""
        self._store(batch, keys.SHARD_WRITTEN, _WRITTEN.pack(self._generation, index))

    def transfer_note(self, kind: int) -> bytes | None:
        """A note of the shard, in its own encoding: about a snapshot that is being received (SHARD_PARTIAL), missing history
        (SHARD_LACKING), damage (SHARD_DAMAGED), documents that leave it (SHARD_LEAVING), the archive (SHARD_ARCHIVED),
        histories without a beginning (SHARD_CUT), isolated commands (SHARD_ISOLATIONS), or a power loss (SHARD_AMNESIA).
        Raises StorageDamaged.
        """
        return self._load(kind)

    def put_transfer_note(self, batch: Batch, kind: int, body: bytes | None) -> None:
        """Replace a note, or delete it with None."""
        if body is None:
            batch.delete(_META, keys.shard_meta(self._shard, kind))
        else:
            self._store(batch, kind, body)

    def put(self, batch: Batch, generation: int, document: DocumentId, body: bytes) -> None:
        """Replace a document's record."""
        key = keys.record(keys.records_prefix(self._shard, generation), document)
        batch.put(_RECORDS, key, keys.seal(_RECORDS, key, body))

    def delete(self, batch: Batch, generation: int, document: DocumentId) -> None:
        """Remove a document's record."""
        batch.delete(_RECORDS, keys.record(keys.records_prefix(self._shard, generation), document))

    def get(self, generation: int, document: DocumentId) -> bytes | None:
        """A document's record, None when there is none. Raises StorageDamaged."""
        return self.get_hidden(generation, document) if self._owns(document) else None

    def get_hidden(self, generation: int, document: DocumentId) -> bytes | None:
        """The same, also if the document has left this shard."""
        key = keys.record(keys.records_prefix(self._shard, generation), document)
        value = self._engine.get(_RECORDS, key)
        return None if value is None else keys.unseal(_RECORDS, key, value)

    def index(self, batch: Batch, generation: int, document: DocumentId, old: Waiting, new: Waiting) -> None:
        """Update the index after what a document waits for changed from `old` to `new`."""
        shard = self._shard
        if old.due_ms != new.due_ms:
            prefix = keys.waits_due(shard, generation)
            if old.due_ms is not None:
                batch.delete(_WAITS, prefix + keys.due_name(old.due_ms, document))
            if new.due_ms is not None:
                _put_empty(batch, prefix + keys.due_name(new.due_ms, document))
        if old.asked != new.asked:
            now_asked = set(new.asked)
            for principal in now_asked.symmetric_difference(old.asked):
                asked = keys.waits_asked(shard, generation, document.space, principal) + document.key.encode()
                _set_empty(batch, asked, present=principal in now_asked)
        if old.connected != new.connected:
            connected = keys.waits_connected(shard, generation) + keys.record_name(document)
            _set_empty(batch, connected, present=new.connected)
        if old.woken != new.woken:
            woken = keys.waits_woken(shard, generation) + keys.record_name(document)
            _set_empty(batch, woken, present=new.woken)
        if old.sends != new.sends:
            _set_empty(batch, keys.waits_sending(shard, generation) + keys.record_name(document), present=new.sends)
        if old.repair != new.repair:
            _set_empty(batch, keys.waits_repair(shard, generation) + keys.record_name(document), present=new.repair)
        if old.files != new.files:
            now_named = set(new.files)
            for hash, size in now_named.symmetric_difference(old.files):
                key = keys.waits_files(shard, generation, hash) + keys.record_name(document)
                if (hash, size) in now_named:
                    batch.put(_WAITS, key, keys.seal(_WAITS, key, _SIZE.pack(size)))
                else:
                    batch.delete(_WAITS, key)

    def names_file(self, generation: int, hash: str) -> bool:
        """Whether a document names this large file, also one that left with a split."""
        prefix = keys.waits_files(self._shard, generation, hash)
        return any(True for _ in self._engine.scan(_WAITS, prefix, keys.after_prefix(prefix), limit=1))

    def files(self, generation: int, after: bytes, limit: int) -> tuple[dict[str, int], bytes]:
        """The sizes by hash of large files that documents name, as far as `limit` rows have them, and the name of the last row;
        b"" at the end. after: that of the call before. Raises StorageDamaged.
        """
        prefix = keys.waits_files(self._shard, generation)
        start = prefix + after + b"\0" if after else prefix
        rows = list(self._engine.scan(_WAITS, start, keys.after_prefix(prefix), limit=limit))
        found = {}
        for key, value in rows:
            hash = key[len(prefix) : len(prefix) + keys.FILE_HASH_BYTES].hex()
            found[hash] = _SIZE.unpack(keys.unseal(_WAITS, key, value))[0]
        return found, rows[-1][0][len(prefix) :] if len(rows) == limit else b""

    def connected(self, generation: int, after: bytes, limit: int) -> list[bytes]:
        """The names (`keys.record_name`) of at most `limit` documents with connections, in order, after the name `after`.
        Raises StorageDamaged."""
        return self._named(keys.waits_connected(self._shard, generation), after, limit)

    def woken(self, generation: int, after: bytes, limit: int) -> list[bytes]:
        """The same for documents whose links are followed while they are not in memory. Raises StorageDamaged."""
        return self._named(keys.waits_woken(self._shard, generation), after, limit)

    def sending(self, generation: int, after: bytes, limit: int) -> list[bytes]:
        """The same for documents that sent something that is on its way. Raises StorageDamaged."""
        return self._named(keys.waits_sending(self._shard, generation), after, limit)

    def frozen(self, generation: int, after: bytes, limit: int) -> list[bytes]:
        """The same for documents that are frozen until an operator repairs them. Raises StorageDamaged."""
        return self._named(keys.waits_repair(self._shard, generation), after, limit)

    def _named(self, prefix: bytes, after: bytes, limit: int) -> list[bytes]:
        """The names (`keys.record_name`) after a prefix in WAITS, after the name `after`."""
        start = prefix + after + b"\0" if after else prefix
        return self._waiting(prefix, start, keys.after_prefix(prefix), limit, keys.document_of)

    def due(self, generation: int, after: bytes, now_ms: int, limit: int) -> list[bytes]:
        """The names (`keys.due_name`) of at most `limit` documents that are due by `now_ms`, in order of time, after the name
        `after`. Raises StorageDamaged."""
        prefix = keys.waits_due(self._shard, generation)
        start = prefix + after + b"\0" if after else prefix
        end = prefix + keys.due_before(now_ms)
        return self._waiting(prefix, start, end, limit, lambda name: keys.due_of(name)[1])

    def asking(self, generation: int, space: str, principal: str, after_key: str, limit: int) -> list[str]:
        """The keys of at most `limit` documents in a space that ask a principal something, after `after_key`. Raises
        StorageDamaged."""
        prefix = keys.waits_asked(self._shard, generation, space, principal)
        start = prefix + after_key.encode() + b"\0" if after_key else prefix
        names = self._waiting(prefix, start, keys.after_prefix(prefix), limit, lambda name: DocumentId(space, name.decode()))
        return [name.decode() for name in names]

    def _waiting(
        self, prefix: bytes, start: bytes, end: bytes, limit: int, document_of: Callable[[bytes], DocumentId]
    ) -> list[bytes]:
        """The names after a prefix in WAITS."""
        found = list(self._rows(_WAITS, start, end, limit, lambda key: document_of(key[len(prefix) :])))
        for key, value in found:
            keys.unseal(_WAITS, key, value)
        return [key[len(prefix) :] for key, _ in found]

    def _owns(self, document: DocumentId) -> bool:
        interval = self.interval
        return interval is None or interval[0] <= key_hash(document.space, document.key) < interval[1]

    def _rows(
        self, family: Family, start: bytes, end: bytes, limit: int, document_of: Callable[[bytes], DocumentId]
    ) -> Iterator[tuple[bytes, bytes]]:
        """At most `limit` pairs in order, without hidden ones. Fewer only at the end. Each is read when it is taken."""
        if self.interval is None:
            return self._engine.scan(family, start, end, limit=limit)
        return islice((pair for pair in self._engine.scan(family, start, end) if self._owns(document_of(pair[0]))), limit)

    def scan(
        self, generation: int, space: str, key_prefix: str, after_key: str | None, limit: int
    ) -> Iterator[tuple[str, bytes]]:
        """At most `limit` (key, body) pairs of a space, with a prefix and after `after_key` (None or "" for the beginning), in
        order of the keys' UTF-8 bytes. Each is read when it is taken. Raises StorageDamaged at a damaged record."""
        whole_space = keys.record(keys.records_prefix(self._shard, generation), DocumentId(space, ""))
        start = whole_space + key_prefix.encode()
        end = keys.after_prefix(start)
        if after_key:
            start = max(start, whole_space + after_key.encode() + b"\0")
        prefix_bytes = len(keys.records_prefix(self._shard, generation))
        for key, value in self._rows(_RECORDS, start, end, limit, lambda key: keys.document_of(key[prefix_bytes:])):
            yield key[len(whole_space) :].decode(), keys.unseal(_RECORDS, key, value)

    def scan_all(self, generation: int, after_key: bytes | None, limit_bytes: int) -> list[tuple[bytes, bytes]]:
        """(name, body) pairs of all spaces after the name `after_key` (None or b"" for the beginning): at least one, and as
        many as fit in `limit_bytes`. Empty at the end. A name is `keys.record_name` of the document.

        Each call sees the records at its own time. So a snapshot from several calls gets the log index of the first call, and
        replay does the rest: it skips what a record contains already. Raises StorageDamaged.
        """
        while True:
            pairs = self._scan_names(generation, after_key, limit_bytes)
            owned = [pair for pair in pairs if self._owns(keys.document_of(pair[0]))] if self.interval is not None else pairs
            if owned or not pairs:
                return owned
            after_key = pairs[-1][0]

    def strangers(self, generation: int, after_key: bytes, limit_bytes: int) -> tuple[list[tuple[bytes, bytes]], bytes]:
        """(name, body) pairs of the hidden records among the next `limit_bytes` of records after the name `after_key`, and the
        last name that was read; b"" at the end. Raises StorageDamaged."""
        pairs = self._scan_names(generation, after_key, limit_bytes)
        return [pair for pair in pairs if not self._owns(keys.document_of(pair[0]))], pairs[-1][0] if pairs else b""

    def _scan_names(self, generation: int, after_key: bytes | None, limit_bytes: int) -> list[tuple[bytes, bytes]]:
        prefix = keys.records_prefix(self._shard, generation)
        start = prefix + after_key + b"\0" if after_key else prefix
        pairs = scan_bytes(self._engine, _RECORDS, start, keys.after_prefix(prefix), limit_bytes)
        return [(key[len(prefix) :], keys.unseal(_RECORDS, key, value)) for key, value in pairs]

    def put_named(self, batch: Batch, generation: int, name: bytes, body: bytes) -> None:
        """Store a pair that `scan_all` returned on another node. Raises InvalidName; the batch is unchanged then."""
        keys.check_record_name(name)
        key = keys.records_prefix(self._shard, generation) + name
        batch.put(_RECORDS, key, keys.seal(_RECORDS, key, body))

    def drop_generation(self, batch: Batch, generation: int) -> None:
        """Delete a generation, which must not be the present one."""
        assert generation != self._generation, "the present generation is not dropped"
        erase_generation(self._shard, generation, batch)

    def _load(self, kind: int) -> bytes | None:
        key = keys.shard_meta(self._shard, kind)
        value = self._engine.get(_META, key)
        return None if value is None else keys.unseal(_META, key, value)

    def _store(self, batch: Batch, kind: int, body: bytes) -> None:
        _put_single(batch, self._shard, kind, body)


def _put_empty(batch: Batch, key: bytes) -> None:
    batch.put(_WAITS, key, keys.seal(_WAITS, key, b""))


def _set_empty(batch: Batch, key: bytes, *, present: bool) -> None:
    if present:
        _put_empty(batch, key)
    else:
        batch.delete(_WAITS, key)


def _put_single(batch: Batch, shard: ShardId, kind: int, body: bytes) -> None:
    key = keys.shard_meta(shard, kind)
    batch.put(_META, key, keys.seal(_META, key, body))


def found_records(shard: ShardId, generation: int, metadata: bytes, lacking: bytes, batch: Batch) -> None:
    """Create a new shard from a generation of records that is stored already."""
    _put_single(batch, shard, keys.SHARD_GENERATION, _GENERATION.pack(generation))
    _put_single(batch, shard, keys.SHARD_METADATA, metadata)
    _put_single(batch, shard, keys.SHARD_LACKING, lacking)


def erase_generation(shard: ShardId, generation: int, batch: Batch) -> None:
    """Delete all records of a generation, with their index."""
    prefix = keys.records_prefix(shard, generation)
    for family in (_RECORDS, _WAITS):
        batch.delete_range(family, prefix, keys.after_prefix(prefix))


def erase_records(shard: ShardId, batch: Batch) -> None:
    """Delete all records and single values of a shard, damaged or not, when its replica is removed from this node."""
    start, end = keys.records_prefix(shard, 0), keys.records_prefix(shard, keys.GENERATION_MAX) + b"\xff"
    for family in (_RECORDS, _WAITS):
        batch.delete_range(family, start, end)
    for kind in _KINDS:
        batch.delete(_META, keys.shard_meta(shard, kind))
