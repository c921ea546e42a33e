"""The on-disk layout: the key of every stored value, and the checksum that precedes the value.

Integers are big-endian and unsigned, so keys sort numerically. A zero byte terminates a name. Names never contain one
(cluster/ids.py rejects control characters), so keys also sort by name.

    META     0x00 name                                      node-wide: b"format", b"identity", b"indexes"
             0x01 shard:u32 kind:u8                         per shard: hard state, snapshot, generation, metadata, snapshot
                                                            transfer progress, missing history, damage, archive progress,
                                                            whether histories were truncated, purges
             0x02 shard:u32 first_index:u64                 the term that begins at this log entry
    LOG      shard:u32 index:u64                            one Raft entry: term:u64 payload
    RECORDS  shard:u32 generation:u32 space 0x00 key        one document's checkpoint
    HISTORY  shard:u32 space 0x00 key 0x00 epoch:u32 first_index:u64
                                                            count:u32 and the commands of one document from one entry;
                                                            an epoch from 0xffffffff on is 0xffffffff epoch:u64
    BUNDLES  hash:32                                        a bundle; the key is its checksum
             0x00 "code" hash:32                            empty: checkpoints or history from a peer reference this bundle
             0x00 "files" 0x01 hash:32                      the metadata of a complete large file, which locates its chunks
             0x00 "files" 0x02 receipt:16 number:u32        one chunk of a large file
             0x00 "files" 0x03 receipt:16                   empty: this transfer is unfinished
             0x00 "files" 0x04 name                         a promise to retain a file
    WAITS    shard:u32 generation:u32 0x01 due_ms:u64 space 0x00 key
                                                            empty: the document has a timer due at that time
             shard:u32 generation:u32 0x02 space 0x00 principal 0x00 key
                                                            empty: the document has an open ask for the principal
             shard:u32 generation:u32 0x03 space 0x00 key   empty: the document has connections
             shard:u32 generation:u32 0x06 space 0x00 key   empty: the document has outgoing messages in flight
             shard:u32 generation:u32 0x07 space 0x00 key   empty: the document has link handlers
             shard:u32 generation:u32 0x08 hash:32 space 0x00 key
                                                            size:u64 of a large file that the document references
             shard:u32 generation:u32 0x09 space 0x00 key   empty: the document is frozen until an operator repairs it
             shard:u32 generation:u32 0x0a erased_ms:u64 space 0x00 key
                                                            empty: the tombstone of an erased document awaits its purge
             shard:u32 generation:u32 0x0b space 0x00 ended_ms:u64 space 0x00 key
                                                            empty: the tombstone of an ended document awaits its purge
             shard:u32 generation:u32 0x0c ...              the indexes of aggregates (cluster/shard/indexes/store.py)
             shard:u32 generation:u32 0x0d space 0x00 key   empty: the document has failed commands

A shard ID with its highest bit set is not a real shard. Its keys hold a reserve replica that was set aside (`aside`).

Invariant: every value starts with a CRC32 over (family, key, body), except for bundles and the empty values in the indexes of
aggregates. This detects a corrupt or misplaced value, but not a missing value or a stale one under the same key. Code that
expects a key must check for it, as cluster/shard/storage/log.py does for entries.
"""

from __future__ import annotations

import struct
from collections.abc import Container
from itertools import chain
from zlib import crc32

from cluster.errors import InvalidName, StorageDamaged
from cluster.ids import DocumentId, LogIndex, ShardId, check_key, check_space
from cluster.shard.storage.engine import Family

CHECKSUM_BYTES = 4
HISTORY_COUNT_BYTES = 4
"""The size of the command count that starts a history row."""

META_FORMAT = b"\x00format"
META_IDENTITY = b"\x00identity"
META_INDEXES = b"\x00indexes"
WAITS_END = b"\xff" * 8

SHARD_HARD_STATE = 1
SHARD_SNAPSHOT = 2
SHARD_GENERATION = 3
SHARD_METADATA = 4
SHARD_PARTIAL = 5
SHARD_LACKING = 6
SHARD_DAMAGED = 7
SHARD_LEAVING = 8
SHARD_WRITTEN = 9
SHARD_ARCHIVED = 10
SHARD_CUT = 11
SHARD_ISOLATIONS = 20
SHARD_AMNESIA = 21
SHARD_SAVED = 22
SHARD_PURGED = 23
SHARD_COPIED = 24

_FAMILY_SEED = {family: crc32(family.value.encode()) for family in Family}
_SHARD_INDEX = struct.Struct(">IQ")
_SHARD_PAIR = struct.Struct(">II")
_SHARD_PAIR_KIND = struct.Struct(">IIB")
_U64 = struct.Struct(">Q")
_EPOCH_INDEX = struct.Struct(">IQ")
_ESCAPE = 0xFFFF_FFFF
_WIDE_EPOCH_INDEX = struct.Struct(">IQQ")
_WIDE_MARK = b"\0\xff\xff\xff\xff"
"""A name terminator followed by the escape. UTF-8 never contains 0xff, so a key with a 32-bit epoch cannot have this there."""
_CHECKSUM = struct.Struct(">I")
_U32 = struct.Struct(">I")
_SHARD_KIND = struct.Struct(">BIB")
_TERM_START = struct.Struct(">BIQ")

_ASIDE = 0x8000_0000

SHARD_MAX = 0xFFFF_FFFF
GENERATION_MAX = 0xFFFF_FFFF
EPOCH_MAX = (1 << 53) - 1
INDEX_MAX = 0xFFFF_FFFF_FFFF_FFFF


def family_seed(family: Family) -> int:
    """Return a column family's checksum seed, which lets the checksum detect a value from another family."""
    return _FAMILY_SEED[family]


def seal(family: Family, key: bytes, body: bytes) -> bytes:
    """Return the value to store under `key`: the checksum followed by the body."""
    return _CHECKSUM.pack(crc32(body, crc32(key, _FAMILY_SEED[family]))) + body


def seal_parts(family: Family, key: bytes, parts: list[bytes]) -> bytes:
    """Like `seal`, for a large body in parts, which are copied only once."""
    checksum = _FAMILY_SEED[family]
    for part in (key, *parts):
        checksum = crc32(part, checksum)
    return b"".join([_CHECKSUM.pack(checksum), *parts])


def unseal(family: Family, key: bytes, value: bytes) -> bytes:
    """Verify a stored value and return its body. Raises StorageDamaged unless `seal` produced it for this key."""
    body = value[CHECKSUM_BYTES:]
    if len(value) < CHECKSUM_BYTES or _CHECKSUM.unpack_from(value)[0] != crc32(body, crc32(key, _FAMILY_SEED[family])):
        raise StorageDamaged(f"checksum mismatch in {family.value} at {key.hex()}", family=family.value, key=key.hex())
    return body


def after_prefix(prefix: bytes) -> bytes:
    """Return the first key after all keys with this prefix. The prefix must not be all 0xff."""
    stripped = prefix.rstrip(b"\xff")
    assert stripped, "a prefix of only 0xff has no upper bound"
    return stripped[:-1] + bytes((stripped[-1] + 1,))


def shard_of(family: Family, key: bytes) -> ShardId | None:
    """Return the shard to which a key belongs, or None for a node-wide key."""
    if family is Family.BUNDLES or (family is Family.META and key[0] == 0):
        return None
    return ShardId(int.from_bytes(key[1:5] if family is Family.META else key[:4]))


def shard_prefixes(shard: ShardId) -> list[tuple[Family, bytes]]:
    """Return the prefixes of all keys that belong to a shard."""
    number = _U32.pack(shard)
    others = (Family.LOG, Family.RECORDS, Family.HISTORY, Family.WAITS)
    return [(Family.META, b"\x01" + number), (Family.META, b"\x02" + number), *[(family, number) for family in others]]


def aside(shard: ShardId) -> ShardId:
    """Return the first ID under which a retired copy is stored beside its shard
    (`cluster.node.core.replicas.retired_store`).
    """
    assert shard < _ASIDE - 1, "the shard ID is out of range"
    return ShardId(_ASIDE + shard)


def free_aside(shard: ShardId, used: Container[ShardId]) -> ShardId:
    """Return an unused storage ID for a retired copy. It is `aside(shard)` if possible."""
    further = map(ShardId, range(SHARD_MAX - 1, _ASIDE, -1))
    return next(storage_id for storage_id in chain([aside(shard)], further) if storage_id not in used)


def shard_meta(shard: ShardId, kind: int) -> bytes:
    """Return the META key of one kind of per-shard value."""
    return _SHARD_KIND.pack(1, shard, kind)


def term_start(shard: ShardId, first_index: int) -> bytes:
    """Return the META key for the first log entry of a term. INDEX_MAX is unused, so it serves as an upper bound."""
    return _TERM_START.pack(2, shard, first_index)


def term_start_index(key: bytes) -> LogIndex:
    """Return the index in a `term_start` key."""
    return LogIndex(_TERM_START.unpack(key)[2])


def log_entry(shard: ShardId, index: int) -> bytes:
    """Return the LOG key of an entry. INDEX_MAX is unused, so it serves as an upper bound."""
    return _SHARD_INDEX.pack(shard, index)


def log_entry_index(key: bytes) -> LogIndex:
    """Return the index in a LOG key."""
    return LogIndex(_SHARD_INDEX.unpack(key)[1])


def checkpoints_prefix(shard: ShardId, generation: int) -> bytes:
    """Return the prefix of all checkpoint keys in a generation."""
    return _SHARD_PAIR.pack(shard, generation)


def generation_of(key: bytes) -> tuple[ShardId, int]:
    """Return the shard and generation in a RECORDS or WAITS key."""
    return _SHARD_PAIR.unpack_from(key)


def checkpoint(prefix: bytes, document: DocumentId) -> bytes:
    """Return the RECORDS key of a document, given its generation's prefix."""
    return b"%b%b\0%b" % (prefix, document.space.encode(), document.key.encode())


def checkpoint_name(document: DocumentId) -> bytes:
    """Return a checkpoint's key without shard and generation, as used in snapshots."""
    return b"%b\0%b" % (document.space.encode(), document.key.encode())


def document_of(name: bytes) -> DocumentId:
    """Parse a `checkpoint_name`."""
    space, _, key = name.partition(b"\0")
    return DocumentId(space.decode(), key.decode())


def check_checkpoint_name(name: bytes) -> None:
    """Raise InvalidName unless `name`, received from another node, is the `checkpoint_name` of a valid document."""
    _check_document(*name.partition(b"\0"))


def check_history_name(name: bytes) -> None:
    """Raise InvalidName unless `name`, received from another node, is a valid HISTORY key without its shard."""
    document = name[: -_position_of(name).size]
    if document[-1:] != b"\0":
        raise InvalidName(f"history key {name!r} is truncated")
    epoch, first_index = history_position(name)
    if epoch > EPOCH_MAX or name != history_entry(document, epoch, first_index):
        raise InvalidName(f"history key {name!r} has an invalid epoch")
    _check_document(*document[:-1].partition(b"\0"))


def _check_document(space: bytes, zero: bytes, key: bytes) -> None:
    try:
        check_space(space.decode())
        check_key(key.decode())
    except UnicodeDecodeError:
        raise InvalidName(f"stored name {space + zero + key!r} is not UTF-8") from None


def waits_due(shard: ShardId, generation: int) -> bytes:
    """Return the WAITS prefix of the index of documents by due time."""
    return _SHARD_PAIR_KIND.pack(shard, generation, 1)


def history_document_of(name: bytes) -> DocumentId:
    """Return the document in a HISTORY key that has no shard prefix."""
    return document_of(name[: -_position_of(name).size - 1])


def due_name(due_ms: int, document: DocumentId) -> bytes:
    """Return the suffix of a key in the due time index. It sorts by time, then by name."""
    return b"%b%b\0%b" % (_U64.pack(due_ms), document.space.encode(), document.key.encode())


def due_before(due_ms: int) -> bytes:
    """Return the exclusive upper bound of all `due_name` values up to and including `due_ms`."""
    return _U64.pack(min(due_ms + 1, INDEX_MAX))


def due_of(name: bytes) -> tuple[int, DocumentId]:
    """Parse a `due_name` into its time and document."""
    space, _, key = name[_U64.size :].partition(b"\0")
    return _U64.unpack_from(name)[0], DocumentId(space.decode(), key.decode())


def waits_asked(shard: ShardId, generation: int, space: str, principal: str) -> bytes:
    """Return the WAITS prefix of the documents in a space that have an open ask for a principal."""
    return b"%b%b\0%b\0" % (_SHARD_PAIR_KIND.pack(shard, generation, 2), space.encode(), principal.encode())


def waits_connected(shard: ShardId, generation: int) -> bytes:
    """Return the WAITS prefix of documents with connections. The `checkpoint_name` follows it."""
    return _SHARD_PAIR_KIND.pack(shard, generation, 3)


def waits_sending(shard: ShardId, generation: int) -> bytes:
    """Return the WAITS prefix of documents with outgoing messages in flight. The `checkpoint_name` follows it."""
    return _SHARD_PAIR_KIND.pack(shard, generation, 6)


def waits_repair(shard: ShardId, generation: int) -> bytes:
    """Return the WAITS prefix of documents that are frozen after aborts or an isolation. The `checkpoint_name` follows it."""
    return _SHARD_PAIR_KIND.pack(shard, generation, 9)


def waits_failed(shard: ShardId, generation: int) -> bytes:
    """Return the WAITS prefix of documents with failed commands. The `checkpoint_name` follows it."""
    return _SHARD_PAIR_KIND.pack(shard, generation, 13)


def waits_erased(shard: ShardId, generation: int) -> bytes:
    """Return the WAITS prefix of the index of tombstones by erasure time. The `due_name` follows it."""
    return _SHARD_PAIR_KIND.pack(shard, generation, 10)


def waits_indexes(shard: ShardId, generation: int) -> bytes:
    """Return the prefix of the indexes of aggregates."""
    return checkpoints_prefix(shard, generation) + b"\x0c"


def waits_ended(shard: ShardId, generation: int, space: str = "") -> bytes:
    """Return the WAITS prefix of the tombstones of ended documents in a space, or in all if `space` is empty.

    Each space has its own time order, because it has its own retention. The `due_name` follows the prefix of a space.
    """
    return _SHARD_PAIR_KIND.pack(shard, generation, 11) + (space.encode() + b"\0" if space else b"")


def waits_link_handlers(shard: ShardId, generation: int) -> bytes:
    """Return the WAITS prefix of documents with `@on.link` handlers. The `checkpoint_name` follows it."""
    return _SHARD_PAIR_KIND.pack(shard, generation, 7)


def waits_files(shard: ShardId, generation: int, hash: str = "") -> bytes:
    """Return the WAITS prefix of documents that reference the given large file, or any if `hash` is empty.

    The rest of the hash and the document's `checkpoint_name` follow it.
    """
    return _SHARD_PAIR_KIND.pack(shard, generation, 8) + bytes.fromhex(hash)


FILE_HASH_BYTES = 32
PARTS_MAX = 0xFFFF_FFFF
_FILES = b"\0files"
FILE_PARTS = _FILES + b"\x02"
"""The BUNDLES prefix of the chunks of all large files."""
NAMED_CODE = b"\0code"
"""The BUNDLES prefix of the code hashes that checkpoints and history from peers have referenced."""


def file_whole(hash: str) -> bytes:
    """Return the BUNDLES key of a complete large file's metadata. `hash` is its SHA-256 in hexadecimal."""
    return _FILES + b"\x01" + bytes.fromhex(hash)


def file_part(receipt: bytes, number: int) -> bytes:
    """Return the BUNDLES key of a chunk of a large file."""
    return FILE_PARTS + receipt + _U32.pack(number)


def file_receipt(receipt: bytes) -> bytes:
    """Return the BUNDLES key that marks a file transfer as unfinished."""
    return _FILES + b"\x03" + receipt


def file_note(name: bytes) -> bytes:
    """Return the BUNDLES key of a promise to retain a large file."""
    return _FILES + b"\x04" + name


def history_shard(shard: ShardId) -> bytes:
    """Return the prefix of all HISTORY keys of a shard."""
    return _U32.pack(shard)


def history_space(shard: ShardId, space: str) -> bytes:
    """Return the prefix of all HISTORY keys of a space."""
    return b"%b%b\0" % (_U32.pack(shard), space.encode())


def history_document(shard: ShardId, document: DocumentId) -> bytes:
    """Return the prefix of all HISTORY keys of a document."""
    return _U32.pack(shard) + f"{document[0]}\0{document[1]}\0".encode()


def history_entry(prefix: bytes, epoch: int, first_index: int) -> bytes:
    """Return the HISTORY key of a row, given its document's prefix."""
    if epoch < _ESCAPE:
        return prefix + _EPOCH_INDEX.pack(epoch, first_index)
    return prefix + _WIDE_EPOCH_INDEX.pack(_ESCAPE, epoch, first_index)


def history_position(key: bytes) -> tuple[int, int]:
    """Return the (epoch, first_index) in a HISTORY key."""
    layout = _position_of(key)
    epoch, first_index = layout.unpack_from(key, len(key) - layout.size)[-2:]
    return epoch, first_index


def _position_of(key: bytes) -> struct.Struct:
    """Return the layout of the position at the end of a HISTORY key."""
    return _WIDE_EPOCH_INDEX if key.endswith(_WIDE_MARK, 0, -2 * _U64.size) else _EPOCH_INDEX
