"""The format of bases (base backups) and of archived bundles.

A base holds a shard's checkpoints, like a Raft snapshot, in a sequence of objects. It is a fuzzy snapshot: every checkpoint
includes all entries up to the base's *point*, and some include later ones, up to `through`. Replay starts after the point and
skips the entries that a document's checkpoint already includes. A base can therefore restore any index from `through` onward.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from msgspec import Struct

from cluster.errors import ArchiveDamaged
from cluster.ids import LogIndex, Term
from cluster.raft.lineage import Lineage
from cluster.shard.archive.names import BaseName, code_name
from cluster.shard.archive.objects import FORMAT, FORMAT_MIN, check_identity, seal, unseal
from cluster.shard.model.purge_summary import PurgeBounds, PurgeRecord

FILE_HASH_BYTES = 32
Records = list[tuple[bytes, bytes]]
"""(stored name, encoded checkpoint) pairs, sorted by name."""

LastRow = tuple[bytes, int, int, int, bytes]
"""(stored name, epoch, first index, count, body) of the history row that produced a checkpoint. It gives a restored document a
replayable history, like that of a document whose old commands were deleted.
"""

_encode = msgspec.msgpack.Encoder().encode
_decode_records = msgspec.msgpack.Decoder(Records).decode
_decode_rows = msgspec.msgpack.Decoder(list[LastRow]).decode


class BaseEnd(Struct, frozen=True, array_like=True):
    """The manifest of a base backup. It is uploaded last, as the object named `end`.

    The base's point is the log index up to which every checkpoint in the base is complete.

    objects: the number of objects that hold the base's checkpoints.
    term: the term of the entry at the base's point.
    through: the highest log index that any checkpoint includes, or that may have purged one.
    now_ms: the shard's time at the base's point. The entries up to `through` may be later.
    start, end: the range of key hashes that the shard owned.
    recovered, lines: the shard's lineage, as in its Raft configuration.
    packs: the packs that hold the shard's cold documents (`cluster.shard.archive.packs`).
    began_ms: the shard's time when the base was started; 0 before release 0.4. The base contains all commands before this time,
    which may be later than `now_ms` if the shard was idle.
    codes: the hashes of the bundles that the base needs, for audits; empty before release 0.4.
    erased, floors: the markers and the floor of each space (`cluster.shard.model.purge_summary`); empty before release 0.9.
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
    codes: tuple[bytes, ...] = ()
    erased: tuple[tuple[str, bytes], ...] = ()
    floors: tuple[tuple[str, PurgeBounds], ...] = ()

    @property
    def lineage(self) -> Lineage:
        """The lineage of the history to which the base belongs."""
        return Lineage(self.recovered, self.lines)

    @property
    def purged(self) -> PurgeRecord:
        """The floors and markers of a replica that is loaded from the base."""
        return PurgeRecord(dict(self.floors), erased=dict(self.erased))


def encode_records(
    cluster: str, semantics: int, base: BaseName, number: int, records: Records, rows: Sequence[LastRow] = ()
) -> bytes:
    """Encode the object `base.records(number)`. `rows` has the last history row of most of the documents."""
    return seal(cluster, semantics, (base.folder, number), [_encode(records), _encode(rows)])


def decode_records(body: bytes, cluster: str, base: BaseName, number: int) -> Records:
    """Decode the checkpoints in an object of a base. Raises ArchiveDamaged."""
    return decode_with_rows(body, cluster, base, number)[0]


def decode_with_rows(body: bytes, cluster: str, base: BaseName, number: int) -> tuple[Records, list[LastRow]]:
    """Decode the checkpoints and last history rows in an object of a base. Raises ArchiveDamaged."""
    name = base.records(number)
    identity, frames = unseal(name, body, cluster, tuple[str, int])
    check_identity(name, identity, (base.folder, number))
    return records_in(name, frames)


def records_in(name: str, frames: list[bytes]) -> tuple[Records, list[LastRow]]:
    """Decode the frames of a checkpoint object or a pack. Raises ArchiveDamaged."""
    try:
        return _decode_records(frames[0]), _decode_rows(frames[1]) if len(frames) > 1 else []
    except (msgspec.DecodeError, IndexError) as error:
        raise ArchiveDamaged(f"{name} cannot be read: {error}", object=name) from error


def encode_end(cluster: str, semantics: int, base: BaseName, end: BaseEnd, files: Sequence[bytes] = ()) -> bytes:
    """Encode the object `base.end`. `files` has the hashes of the large files that the base's documents reference."""
    frames = [b"".join(files)] if files else []
    return seal(cluster, semantics, (base.folder, end), frames, version=FORMAT if end.lines else FORMAT_MIN)


def decode_end(body: bytes, cluster: str, base: BaseName) -> BaseEnd:
    """Decode the `end` object of a base. Raises ArchiveDamaged."""
    (folder, end), _ = unseal(base.end, body, cluster, tuple[str, BaseEnd])
    check_identity(base.end, folder, base.folder)
    return end


def decode_files(body: bytes, cluster: str, base: BaseName) -> set[str]:
    """Return the hashes of the referenced large files from the `end` object of a base. Raises ArchiveDamaged."""
    _, frames = unseal(base.end, body, cluster, tuple[str, BaseEnd])
    joined = b"".join(frames)
    return {joined[at : at + FILE_HASH_BYTES].hex() for at in range(0, len(joined), FILE_HASH_BYTES)}


def encode_code(cluster: str, bundle: bytes) -> bytes:
    """Encode a bundle for the object `code_name`.

    It is not compressed, because every node must write the same bytes and another release might compress differently.
    """
    return seal(cluster, 0, bundle, [])


def decode_code(body: bytes, cluster: str, code_hash: bytes) -> bytes:
    """Decode a bundle. Raises ArchiveDamaged. The caller must verify the hash, as for a bundle from a peer."""
    return unseal(code_name(code_hash), body, cluster, bytes)[0]
