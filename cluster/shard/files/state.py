"""A node's state for large files, which its replicas share with the file task of its node core.

A file that no node has may be in the archive. It is then listed in `away`, and the archiver downloads it
(`cluster.node.core.archiving.file_fetcher`).

A file is retained while a document references it. Before that, a `Hold` promises to retain it. A leader logs a reference to a
file only after a majority of the shard's voters has given that promise, and therefore has the file on disk.

Invariants: a node is among the `holders` of an upload only if it confirmed the upload after an fsync and its connection has not
broken since. A promise is in `holds` from the moment that it is added to a batch, so the file cannot be deleted before the
batch is written.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable, Mapping
from contextlib import suppress
from typing import Final

import msgspec

from cluster.errors import StorageDamaged
from cluster.foundation.empty import NO_ENTRIES
from cluster.foundation.guests import quota_holder
from cluster.ids import NodeId, ShardId
from cluster.shard.messages.files import Hold
from cluster.shard.storage.engine import Batch, Engine
from cluster.shard.storage.files import FileStore, StoredFile

HOLD_MS: Final = 3_600_000
"""The default time for which a document can reference an upload."""
SOUGHT_MAX: Final = 1_024
"""The maximum number of uploads that this node's leaders query voters about. Clients can present any number of bogus tokens."""

Name = tuple[str, str]
Upload = tuple[Name, str]
"""A document and the secret token of an upload for it."""
_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(Hold).decode


class Files:
    """One node's bookkeeping for large files: which it has promised to retain, which it is missing, and which it may delete.

    generation: the node's boot generation.
    hold_ms: how long a node promises to retain an upload that no document references yet.
    no_room: why the disk accepts no files now, or empty if it has space.

    Uploads:

    holds: this node's promises to retain uploads, by upload.
    holders: for each upload, the nodes that have confirmed that they store it durably.
    unnamed: the bytes that each `quota_holder` has uploaded and that no document references yet.
    wanted: the uploads for which a local leader needs to know whether a majority of its voters stores them.
    unknown: for each upload in `wanted`, the nodes that do not have it.

    Missing files:

    lacking: the files that this node should have but does not, with their sizes.
    lacked_by: for each missing file, this node and the nodes that reported it missing in the last round of requests.
    gone: the files that no node had when this node asked.
    unread: the shards whose documents must still be scanned for missing files.
    damaged: the files that a reader found to be corrupt, and that have yet to be deleted.
    size_lost: whether this node deleted a file without knowing its size. Only the documents that reference the file record that
    size.

    Garbage collection:

    doubtful: the files that may no longer be referenced.
    judged: the file whose references are being checked. The field is cleared as soon as a reference is found.
    replica_left: whether a replica was removed from this node. Its documents may have held the last references to some files.
    left_over: the files that appear unreferenced, but whose deletion was postponed because replicas kept being removed from
    this node. Each has the time at which it first appeared unreferenced.

    Archive:

    has_archive: whether this node has an archive.
    away: the missing files that no node has supplied, but that the archive may have.
    read: the files in `away` that a reader is waiting for.
    not_archived: the missing files that the archive did not have.
    named_now: the files that have been referenced since the archiver last checked.
    settled: the files that have arrived, or are no longer needed, since the archiver last checked.
    """

    def __init__(self, engine: Engine, generation: int = 0, hold_ms: int = HOLD_MS) -> None:
        self._generation = generation
        self.hold_ms = hold_ms
        self._receipts = 0
        self.store = FileStore(engine)

        self.holds: dict[str, Hold] = {}
        self._of: dict[Name, dict[str, Hold]] = {}
        """The promises in `holds`, by document."""
        self.held: Counter[str] = Counter()
        """The number of promises for each file hash."""
        self.unnamed: Counter[str] = Counter()
        self._named: set[str] = set()
        """The uploads that a document references, which do not count toward `unnamed`."""

        self.holders: dict[str, set[NodeId]] = {}
        self.wanted: dict[Upload, None] = {}
        self.unknown: dict[Upload, set[NodeId]] = {}
        self.promised_soon: dict[str, Hold] = {}
        self.lacking: dict[str, int] = {}
        self.doubtful: dict[str, None] = {}
        self.gone: set[str] = set()
        self.lacked_by: dict[str, set[NodeId]] = {}
        self.unread: dict[ShardId, bytes | None] = {}
        """The last name scanned in each shard, or None to start from the beginning, as after a snapshot."""

        self.away: dict[str, int] = {}
        self.not_archived: set[str] = set()
        self.read: dict[str, None] = {}
        self.has_archive = False
        self.named_now: dict[tuple[str, Name], None] = {}
        self.settled: dict[str, None] = {}
        self.judged = ""
        self.replica_left = False
        self.left_over: dict[str, float] = {}
        self.damaged: dict[str, None] = {}
        self.size_lost = False
        self.has_news = True
        """Whether the node core's file task must examine this state."""
        self.no_room = ""

        for body in self.store.notes():
            self._add(_decode(body))

    def new_receipt(self) -> bytes:
        """Return a storage ID under which this node has never stored chunks."""
        self._receipts += 1
        return b"%b%b" % (self._generation.to_bytes(8, "big"), self._receipts.to_bytes(8, "big"))

    def has(self, hash: str) -> bool:
        """Whether this node has the complete file. A file with corrupt metadata counts as missing, because its chunks cannot be
        found.
        """
        try:
            return self.store.find(hash) is not None
        except StorageDamaged:
            return False

    # -- promises ----------------------------------------------------------------------------------------------------

    def find(self, name: Name, upload: str) -> Hold | None:
        """Return this node's promise for an upload to this document, if any."""
        hold = self.holds.get(upload)
        return hold if hold is not None and (hold.space, hold.key) == name else None

    def promised_files(self, name: Name) -> dict[str, int]:
        """Return the files that this node has promised to retain for a document, with their sizes."""
        return {hold.hash: hold.size for hold in self._of.get(name, NO_ENTRIES).values()}

    def replaced_bytes(self, name: Name, referenced: Container[str]) -> int:
        """Return the size of the files in `promised_files` that the document has referenced, and no longer does."""
        holds = self._of.get(name, NO_ENTRIES).values()
        awaited = {hold.hash for hold in holds if hold.upload not in self._named}
        return sum(
            {hold.hash: hold.size for hold in holds if hold.hash not in referenced and hold.hash not in awaited}.values()
        )

    def unnamed_in(self, name: Name, holder: str) -> int:
        """Return the size of a `quota_holder`'s uploads for a document that the document does not reference yet."""
        holds = [hold for hold in self._of.get(name, NO_ENTRIES).values() if quota_holder(hold.who, hold.space) == holder]
        return sum({hold.hash: hold.size for hold in holds if hold.upload not in self._named}.values())

    def keep(self, hold: Hold, batch: Batch) -> None:
        """Promise to retain an uploaded file."""
        if hold.upload not in self.holds:
            self.has_news = True
            self.store.put_note(batch, hold.upload.encode(), _encode(hold))
            self._add(hold)

    def promise(self, hold: Hold) -> None:
        """Queue a promise for the next turn of the file task, which also fetches the file."""
        self.has_news = True
        self.promised_soon[hold.upload] = hold

    def _add(self, hold: Hold) -> None:
        self.holds[hold.upload] = self._of.setdefault((hold.space, hold.key), {})[hold.upload] = hold
        self.held[hold.hash] += 1
        self.unnamed[quota_holder(hold.who, hold.space)] += hold.size

    def renew(self, hold: Hold, batch: Batch) -> None:
        """Replace the promise for an upload with one that lasts longer."""
        before = self.holds.get(hold.upload)
        if before is not None:
            self.release(before, batch)
        self.keep(hold, batch)

    def release(self, hold: Hold, batch: Batch, *, doubted: bool = True) -> None:
        """End a promise, because the document has had time to reference the file. `doubted` marks the file for garbage
        collection.
        """
        name = (hold.space, hold.key)
        self.store.put_note(batch, hold.upload.encode(), None)
        del self.holds[hold.upload], self._of[name][hold.upload]
        if not self._of[name]:
            del self._of[name]

        self.held[hold.hash] -= 1
        if not self.held[hold.hash]:
            del self.held[hold.hash]
            if doubted:
                self.doubtful[hold.hash] = None

        if hold.upload in self._named:
            self._named.discard(hold.upload)
        else:
            self._count(hold)
        self.holders.pop(hold.upload, None)

    def _count(self, hold: Hold) -> None:
        holder = quota_holder(hold.who, hold.space)
        self.unnamed[holder] -= hold.size
        if not self.unnamed[holder]:
            del self.unnamed[holder]

    # -- references --------------------------------------------------------------------------------------------------

    def note_references(self, name: Name, files: Mapping[str, int]) -> None:
        """Record that a document on this node now references these files."""
        self._note_named(self._of.get(name, NO_ENTRIES).values(), files)
        for hash, size in files.items():
            self.need(hash, size)
            if self.has_archive:
                self.named_now[hash, name] = None

    def found_named(self, files: Mapping[str, int]) -> None:
        """Record that stored checkpoints reference these files. After a restart or snapshot, no command has reported them."""
        if any(hash in self.held for hash in files):
            self._note_named(self.holds.values(), files)

    def _note_named(self, holds: Iterable[Hold], files: Mapping[str, int]) -> None:
        for hold in holds:
            if hold.hash in files and hold.upload not in self._named:
                self._named.add(hold.upload)
                self._count(hold)

    def doubt(self, before: Iterable[tuple[str, int]], now: Iterable[tuple[str, int]]) -> None:
        """Mark for garbage collection the files that a document's old checkpoint referenced and its new one does not."""
        self.has_news = True
        self.doubtful |= {hash: None for hash, _ in sorted(set(before).difference(now))}

    def need(self, hash: str, size: int) -> None:
        """Record that this node needs a file, and request it if it is missing."""
        if hash == self.judged:
            self.judged = ""
        self.left_over.pop(hash, None)
        if hash not in self.away and not self.has(hash):
            self.has_news = True
            self.lacking[hash] = size

    def awaited_files(self) -> list[str]:
        """Return the missing files that a peer or the archive may still supply."""
        return [hash for hash in self.lacking | self.away if hash not in self.gone]

    def found_damaged(self, hash: str, batch: Batch) -> None:
        """Delete a corrupt file, so that it is fetched again from another node."""
        size = self.store.erase(batch, hash)
        self.has_news = True
        if size:
            self.lacking[hash] = size
        else:
            self.size_lost = True

    def note_damaged(self, hash: str) -> None:
        """Queue a corrupt file for deletion in the next turn of the file task."""
        self.has_news = True
        self.damaged[hash] = None

    def found_nowhere(self, hash: str, *, certain: bool) -> None:
        """Record that no reachable node has a missing file. `certain` means that all nodes were reachable."""
        if self.has_archive and hash not in self.not_archived:
            self.away[hash] = self.lacking.pop(hash)
        elif certain:
            self.gone.add(hash)

    def node_connected(self) -> None:
        """Retry the files in `away`, because a newly connected node may have them."""
        if self.away:
            self.has_news = True
            self.lacking |= self.away
            self.away.clear()
            self.read.clear()

    def archive_failed(self) -> None:
        """Ask the peers again for the files in `away`. They also stay in `away`, because the archive may recover first."""
        self.has_news = True
        self.lacking |= self.away

    def found_unarchived(self, hash: str) -> None:
        """Record that the archive does not have a file either. Peers are still queried periodically, because one may return
        with it.
        """
        self.has_news = True
        self.not_archived.add(hash)
        self.read.pop(hash, None)
        self.lacking[hash] = self.away.pop(hash)

    def complete(self, hash: str, file: StoredFile, batch: Batch) -> None:
        """Record that all chunks of a file are stored and match this hash."""
        try:
            self.store.find(hash)
        except StorageDamaged:
            self.found_damaged(hash, batch)
        self.store.complete(batch, hash, file)
        self.lacks_no_more(hash)

    def note_archived(self, hash: str, batch: Batch) -> None:
        """Record that this file is in the archive."""
        with suppress(StorageDamaged):  # the file is then refetched from a peer, which also reports this
            self.store.note_archived(batch, hash)

    def lacks_no_more(self, hash: str) -> None:
        """Stop tracking a missing file, because it has arrived or is no longer referenced on this node."""
        for files in (self.lacking, self.away, self.read, self.lacked_by, self.left_over):
            files.pop(hash, None)
        self.gone.discard(hash)
        self.not_archived.discard(hash)
        if self.has_archive:
            self.settled[hash] = None

    # -- which nodes have them ---------------------------------------------------------------------------------------

    def holds_it(self, node: NodeId, upload: str) -> bool:
        """Whether a node has confirmed that an upload is on its disk."""
        return node in self.holders.get(upload, NO_ENTRIES)

    def note_holder(self, node: NodeId, upload: str) -> None:
        """Record that a node has durably stored an upload."""
        self.holders.setdefault(upload, set()).add(node)

    def want(self, upload: Upload) -> bool:
        """Record that a leader is waiting for a majority to store an upload. Return False if too many are already pending."""
        if upload not in self.wanted and len(self.wanted) >= SOUGHT_MAX:
            return False
        self.has_news = True
        self.wanted[upload] = None
        return True

    def forget(self, upload: Upload) -> None:
        """Stop tracking an upload that no operation is waiting for."""
        self.wanted.pop(upload, None)
        self.unknown.pop(upload, None)

    def forget_node(self, node: NodeId) -> None:
        """Forget a node whose connection broke, because it may return with a different disk."""
        for nodes in (*self.holders.values(), *self.unknown.values()):
            nodes.discard(node)
