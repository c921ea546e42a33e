"""The summary that a shard keeps of its purged documents, in place of their tombstones (`cluster.shard.apply.purges`).

Any key without a checkpoint may have been purged, so every new document of a space starts from the space's floor. An erased
document also leaves a marker, a hash of its name, by which the leader recognizes an attempt to create it again. A restore knows
the documents that it omits only by their hashes in the archive, so it makes their markers from those.

A marker's origin says how it was computed: from a key in `SPACE`, or for `SPACE@CLUSTER`, as in that cluster's archive. The
fork or import of a space keeps the origins, because nobody knows the keys.

Invariant: a command's outcome depends only on the floor in its own entry, never on the replica's stored floors. Those can be
ahead of the log after a snapshot or a restart.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Set
from hashlib import blake2b
from typing import Final

from msgspec import Struct

from cluster.ids import DocumentId

HASH_BYTES: Final = 16
MARKER_BYTES: Final = 8
MARKERS_MAX: Final = 16_384
"""How many markers of its own purges a shard keeps for each space. Every purge rewrites them, so it keeps only the newest."""
COPIED_MARKERS_MAX: Final = 16 * MARKERS_MAX
"""The number of markers from forks and imports at which a shard accepts no more for a space. It never drops one of these."""

Markers = dict[str, bytes]
"""The concatenated markers of each space, oldest first. The key of those that come from an archive names its cluster."""
_ARCHIVE: Final = "@"
"""The prefix of such a key. No space begins with it."""
_COPIED: Final = "<"
"""Separates the space from the origin, in the key of the markers that came with a fork or import."""


class PurgeBounds(Struct, frozen=True, array_like=True):
    """Upper bounds on the documents that one shard has purged from one space.

    epoch: the highest epoch. New documents start above it, so positions, message IDs and fencing tokens never repeat.
    sessions_ms: the creation time of the newest session. New documents treat sessions up to that time as evicted, so a late
    retry never runs twice.
    changed: the last log entry that changed one of the documents. A feed that resumes before it would miss a deletion.
    deleted: whether the whole space was deleted.
    """

    epoch: int = 0
    sessions_ms: int = 0
    changed: int = 0
    deleted: bool = False

    def merge(self, by: PurgeBounds) -> PurgeBounds:
        """Return the floor that covers both this one and a later one."""
        bounds = max(self.epoch, by.epoch), max(self.sessions_ms, by.sessions_ms), max(self.changed, by.changed)
        return PurgeBounds(*bounds, by.deleted)


NO_FLOOR: Final = PurgeBounds()


def merge_floors(floors: Mapping[str, PurgeBounds], later: Mapping[str, PurgeBounds]) -> dict[str, PurgeBounds]:
    """Return the floors, by space, that cover both arguments."""
    return {**floors, **{space: floors.get(space, NO_FLOOR).merge(floor) for space, floor in later.items()}}


def marker_of(document: DocumentId) -> bytes:
    """Return the marker of a document, which a reader can match only by guessing the name.

    It differs from every other digest of the name, which an erasure must remove.
    """
    name = f"{document.space}\0{document.key}".encode()
    return blake2b(name, digest_size=MARKER_BYTES, person=b"erased").digest()


def hash_of(cluster: str, document: DocumentId) -> bytes:
    """Return the keyed hash that identifies a document in the archive."""
    return blake2b(str(document).encode(), key=cluster.encode(), digest_size=HASH_BYTES).digest()


def archived_markers(hashes: Mapping[str, Set[bytes]]) -> Markers:
    """Return the markers of the documents that have these hashes in the archives of these clusters."""
    return {
        _ARCHIVE + cluster: b"".join(hashed[:MARKER_BYTES] for hashed in sorted(each))
        for cluster, each in hashes.items()
        if each
    }


def is_archived(origin: str) -> bool:
    """Return whether the markers of an origin come from an archive. They then include those of all its spaces."""
    return _ARCHIVE in origin


def markers_key(space: str, origin: str) -> str:
    """Return the key in `Markers` for those that a fork or import has brought into a space from this origin."""
    return f"{space}{_COPIED}{origin}"


def without_spaces(markers: Markers, is_deleted: Callable[[str], bool]) -> Markers:
    """Return the markers that do not belong to a deleted space."""
    return {key: each for key, each in markers.items() if not is_deleted(key.partition(_COPIED)[0])}


def _marker_from(origin: str, key: str) -> bytes:
    space, archived, cluster = origin.partition(_ARCHIVE)
    document = DocumentId(space, key)
    return hash_of(cluster, document)[:MARKER_BYTES] if archived else marker_of(document)


def join_markers(markers: bytes, later: bytes) -> bytes:
    """Return the distinct markers of both arguments, oldest first."""
    both = markers + later
    return b"".join(dict.fromkeys(both[at : at + MARKER_BYTES] for at in range(0, len(both), MARKER_BYTES)))


def merge_markers(markers: Markers, later: Markers) -> Markers:
    """Return the markers that a shard keeps of both arguments: the newest of its own, and all that were copied or restored."""
    merged = dict(markers)
    for key, added in later.items():
        merged[key] = join_markers(markers.get(key, b""), added)
        if _COPIED not in key and not is_archived(key):
            merged[key] = merged[key][-MARKERS_MAX * MARKER_BYTES :]
    return merged


class PurgeRecord(Struct, frozen=True, array_like=True):
    """A replica's durable record of its shard's purges.

    through: the last purge that this replica applied to its current checkpoints. Up to that entry, replay skips the commands of
    documents without a checkpoint, because a creation always writes one.
    unswept: the spaces in which this replica may still store the history of purged documents.
    erased: the markers of the purged documents that were erased. Apply never reads them.
    fuzzy_through: the last entry that this replica's latest snapshot may include (`StoredShard.fuzzy_through`).
    """

    floors: dict[str, PurgeBounds] = {}
    through: int = 0
    unswept: tuple[str, ...] = ()
    erased: Markers = {}
    fuzzy_through: int = 0

    def was_erased(self, document: DocumentId) -> bool:
        """Return whether a document has a marker. A match across two markers is as unlikely as a collision."""
        return any(_marker_from(origin, document.key) in markers for origin, markers in self.markers_of(document.space))

    def may_have_forgotten(self, space: str) -> bool:
        """Return whether some markers of a space may be missing, here or in the shards from which they were copied."""
        return any(len(markers) >= MARKERS_MAX * MARKER_BYTES for _, markers in self.markers_of(space))

    def is_full_of_copies(self, space: str) -> bool:
        """Return whether a fork or import may have brought more markers than fit. Any missing key may then be retired."""
        prefix = markers_key(space, "")
        size = sum(len(markers) for key, markers in self.erased.items() if key.startswith(prefix))
        return size >= COPIED_MARKERS_MAX * MARKER_BYTES

    def room_for(self, space: str) -> int:
        """Return how many more documents of a space can leave a marker without displacing another."""
        return MARKERS_MAX - len(self.erased.get(space, b"")) // MARKER_BYTES

    def markers_of(self, space: str) -> Iterator[tuple[str, bytes]]:
        """Yield the markers that apply to a space, with their origins."""
        for key, markers in self.erased.items():
            owner, _, origin = key.partition(_COPIED)
            if owner == space:
                yield origin or space, markers
            elif key.startswith(_ARCHIVE):
                yield space + key, markers


NOTHING_PURGED: Final = PurgeRecord()
