"""The layout on disk: the key of every stored value, and the checksum before it.

Integers are big-endian and unsigned, so keys sort by number. A zero byte ends a name. Names never contain one (cluster/ids.py
refuses control characters), so keys also sort by name.

    META     0x00 name                                      node-wide: b"format", b"identity"
             0x01 shard:u32 kind:u8                         per shard: hard state, snapshot, generation, metadata, what a
                                                            snapshot under way has brought, which history is lacking, damage,
                                                            how far it is in the archive, whether histories were cut
             0x02 shard:u32 first_index:u64                 term that begins at this log entry
    LOG      shard:u32 index:u64                            one Raft entry: term:u64 payload
    RECORDS  shard:u32 generation:u32 space 0x00 key        one document's record
    HISTORY  shard:u32 space 0x00 key 0x00 epoch:u32 first_index:u64
                                                            count:u32 and the commands of one document from one entry;
                                                            an epoch from 0xffffffff on is 0xffffffff epoch:u64
    BUNDLES  hash:32                                        a bundle; the name is its checksum
             0x00 "code" hash:32                            an empty value: records or history from a peer name this bundle
             0x00 "files" 0x01 hash:32                      a large file is here: where its parts are
             0x00 "files" 0x02 receipt:16 number:u32        a part of one
             0x00 "files" 0x03 receipt:16                   an empty value: parts of this receipt arrive
             0x00 "files" 0x04 name                         what somebody was promised about a file
    WAITS    shard:u32 generation:u32 0x01 due_ms:u64 space 0x00 key
                                                            an empty value: the document has something to do then
             shard:u32 generation:u32 0x02 space 0x00 principal 0x00 key
                                                            an empty value: the document asks the principal something
             shard:u32 generation:u32 0x03 space 0x00 key   an empty value: the document has connections
             shard:u32 generation:u32 0x06 space 0x00 key   an empty value: something that the document sent is on its way
             shard:u32 generation:u32 0x07 space 0x00 key   an empty value: the document is woken for its links
             shard:u32 generation:u32 0x08 hash:32 space 0x00 key
                                                            size:u64 of a large file that the document names
             shard:u32 generation:u32 0x09 space 0x00 key   an empty value: the document is frozen until an operator repairs it

A shard id with its highest bit set names no shard: these keys have a reserve that is set aside (`aside`).

Invariant: every value except a bundle begins with a crc32 over (family, key, body). It detects a damaged value and a value of
another key. It cannot detect a missing value or an older value of the same key; code that expects a key checks that itself
(cluster/storage/log.py does so for entries).
"""

from __future__ import annotations

import struct
from zlib import crc32

from cluster.errors import InvalidName, StorageDamaged
from cluster.ids import DocumentId, LogIndex, ShardId, check_key, check_space
from cluster.storage.engine import Family

CHECKSUM_BYTES = 4
HISTORY_COUNT_BYTES = 4
"""A history value begins with the number of its commands."""

META_FORMAT = b"\x00format"
META_IDENTITY = b"\x00identity"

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

_FAMILY_SEED = {family: crc32(family.value.encode()) for family in Family}
_SHARD_INDEX = struct.Struct(">IQ")
_SHARD_PAIR = struct.Struct(">II")
_SHARD_PAIR_KIND = struct.Struct(">IIB")
_U64 = struct.Struct(">Q")
_EPOCH_INDEX = struct.Struct(">IQ")
_ESCAPE = 0xFFFF_FFFF
_WIDE_EPOCH_INDEX = struct.Struct(">IQQ")
_WIDE_MARK = b"\0\xff\xff\xff\xff"
"""The end of a name and the escape. UTF-8 has no byte 0xff, so a key with a narrow epoch never has this at that place."""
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
    """The start value of the checksums in a family, so that a value of another family is detected."""
    return _FAMILY_SEED[family]


def seal(family: Family, key: bytes, body: bytes) -> bytes:
    """The value to store under `key`: the checksum and the body."""
    return _CHECKSUM.pack(crc32(body, crc32(key, _FAMILY_SEED[family]))) + body


def unseal(family: Family, key: bytes, value: bytes) -> bytes:
    """The body of a stored value. Raises StorageDamaged unless `seal` made it for this key."""
    body = value[CHECKSUM_BYTES:]
    if len(value) < CHECKSUM_BYTES or _CHECKSUM.unpack_from(value)[0] != crc32(body, crc32(key, _FAMILY_SEED[family])):
        raise StorageDamaged(f"checksum mismatch in {family.value} at {key.hex()}", family=family.value, key=key.hex())
    return body


def after_prefix(prefix: bytes) -> bytes:
    """The first key after all keys with this prefix. The prefix must not be all 0xff."""
    stripped = prefix.rstrip(b"\xff")
    assert stripped, "a prefix of only 0xff has no upper bound"
    return stripped[:-1] + bytes((stripped[-1] + 1,))


def shard_of(family: Family, key: bytes) -> ShardId | None:
    """The shard to which a key belongs; None if it belongs to the node."""
    if family is Family.BUNDLES or (family is Family.META and key[0] == 0):
        return None
    return ShardId(int.from_bytes(key[1:5] if family is Family.META else key[:4]))


def shard_prefixes(shard: ShardId) -> list[tuple[Family, bytes]]:
    """The prefixes of all keys that belong to a shard."""
    number = _U32.pack(shard)
    others = (Family.LOG, Family.RECORDS, Family.HISTORY, Family.WAITS)
    return [(Family.META, b"\x01" + number), (Family.META, b"\x02" + number), *[(family, number) for family in others]]


def aside(shard: ShardId) -> ShardId:
    """The id under which a reserve is stored beside a new replica of its shard (`cluster.core.replicas.aside`)."""
    assert shard < _ASIDE - 1, "no shard has such an id"
    return ShardId(_ASIDE + shard)


def shard_meta(shard: ShardId, kind: int) -> bytes:
    """The META key of a single value of a shard."""
    return _SHARD_KIND.pack(1, shard, kind)


def term_start(shard: ShardId, first_index: int) -> bytes:
    """The META key of a log entry at which a term begins. No entry has the index INDEX_MAX, so it is an upper bound."""
    return _TERM_START.pack(2, shard, first_index)


def term_start_index(key: bytes) -> LogIndex:
    """The index in a `term_start` key."""
    return LogIndex(_TERM_START.unpack(key)[2])


def log_entry(shard: ShardId, index: int) -> bytes:
    """The LOG key of an entry. No entry has the index INDEX_MAX, so it is an upper bound."""
    return _SHARD_INDEX.pack(shard, index)


def log_entry_index(key: bytes) -> LogIndex:
    """The index in a LOG key."""
    return LogIndex(_SHARD_INDEX.unpack(key)[1])


def records_prefix(shard: ShardId, generation: int) -> bytes:
    """The prefix of all record keys of a generation."""
    return _SHARD_PAIR.pack(shard, generation)


def record(prefix: bytes, document: DocumentId) -> bytes:
    """The RECORDS key of a document. prefix: that of the generation."""
    return b"%b%b\0%b" % (prefix, document.space.encode(), document.key.encode())


def record_name(document: DocumentId) -> bytes:
    """A record's key without shard and generation, as it is in snapshots."""
    return b"%b\0%b" % (document.space.encode(), document.key.encode())


def document_of(name: bytes) -> DocumentId:
    """The document of a `record_name`."""
    space, _, key = name.partition(b"\0")
    return DocumentId(space.decode(), key.decode())


def check_record_name(name: bytes) -> None:
    """Raise InvalidName unless `name`, from another node, is the `record_name` of a valid document."""
    _check_document(*name.partition(b"\0"))


def check_history_name(name: bytes) -> None:
    """Raise InvalidName unless `name`, from another node, is a valid HISTORY key without its shard."""
    document = name[: -_position_of(name).size]
    if document[-1:] != b"\0":
        raise InvalidName(f"history name {name!r} is cut short")
    epoch, first_index = history_position(name)
    if epoch > EPOCH_MAX or name != history_entry(document, epoch, first_index):
        raise InvalidName(f"history name {name!r} has an impossible epoch")
    _check_document(*document[:-1].partition(b"\0"))


def _check_document(space: bytes, zero: bytes, key: bytes) -> None:
    try:
        check_space(space.decode())
        check_key(key.decode())
    except UnicodeDecodeError:
        raise InvalidName(f"stored name {space + zero + key!r} is not UTF-8") from None


def waits_due(shard: ShardId, generation: int) -> bytes:
    """The prefix of the WAITS keys of documents by time."""
    return _SHARD_PAIR_KIND.pack(shard, generation, 1)


def history_document_of(name: bytes) -> DocumentId:
    """The document of a HISTORY key without its shard."""
    return document_of(name[: -_position_of(name).size - 1])


def due_name(due_ms: int, document: DocumentId) -> bytes:
    """The rest of a WAITS key by time. It sorts by time, then by name."""
    return b"%b%b\0%b" % (_U64.pack(due_ms), document.space.encode(), document.key.encode())


def due_before(due_ms: int) -> bytes:
    """A bound after every `due_name` up to `due_ms`, and before all later ones."""
    return _U64.pack(min(due_ms + 1, INDEX_MAX))


def due_of(name: bytes) -> tuple[int, DocumentId]:
    """The time and the document of a `due_name`."""
    space, _, key = name[_U64.size :].partition(b"\0")
    return _U64.unpack_from(name)[0], DocumentId(space.decode(), key.decode())


def waits_asked(shard: ShardId, generation: int, space: str, principal: str) -> bytes:
    """The prefix of the WAITS keys of documents in a space that ask a principal something."""
    return b"%b%b\0%b\0" % (_SHARD_PAIR_KIND.pack(shard, generation, 2), space.encode(), principal.encode())


def waits_connected(shard: ShardId, generation: int) -> bytes:
    """The prefix of the WAITS keys of documents with connections. Their `record_name` follows."""
    return _SHARD_PAIR_KIND.pack(shard, generation, 3)


def waits_sending(shard: ShardId, generation: int) -> bytes:
    """The prefix of the WAITS keys of documents that sent something that is on its way. Their `record_name` follows."""
    return _SHARD_PAIR_KIND.pack(shard, generation, 6)


def waits_repair(shard: ShardId, generation: int) -> bytes:
    """The prefix of the WAITS keys of documents that are frozen after aborts or an isolation. Their `record_name` follows."""
    return _SHARD_PAIR_KIND.pack(shard, generation, 9)


def waits_woken(shard: ShardId, generation: int) -> bytes:
    """The prefix of the WAITS keys of documents whose links are followed while they are not in memory. Their `record_name`
    follows.
    """
    return _SHARD_PAIR_KIND.pack(shard, generation, 7)


def waits_files(shard: ShardId, generation: int, hash: str = "") -> bytes:
    """The prefix of the WAITS keys of documents that name large files, or this one. The rest of the hash and the `record_name`
    of the document follow.
    """
    return _SHARD_PAIR_KIND.pack(shard, generation, 8) + bytes.fromhex(hash)


FILE_HASH_BYTES = 32
PARTS_MAX = 0xFFFF_FFFF
_FILES = b"\0files"
FILE_PARTS = _FILES + b"\x02"
"""The prefix in BUNDLES of the parts of all large files."""
NAMED_CODE = b"\0code"
"""The prefix in BUNDLES of the hashes of code that records and history from peers have named."""


def file_whole(hash: str) -> bytes:
    """The BUNDLES key that says that a large file is here. hash: SHA-256 in hexadecimal."""
    return _FILES + b"\x01" + bytes.fromhex(hash)


def file_part(receipt: bytes, number: int) -> bytes:
    """The BUNDLES key of a part of a large file."""
    return FILE_PARTS + receipt + _U32.pack(number)


def file_receipt(receipt: bytes) -> bytes:
    """The BUNDLES key that says that parts of a receipt arrive."""
    return _FILES + b"\x03" + receipt


def file_note(name: bytes) -> bytes:
    """The BUNDLES key of what somebody was promised about a large file."""
    return _FILES + b"\x04" + name


def history_shard(shard: ShardId) -> bytes:
    """The prefix of all HISTORY keys of a shard."""
    return _U32.pack(shard)


def history_document(shard: ShardId, document: DocumentId) -> bytes:
    """The prefix of all HISTORY keys of a document."""
    return b"%b%b\0%b\0" % (_U32.pack(shard), document.space.encode(), document.key.encode())


def history_entry(prefix: bytes, epoch: int, first_index: int) -> bytes:
    """The HISTORY key of a value. prefix: that of the document."""
    if epoch < _ESCAPE:
        return prefix + _EPOCH_INDEX.pack(epoch, first_index)
    return prefix + _WIDE_EPOCH_INDEX.pack(_ESCAPE, epoch, first_index)


def history_position(key: bytes) -> tuple[int, int]:
    """(epoch, first_index) of a HISTORY key."""
    layout = _position_of(key)
    epoch, first_index = layout.unpack_from(key, len(key) - layout.size)[-2:]
    return epoch, first_index


def _position_of(key: bytes) -> struct.Struct:
    """The layout of the position at the end of a HISTORY key."""
    return _WIDE_EPOCH_INDEX if key.endswith(_WIDE_MARK, 0, -2 * _U64.size) else _EPOCH_INDEX
