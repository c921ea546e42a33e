"""Ships the large files that documents name, each once: the leader of a document's shard does it, and tells the other replicas.

Documents do not wait for it, and bases and logs name files that are still on their way. A node knows of each file whether it is
archived (`StoredFile`). So a new leader looks through the names of its shard, and ships what the last one has not.

That note does not say which archive it means. So until `Archived.files_checked`, the leader asks the store for each such file.
Nor does the note hold while no document names the file. So every replica withdraws it when a command names the file again.

Invariant: a file counts as archived only after all its pieces have arrived. A piece that took so long that it may be outdated
is shipped again, under another day (`cluster.archive.retention`).
"""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from cluster.archive.files import FileName, Piece, encode_piece, parse_file_name
from cluster.archive.hints import NamedAgain, upload_of
from cluster.archive.names import DAY_MS, FILES, day_of
from cluster.archive.objects import Download, Upload
from cluster.core.archiving.downloads import Downloads
from cluster.core.archiving.uploads import RETRY_MS, Uploads
from cluster.core.context import CoreContext
from cluster.core.snapshot.rate_limit import TokenBucket
from cluster.errors import StorageDamaged
from cluster.ids import ShardId, Term
from cluster.shard.messages.files import FileArchived
from cluster.shard.model.files import Files
from cluster.shard.replica import ShardReplica
from cluster.storage.files import PART_BYTES, StoredFile, part_count

PIECE_PARTS: Final = 128
"""Parts of a file in one object: 32 MiB, which a slow store takes within the time for a request."""
NAMES_AT_ONCE: Final = 256
LATE_MS: Final = DAY_MS / 2


@dataclass(slots=True)
class _Shipment:
    """A file that is being shipped. parts: those of the present piece that are read. done: parts of earlier pieces. name,
    named_ms: of the piece or hint that is on its way; None if none is. in_doubt: the store is to be asked first whether it has
    the file. asked: its answer is awaited. withdrawn: replicas may have withdrawn their notes that it is archived.
    """

    hash: str
    shard: ShardId
    file: StoredFile
    parts: list[bytes] = field(default_factory=list)
    done: int = 0
    name: FileName | NamedAgain | None = None
    named_ms: float = 0.0
    in_doubt: bool = False
    asked: bool = False
    withdrawn: bool = False

    @property
    def waits(self) -> bool:
        """Whether it waits for the store."""
        return self.asked or self.name is not None


class FileShipper:
    """bytes_per_second: how fast files are read for the archive. kept_ms: see `ArchiveConfig`. checked: called when the archive
    has all files of a shard that were in doubt.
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
        """Shards whose files are in doubt, and that have been looked through since, or are being."""
        self._bucket = TokenBucket(bytes_per_second, PART_BYTES, 0.0)
        self._terms: dict[ShardId, Term] = {}
        """In which each shard was led here when its names were looked through, unless some were passed over since."""
        self._scans: dict[ShardId, bytes] = {}
        """Shards whose names are to be looked through, and how far that is."""
        self._queue: dict[tuple[str, ShardId], bool] = {}
        """Files that the archive may lack, once for each shard that names them: any of these may get another leader. True for
        those whose note is not to be trusted: it is older than the name, or came from another node.
        """
        self._absent: dict[str, set[ShardId]] = {}
        """The same for files that are still to come to this node."""
        self._shipment: _Shipment | None = None
        self._due_ms = 0.0
        """When the present shipment goes on."""

    @property
    def deadline_ms(self) -> float:
        """When `tick` has something to do."""
        if self._files.named_now or self._files.settled or (self._scans and len(self._queue) < NAMES_AT_ONCE):
            return -math.inf
        if self._shipment is not None:
            return math.inf if self._shipment.waits else self._due_ms
        return self._due_ms if self._queue or self._checking else math.inf

    @property
    def behind(self) -> bool:
        """Whether the archive lacks files that documents of the shards led here name."""
        return bool(self._queue or self._absent or self._scans or self._shipment is not None)

    def look_at(self, replica: ShardReplica) -> None:
        """A shard is led here."""
        if self._terms.get(replica.id) != replica.raft.term:
            self._terms[replica.id] = replica.raft.term
            self._scans[replica.id] = b""
            # Only after a base do the stored records name all files.
            if _is_unchecked(replica) and replica.archive is not None and replica.archive.archived.base:
                self._checking.add(replica.id)

    def look_again(self, shard: ShardId) -> None:
        """The files of a shard are in doubt. It must be looked at again."""
        self._terms.pop(shard, None)

    def start_over(self) -> None:
        """The store is another archive, which lacks what has arrived of the present file. Look at all shards again."""
        if self._shipment is not None and self._shipment.name is not None:
            self._uploads.drop(str(self._shipment.name))
        self._shipment = None
        self._terms.clear()
        self._checking.clear()

    def forget(self) -> None:
        """Nothing is shipped any more."""
        self._files.named_now.clear()
        self._files.settled.clear()

    def tick(self, now_ms: float, expired: Callable[[], bool]) -> None:
        """Go on with the present file, or begin the next one, for one slice of time."""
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
        """Everything was looked through and shipped. A shard that still waits for a file stays in doubt."""
        checked, self._checking = self._checking.difference(*self._absent.values()), set()
        for shard in sorted(checked):
            replica = self._served(shard)
            if replica is not None and self._terms.get(shard) == replica.raft.term:
                self._checked(replica)

    def _ask(self, shipment: _Shipment) -> None:
        shipment.asked = True
        self._downloads.add(Download.listing(f"{FILES}{shipment.hash}/"), partial(self._listed, shipment))

    def _listed(self, shipment: _Shipment, names: list[str] | Exception, now_ms: float) -> None:
        """The store has said which pieces it has of a file that counts as archived."""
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
        # Retention may be deleting older pieces right now. It keeps the others once it has the hint.
        time_ms = self._context.clocks.time_of(replica, now_ms)
        day = day_of(max(0.0, time_ms - self._kept_ms))
        if has_pieces(shipment.file, [name for name in names if (piece := parse_file_name(name)) and piece.day >= day]):
            shipment.name, shipment.named_ms = NamedAgain(shipment.hash, day_of(time_ms)), now_ms
            upload = upload_of(self._context.cluster_id.hex(), shipment.name)
            self._uploads.add(upload, partial(self._hinted, shipment))

    def _hinted(self, shipment: _Shipment, now_ms: float) -> None:
        """The hint has arrived that a file was named again. If that took long, the pieces may be gone."""
        shipment.name, shipment.in_doubt = None, now_ms - shipment.named_ms >= LATE_MS
        if not shipment.in_doubt:
            self._shipment = None
            self._tell(shipment)

    def _hear(self) -> None:
        """Take note of files that have got names, or are not waited for any more, since the last call."""
        if self._files.named_now:
            named, self._files.named_now = self._files.named_now, {}
            for hash, name in named:
                self._named(hash, self._context.router.shard_of(*name))
        if self._files.settled:
            settled, self._files.settled = self._files.settled, {}
            self._queue |= {(hash, shard): True for hash in settled for shard in sorted(self._absent.pop(hash, ()))}

    def _named(self, hash: str, shard: ShardId) -> None:
        """A command has named a file. The archive may have lost or deleted it while it had no name."""
        file = self._find(hash)
        if file is None or not file.archived:
            self._note(hash, shard)
            return
        self._files.store.note_archived(self._context.turn.batch, hash, archived=False)
        if self._served(shard) is not None:
            self._queue[hash, shard] = True

    def _served(self, shard: ShardId) -> ShardReplica | None:
        """The replica of a shard, if it serves. If not, its files are left to whoever does next. That can be this one again, in
        the same term.
        """
        replica = self._replicas.get(shard)
        if replica is not None and replica.serves:
            return replica
        self._terms.pop(shard, None)
        return None

    def _scan(self) -> None:
        """Look through the next names of a shard."""
        shard, after = next(iter(self._scans.items()))
        replica = self._served(shard)
        named: dict[str, int] = {}
        after_next = b""
        if replica is not None:
            with suppress(StorageDamaged):  # the next base finds that, too, and another replica leads
                named, after_next = replica.stored.named_files(after, NAMES_AT_ONCE)
        for hash in named:
            self._note(hash, shard)
        if after_next:
            self._scans[shard] = after_next
        else:
            del self._scans[shard]

    def _note(self, hash: str, shard: ShardId) -> None:
        """A document of this shard names a file."""
        replica = self._served(shard)
        if replica is None:
            return  # its leader ships it
        file = self._find(hash)
        if file is None:
            self._absent.setdefault(hash, set()).add(shard)
        elif not file.archived or _is_unchecked(replica):
            self._queue.setdefault((hash, shard), False)

    def _find(self, hash: str) -> StoredFile | None:
        try:
            return self._files.store.find(hash)
        except StorageDamaged:
            self._files.found_damaged(hash, self._context.turn.batch)
            return None

    def _next(self) -> _Shipment | None:
        """The next file that is still to be shipped by this node."""
        hash, shard = next(iter(self._queue))
        withdrawn = self._queue.pop((hash, shard))
        replica, file = self._served(shard), self._find(hash)
        if replica is None:
            return None
        if file is None and replica.stored.names_file(hash):  # it was damaged, and comes again
            self._absent.setdefault(hash, set()).add(shard)
        if file is None or (file.archived and not withdrawn and not _is_unchecked(replica)):
            return None
        return _Shipment(hash, shard, file, in_doubt=file.archived or withdrawn, withdrawn=withdrawn)

    def _read(self, shipment: _Shipment, expired: Callable[[], bool]) -> bool:
        """Read the next parts of a file. Returns whether the present piece is complete."""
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
        """The bytes of a file cannot be read, or nobody needs them any more."""
        self._shipment = None
        if self._find(shipment.hash) == shipment.file:
            self._files.found_damaged(shipment.hash, self._context.turn.batch)
        self._queue[shipment.hash, shipment.shard] = False

    def _hand_out(self, shipment: _Shipment, now_ms: float) -> None:
        replica = self._replicas.get(shipment.shard)
        if replica is None:
            self._shipment = None  # the leader of the shard ships it
            return
        number, parts = shipment.done // PIECE_PARTS, shipment.parts
        day = day_of(self._context.clocks.time_of(replica, now_ms))  # under too early a day it would soon be deleted
        shipment.name, shipment.named_ms = FileName(shipment.hash, number, day), now_ms
        cluster, piece = self._context.cluster_id.hex(), Piece(shipment.file.size, parts)
        encode = partial(encode_piece, cluster, shipment.hash, number, piece)
        self._bucket.charge(sum(map(len, parts)), now_ms)
        self._uploads.add(Upload(str(shipment.name), encode), partial(self._stored, shipment))

    def _stored(self, shipment: _Shipment, now_ms: float) -> None:
        """A piece has arrived."""
        shipment.name, self._due_ms = None, self._bucket.ready_at_ms(now_ms)
        if now_ms - shipment.named_ms >= LATE_MS:
            return
        shipment.done += len(shipment.parts)
        shipment.parts = []
        if shipment.done == part_count(shipment.file.size):
            self._shipment = None
            self._tell(shipment)

    def _tell(self, shipment: _Shipment) -> None:
        """The archive has a file, and no other node need ship it."""
        self._files.note_archived(shipment.hash, self._context.turn.batch)
        replica = self._replicas.get(shipment.shard)
        for _, node in () if replica is None else replica.raft.configuration.places:
            if node != self._context.node and node in self._context.connected:
                self._context.turn.send_now(node, FileArchived(shipment.hash))


def has_pieces(file: StoredFile, names: list[str]) -> bool:
    """Whether the listing of a file's folder has all its pieces."""
    there = {name.number for name in map(parse_file_name, names) if name is not None}
    return there.issuperset(range(-(-part_count(file.size) // PIECE_PARTS)))


def _is_unchecked(replica: ShardReplica) -> bool:
    """Whether the files of a shard that count as archived may be in another archive."""
    return replica.archive is not None and not replica.archive.archived.files_checked
