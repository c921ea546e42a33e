"""Ships each large file that documents reference once. The shard's leader uploads it and notifies the followers.

Documents do not wait for the upload, so bases and log objects may reference files that are still in flight. Each node keeps an
`archived` flag for each file (`StoredFile`). A new leader scans its shard's references and ships the files that its predecessor
did not.

The flag is only a hint. It identifies no archive, and other shards, peers and earlier processes all set it. It only makes the
leader look for the file in the store before uploading it. Retention may delete a file that no document references, so every
replica clears the flag when a command references the file again.

Invariant: a leader is `behind` until it has itself, in its current term, uploaded each of its shard's files to the current
archive or found it there.

Invariant: a file is flagged as archived only after all its pieces are uploaded. A piece whose upload took so long that it may
have expired is shipped again under a later day (`cluster.shard.archive.retention`).
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from cluster.errors import StorageDamaged
from cluster.ids import ShardId, Term
from cluster.node.core.archiving.downloads import Downloads
from cluster.node.core.archiving.uploads import RETRY_MS, Uploads
from cluster.node.core.context import CoreContext
from cluster.node.core.snapshot.rate_limit import TokenBucket
from cluster.shard.archive.files import FileName, Piece, encode_piece, parse_file_name
from cluster.shard.archive.hints import FileReuseHint, upload_of
from cluster.shard.archive.names import DAY_MS, FILES, day_of
from cluster.shard.archive.objects import Download, Upload
from cluster.shard.files.state import Files, Name
from cluster.shard.map.map import ShardMap
from cluster.shard.messages.files import FileArchived
from cluster.shard.replica import ShardReplica
from cluster.shard.storage.files import PART_BYTES, StoredFile, part_count

PIECE_PARTS: Final = 128
"""The number of chunks in one piece: 32 MiB, which bounds the memory of a transfer and the cost of repeating it."""
NAMES_AT_ONCE: Final = 256
LATE_MS: Final = DAY_MS / 2


@dataclass(slots=True)
class _Shipment:
    """The state of one large file's upload to the archive.

    The file is uploaded in pieces, each of which is one object and consists of several chunks.

    parts: the chunks of the current piece that have been read.
    done: the number of chunks in earlier pieces.
    name, named_ms: the name of the object that is being uploaded, or None, and when that name was chosen. The object is either
    a piece of the file or a marker that tells retention that the file is in use again.
    in_doubt: whether to check, before uploading, that the object store does not already have the file.
    asked: whether that check is in flight.
    withdrawn: whether other replicas may have cleared the file's `archived` flag, which they do when a command references the
    file again.
    """

    hash: str
    shard: ShardId
    file: StoredFile
    parts: list[bytes] = field(default_factory=list)
    done: int = 0
    name: FileName | FileReuseHint | None = None
    named_ms: float = 0.0
    in_doubt: bool = False
    asked: bool = False
    withdrawn: bool = False

    @property
    def waits(self) -> bool:
        """Whether a request to the store is in flight."""
        return self.asked or self.name is not None


class FileShipper:
    """The uploader of the large files of the shards that this node leads. It uploads one file at a time, under a rate limit.

    bytes_per_second: the rate limit.
    kept_ms: the retention period of the archive.
    checked: called for a shard without `ArchiveProgress.files_checked` once a scan after its base has found or uploaded all its
        local
    files.
    """

    def __init__(
        self,
        context: CoreContext,
        files: Files,
        uploads: Uploads,
        downloads: Downloads,
        bytes_per_second: int,
        kept_ms: float,
        checked: Callable[[ShardReplica], None],
    ) -> None:
        self._context = context
        self._replicas = context.replicas
        self._files = files
        self._files.has_archive = True
        self._uploads = uploads
        self._downloads = downloads
        self._kept_ms = kept_ms
        self._checked = checked

        self._checking: set[ShardId] = set()
        """The shards with unverified files whose scan has started."""
        self._bucket = TokenBucket(bytes_per_second, PART_BYTES, 0.0)
        self._terms: dict[ShardId, Term] = {}
        """The term in which each shard's references were scanned. A shard is removed if any have been skipped since."""
        self._unmapped: list[ShardId] = []
        """The scanned shards that own hashes that the shard map assigns to others. Within a term, a range can only shrink."""
        self._compared_map: ShardMap | None = None
        """The map for which `_unmapped` was computed; None if another scan has started since."""
        self._scans: dict[ShardId, bytes] = {}
        """The shards whose references remain to be scanned, each with its cursor."""
        self._unreadable: set[ShardId] = set()
        """The shards whose scan stopped at a corrupt reference."""

        self._queue: dict[tuple[str, ShardId], bool] = {}
        """The files to verify or upload, once for each referencing shard, because any of them may change leader. The value is
        True if an archived copy may predate the reference, and must therefore be renewed.
        """
        self._absent: dict[str, set[ShardId]] = {}
        """Like `_queue`, for files that this node has not received yet."""
        self._shipment: _Shipment | None = None
        self._due_ms = 0.0
        """When to continue the current upload."""

    @property
    def deadline_ms(self) -> float:
        """When `tick` next has work to do."""
        if self._files.named_now or self._files.settled or (self._scans and len(self._queue) < NAMES_AT_ONCE):
            return -math.inf
        if self._shipment is not None:
            return math.inf if self._shipment.waits else self._due_ms
        return self._due_ms if self._queue or self._checking else math.inf

    @property
    def behind(self) -> bool:
        """Whether files that the shards led here reference are not archived yet."""
        return bool(self._queue or self._absent or self._scans or self._unreadable or self._shipment is not None)

    def look_at(self, replica: ShardReplica) -> None:
        """Scan a shard's file references if this node has begun to lead it."""
        if self._terms.get(replica.id) != replica.raft.term:
            self._terms[replica.id] = replica.raft.term
            self._scans[replica.id] = b""
            self._compared_map = None
            # The stored checkpoints reference all files only after a base has been written.
            if _is_unchecked(replica) and replica.archive is not None and replica.archive.archived.base:
                self._checking.add(replica.id)

    def look_again(self, shard: ShardId) -> None:
        """Make the next `look_at` scan the shard again, because its files are unverified."""
        self._terms.pop(shard, None)
        self._checking.discard(shard)

    def retry_scans(self) -> None:
        """Repeat the scans that stopped at a corrupt reference, which may have been rewritten or deleted since."""
        shards = sorted(self._unreadable)
        self._unreadable = set()
        for replica in filter(None, map(self._find_serving, shards)):
            self.look_again(replica.id)
            self.look_at(replica)

    def start_over(self) -> None:
        """Abandon the current upload and rescan all shards, because the store now contains a different archive."""
        if self._shipment is not None and self._shipment.name is not None:
            self._uploads.drop(str(self._shipment.name))
        self._shipment = None
        self._terms.clear()
        self._checking.clear()

    def forget(self) -> None:
        """Discard the pending file events, because archiving has stopped."""
        self._files.named_now.clear()
        self._files.settled.clear()

    def tick(self, now_ms: float, expired: Callable[[], bool]) -> None:
        """Continue the current upload or start the next, for one time slice."""
        if now_ms >= self._due_ms:
            while self._shipment is None and self._queue:
                self._shipment = self._next()
                if expired():
                    break
            shipment = self._shipment
            if shipment is not None and not shipment.waits:
                if shipment.in_doubt:
                    self._ask(shipment)
                elif self._read(shipment, expired):
                    self._hand_out(shipment, now_ms)

        while self._scans and len(self._queue) < NAMES_AT_ONCE:
            self._scan()
            if expired():
                break

        self._hear()
        if self._checking and not (self._queue or self._scans or self._shipment is not None):
            self._end_checks()

    def _end_checks(self) -> None:
        """Mark the scanned shards as verified, so that audits sample their files. An absent file is queued when it arrives."""
        checked = self._checking
        self._checking = set()
        for shard in sorted(checked):
            replica = self._find_serving(shard)
            if replica is not None and self._terms.get(shard) == replica.raft.term:
                self._checked(replica)

    def _ask(self, shipment: _Shipment) -> None:
        shipment.asked = True
        self._downloads.add(Download.listing(f"{FILES}{shipment.hash}/"), partial(self._on_listing, shipment))

    def _on_listing(self, shipment: _Shipment, names: list[str] | Exception, now_ms: float) -> None:
        """Handle the store's listing of a file that is presumed to be archived."""
        shipment.asked = False
        if isinstance(names, Exception):
            self._due_ms = now_ms + RETRY_MS
            return

        shipment.in_doubt = False
        if self._shipment is not shipment:
            return
        replica = self._replicas.get(shipment.shard)
        if not shipment.withdrawn or replica is None:
            if has_pieces(shipment.file, names):
                self._shipment = None
            return

        # Retention may be deleting older pieces right now. It keeps the newer ones once the hint is stored.
        time_ms = self._context.clocks.time_of(replica, now_ms)
        day = day_of(max(0.0, time_ms - self._kept_ms))
        if has_pieces(shipment.file, [name for name in names if (piece := parse_file_name(name)) and piece.day >= day]):
            shipment.name = FileReuseHint(shipment.hash, day_of(time_ms))
            shipment.named_ms = now_ms
            upload = upload_of(self._context.cluster_id.hex(), shipment.name)
            self._uploads.add(upload, partial(self._on_hint_stored, shipment))

    def _on_hint_stored(self, shipment: _Shipment, now_ms: float) -> None:
        """Handle an uploaded `FileReuseHint` hint. If the upload was slow, the pieces may have been deleted meanwhile."""
        shipment.name = None
        shipment.in_doubt = now_ms - shipment.named_ms >= LATE_MS
        if not shipment.in_doubt:
            self._shipment = None
            self._tell(shipment)

    def _hear(self) -> None:
        """Process the files that were referenced, or that this node stopped waiting for, since the last call."""
        if self._files.named_now:
            named = self._files.named_now
            self._files.named_now = {}
            for hash, name in named:
                for shard in self._shards_of(name):
                    self._on_reference(hash, shard)
        if self._files.settled:
            settled = self._files.settled
            self._files.settled = {}
            self._queue |= {(hash, shard): True for hash in settled for shard in sorted(self._absent.pop(hash, ()))}

    def _shards_of(self, name: Name) -> list[ShardId]:
        """Return a document's shard in the shard map, and any other scanned shard that owns it. The map may be stale."""
        shard_map = self._context.routing.map
        if shard_map is not self._compared_map:
            scanned = filter(None, map(self._replicas.get, self._terms))
            self._compared_map = shard_map
            self._unmapped = [each.id for each in scanned if not _is_mapped(each, shard_map)]
        mapped = shard_map.shard_of(*name)
        others = filter(None, map(self._replicas.get, self._unmapped))
        return [mapped, *[each.id for each in others if each.id != mapped and each.cache.owns(*name)]]

    def _on_reference(self, hash: str, shard: ShardId) -> None:
        """Handle a new reference to a file. The archive may have lost or deleted the file while it was unreferenced."""
        file = self._find(hash)
        if file is None or not file.archived:
            self._note(hash, shard)
            return
        self._files.store.note_archived(self._context.turn.batch, hash, archived=False)
        if self._find_serving(shard) is not None:
            self._queue[hash, shard] = True

    def _find_serving(self, shard: ShardId) -> ShardReplica | None:
        """Return a shard's replica if it is serving as leader.

        Otherwise the shard's files are left to the next leader that serves, which can be this replica again in the same term.
        """
        replica = self._replicas.get(shard)
        if replica is not None and replica.serves:
            return replica
        self._terms.pop(shard, None)
        return None

    def _scan(self) -> None:
        """Scan the next batch of a shard's file references."""
        shard, after = next(iter(self._scans.items()))
        replica = self._find_serving(shard)
        named: dict[str, int] = {}
        after_next = b""
        if replica is not None:
            try:
                named, after_next = replica.stored.named_files(after, NAMES_AT_ONCE)
            except StorageDamaged:  # the next base detects this too, and hands over leadership
                self._unreadable.add(shard)
                self._checking.discard(shard)

        for hash in named:
            self._note(hash, shard)
        if after_next:
            self._scans[shard] = after_next
        else:
            del self._scans[shard]

    def _note(self, hash: str, shard: ShardId) -> None:
        """Queue a file that a document of this shard references, whatever its flag."""
        if self._find_serving(shard) is None:
            return  # its leader ships it
        if self._find(hash) is None:
            self._absent.setdefault(hash, set()).add(shard)
        else:
            self._queue.setdefault((hash, shard), False)

    def _find(self, hash: str) -> StoredFile | None:
        try:
            return self._files.store.find(hash)
        except StorageDamaged:
            self._files.found_damaged(hash, self._context.turn.batch)
            return None

    def _next(self) -> _Shipment | None:
        """Dequeue a file, and return its shipment if this node still has to ship it."""
        hash, shard = next(iter(self._queue))
        withdrawn = self._queue.pop((hash, shard))
        replica = self._find_serving(shard)
        file = self._find(hash)
        if replica is None:
            return None
        if file is None and replica.stored.names_file(hash):  # it was corrupt, and is being fetched again
            self._absent.setdefault(hash, set()).add(shard)
        if file is None:
            return None
        return _Shipment(hash, shard, file, in_doubt=file.archived or withdrawn, withdrawn=withdrawn)

    def _read(self, shipment: _Shipment, expired: Callable[[], bool]) -> bool:
        """Read the next chunks of a file. Returns whether the current piece is complete."""
        if (current := self._find(shipment.hash)) is not None:  # another upload of the file may have replaced its chunks
            shipment.file = shipment.file._replace(receipt=current.receipt)
        last = min(part_count(shipment.file.size), shipment.done + PIECE_PARTS)
        while (number := shipment.done + len(shipment.parts)) < last:
            try:
                shipment.parts.append(self._files.store.part(shipment.file, number))
            except StorageDamaged:
                self._lose(shipment)
                return False
            if expired():
                break
        return shipment.done + len(shipment.parts) == last

    def _lose(self, shipment: _Shipment) -> None:
        """Abandon the upload of a file that is unreadable or has been deleted."""
        self._shipment = None
        if self._find(shipment.hash) == shipment.file:
            self._files.found_damaged(shipment.hash, self._context.turn.batch)
        self._queue[shipment.hash, shipment.shard] = False

    def _hand_out(self, shipment: _Shipment, now_ms: float) -> None:
        replica = self._replicas.get(shipment.shard)
        if replica is None:
            self._shipment = None  # the leader of the shard ships it
            return
        number = shipment.done // PIECE_PARTS
        parts = shipment.parts
        day = day_of(self._context.clocks.time_of(replica, now_ms))  # a piece dated too early would expire too soon
        shipment.name = FileName(shipment.hash, number, day)
        shipment.named_ms = now_ms
        cluster = self._context.cluster_id.hex()
        piece = Piece(shipment.file.size, parts)
        encode = partial(encode_piece, cluster, shipment.hash, number, piece)
        self._bucket.charge(sum(map(len, parts)), now_ms)
        self._uploads.add(Upload(str(shipment.name), encode), partial(self._on_piece_stored, shipment))

    def _on_piece_stored(self, shipment: _Shipment, now_ms: float) -> None:
        shipment.name = None
        self._due_ms = self._bucket.ready_at_ms(now_ms)
        if now_ms - shipment.named_ms >= LATE_MS:
            return
        shipment.done += len(shipment.parts)
        shipment.parts = []
        if shipment.done == part_count(shipment.file.size):
            self._shipment = None
            self._tell(shipment)

    def _tell(self, shipment: _Shipment) -> None:
        """Flag a file as archived and notify the followers, so that no other node uploads it again."""
        self._files.note_archived(shipment.hash, self._context.turn.batch)
        replica = self._replicas.get(shipment.shard)
        if replica is None:
            return
        for _, node in replica.raft.configuration.places:
            if node != self._context.node and node in self._context.connected:
                self._context.turn.send_now(node, FileArchived(shipment.hash))


def has_pieces(file: StoredFile, names: list[str]) -> bool:
    """Whether the listing of a file's prefix contains all its pieces."""
    there = {name.number for name in map(parse_file_name, names) if name is not None}
    return there.issuperset(range(-(-part_count(file.size) // PIECE_PARTS)))


def _is_mapped(replica: ShardReplica, shard_map: ShardMap) -> bool:
    """Whether the shard map assigns a replica's whole hash range to its shard."""
    mapped = shard_map.get(replica.id)
    (start, end) = replica.cache.interval
    return mapped is not None and mapped.start <= start and end <= mapped.end


def _is_unchecked(replica: ShardReplica) -> bool:
    """Whether a shard's files must be verified after a base. Until a base lists a file, retention may delete it."""
    return replica.archive is not None and not replica.archive.archived.files_checked
