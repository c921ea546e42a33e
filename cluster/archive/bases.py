"""Bases: the records of a shard, as a snapshot between replicas has them, in objects that follow each other.

A base is not a copy at one instant. Its records contain all entries up to its point, and some contain later ones, up to
`through`. Replay begins behind the point, and skips for each document what its record has already. So every moment from
`through` on can be reached from here.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from msgspec import Struct

from cluster.archive.names import BaseName, code_name
from cluster.archive.objects import FORMAT, FORMAT_MIN, check_place, seal, unseal
from cluster.errors import ArchiveDamaged
from cluster.ids import LogIndex, Term
from cluster.raft.lineage import Lineage

FILE_HASH_BYTES = 32
Records = list[tuple[bytes, bytes]]
"""(stored name, record body), in the order of the names."""

LastRow = tuple[bytes, int, int, int, bytes]
"""(stored name, epoch, first index, count, body) of the history row that led to a record. With it, a restored document has a
history that can be run, like one whose old commands were deleted."""

_encode = msgspec.msgpack.Encoder().encode
_decode_records = msgspec.msgpack.Decoder(Records).decode
_decode_rows = msgspec.msgpack.Decoder(list[LastRow]).decode


class BaseEnd(Struct, frozen=True, array_like=True):
    """The last object of a base. objects: how many objects with records it has.

    term: of the entry at the point. through: no record contains a later entry. now_ms: the shard's time there.
    start, end: the interval of key hashes that the shard owned. recovered, lines: its lineage, as in its configuration.
    packs: those that have the state of its documents (`cluster.archive.packs`). began_ms: when it was begun, by the
    shard's time; 0 before release 0.4. It contains all earlier commands, also if the shard was idle since `now_ms`.
    """

    objects: int
    term: Term
    through: LogIndex
    now_ms: int
    start: int
    end: int
    recovered: tuple[LogIndex, ...]
    packs: tuple[str, ...] = ()
    lines: tuple[int, ...] = ()
    began_ms: int = 0

    @property
    def lineage(self) -> Lineage:
        """The history that the base belongs to."""
        return Lineage(self.recovered, self.lines)


def encode_records(
    cluster: str, semantics: int, base: BaseName, number: int, records: Records, rows: Sequence[LastRow] = ()
) -> bytes:
    """The bytes of the object `base.records(number)`. rows: of most of the records."""
    return seal(cluster, semantics, (base.folder, number), [_encode(records), _encode(rows)])


def decode_records(body: bytes, cluster: str, base: BaseName, number: int) -> Records:
    """Raises ArchiveDamaged."""
    return decode_with_rows(body, cluster, base, number)[0]


def decode_with_rows(body: bytes, cluster: str, base: BaseName, number: int) -> tuple[Records, list[LastRow]]:
    """Raises ArchiveDamaged."""
    name = base.records(number)
    place, frames = unseal(name, body, cluster, tuple[str, int])
    check_place(name, place, (base.folder, number))
    return records_in(name, frames)


def records_in(name: str, frames: list[bytes]) -> tuple[Records, list[LastRow]]:
    """What the frames of an object of a base hold, or those of a pack. Raises ArchiveDamaged."""
    try:
        return _decode_records(frames[0]), _decode_rows(frames[1]) if len(frames) > 1 else []
    except (msgspec.DecodeError, IndexError) as error:
        raise ArchiveDamaged(f"{name} cannot be read: {error}", object=name) from error


def encode_end(cluster: str, semantics: int, base: BaseName, end: BaseEnd, files: Sequence[bytes] = ()) -> bytes:
    """The bytes of the object `base.end`. files: hashes of the large files that its documents name."""
    frames = [b"".join(files)] if files else []
    return seal(cluster, semantics, (base.folder, end), frames, version=FORMAT if end.lines else FORMAT_MIN)


def decode_end(body: bytes, cluster: str, base: BaseName) -> BaseEnd:
    """Raises ArchiveDamaged."""
    (folder, end), _ = unseal(base.end, body, cluster, tuple[str, BaseEnd])
    check_place(base.end, folder, base.folder)
    return end


def decode_files(body: bytes, cluster: str, base: BaseName) -> set[str]:
    """The hashes of the large files that the documents of a base name, from its end. Raises ArchiveDamaged."""
    _, frames = unseal(base.end, body, cluster, tuple[str, BaseEnd])
    joined = b"".join(frames)
    return {joined[at : at + FILE_HASH_BYTES].hex() for at in range(0, len(joined), FILE_HASH_BYTES)}


def encode_code(cluster: str, bundle: bytes) -> bytes:
    """The bytes of a `code_name` object. Every node may write it, and each must write the same. So it is not compressed:
    another release could do that otherwise.
    """
    return seal(cluster, 0, bundle, [])


def decode_code(body: bytes, cluster: str, code_hash: bytes) -> bytes:
    """Raises ArchiveDamaged. The caller checks the hash, as for bundles of other nodes."""
    return unseal(code_name(code_hash), body, cluster, bytes)[0]
