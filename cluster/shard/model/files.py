"""What a node knows of large files. Its replicas and the files part of its pump share it.

What no node has may be in the archive. Then it is `away`, and the archiver brings it (`cluster.core.archiving.lost_files`).

A file belongs to whoever names it. Until a document does, a `Hold` promises that its bytes stay. A leader logs the name of a
file only when a majority of the shard's voters has given that promise, and so has the bytes on its disks.

Invariants: a node is among the `holders` of an upload only if it has said so after a sync, and its connection did not break
since. A promise is in `holds` from the moment at which it is in a batch, so nothing is erased between the two.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final

import msgspec

from cluster.empty import NO_ENTRIES
from cluster.errors import StorageDamaged
from cluster.ids import NodeId, ShardId
from cluster.shard.messages.files import Hold
from cluster.storage.engine import Batch, Engine
from cluster.storage.files import FileStore, StoredFile

HOLD_MS: Final = 3_600_000
"""How long the name of an upload is good, if the configuration does not say otherwise."""
SOUGHT_MAX: Final = 1_024
"""Uploads that leaders here ask their voters about. A client may name any number that exist nowhere."""

Name = tuple[str, str]
Upload = tuple[Name, str]
"""A document, and the secret of an upload for it."""
_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(Hold).decode


class Files:
    """holds: the promises of this node, by upload. holders: which nodes have promised the same. unnamed: bytes that a
    principal has uploaded and no document has named yet.

    wanted: uploads of which a leader here must know whether a majority holds them, each with its shard. unknown: nodes that
    do not have such an upload. lacking: files that this node should have and has not, with their sizes. doubtful: files
    that may not be needed any more. gone: files that no node had when this one asked. unread: shards whose documents may name
    files that are lacking. judged: the file of which it is being found out whether anything names it; empty once something
    does. replica_left: whether a replica left this node, and perhaps with it what named some files. no_room: why the disk takes
    no files now; empty if it does.

    has_archive: whether this node has one. away: what would be lacking, and no node has, while the archive may have it. read:
    those of them for which somebody waits. not_archived: what the archive did not have. named_now: files that have got names
    since the archiver looked last. settled: those that have come since then, or are not needed any more.

    left_over: files that nothing named while replicas kept leaving, each with the time at which that was first seen.

    damaged: files that a reader could not read, and that are still to be erased. size_lost: whether a file was erased whose
    size only the documents that name it can tell.

    lacked_by: of a file that is lacking, this node and those that said in the last round of questions that they lack it.

    generation: the number of this boot. hold_ms: how long the name of an upload is good.
    """

    def __init__(self, engine: Engine, generation: int = 0, hold_ms: int = HOLD_MS) -> None:
        self._generation = generation
        self.hold_ms = hold_ms
        self._receipts = 0
        self.store = FileStore(engine)
        self.holds: dict[str, Hold] = {}
        self._of: dict[Name, dict[str, Hold]] = {}
        """The same by document."""
        self.held: Counter[str] = Counter()
        """How many promises there are for the file of a hash."""
        self.unnamed: Counter[str] = Counter()
        self._named: set[str] = set()
        """Uploads that a document names, so that they do not count as unnamed."""
        self.holders: dict[str, set[NodeId]] = {}
        self.wanted: dict[Upload, None] = {}
        self.unknown: dict[Upload, set[NodeId]] = {}
        self.promised_soon: dict[str, Hold] = {}
        self.lacking: dict[str, int] = {}
        self.doubtful: dict[str, None] = {}
        self.gone: set[str] = set()
        self.lacked_by: dict[str, set[NodeId]] = {}
        self.unread: dict[ShardId, bytes | None] = {}
        """Each with the last name that was read; None to begin with the first, as after a snapshot."""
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
        """Whether the part of the pump must look at this."""
        self.no_room = ""
        for body in self.store.notes():
            self._add(_decode(body))

    def new_receipt(self) -> bytes:
        """A number under which no parts were ever stored here."""
        self._receipts += 1
        return b"%b%b" % (self._generation.to_bytes(8, "big"), self._receipts.to_bytes(8, "big"))

    def has(self, hash: str) -> bool:
        """Whether all of a file is here. If its note is damaged, nobody finds its parts."""
        try:
            return self.store.find(hash) is not None
        except StorageDamaged:
            return False

    # -- promises ----------------------------------------------------------------------------------------------------

    def find(self, name: Name, upload: str) -> Hold | None:
        """What this node has promised about an upload for this document."""
        hold = self.holds.get(upload)
        return hold if hold is not None and (hold.space, hold.key) == name else None

    def promised(self, name: Name) -> dict[str, int]:
        """The files that are promised for a document, and their sizes."""
        return {hold.hash: hold.size for hold in self._of.get(name, NO_ENTRIES).values()}

    def unnamed_in(self, name: Name, who: str) -> int:
        """How many bytes a principal has uploaded for a document that it has not named."""
        holds = self._of.get(name, NO_ENTRIES).values()
        return sum({hold.hash: hold.size for hold in holds if hold.who == who and hold.upload not in self._named}.values())

    def keep(self, hold: Hold, batch: Batch) -> None:
        """Promise to keep the bytes of an upload."""
        if hold.upload not in self.holds:
            self.has_news = True
            self.store.put_note(batch, hold.upload.encode(), _encode(hold))
            self._add(hold)

    def promise(self, hold: Hold) -> None:
        """The same with the next turn of this node's part for files, which also fetches the bytes."""
        self.has_news = True
        self.promised_soon[hold.upload] = hold

    def _add(self, hold: Hold) -> None:
        self.holds[hold.upload] = self._of.setdefault((hold.space, hold.key), {})[hold.upload] = hold
        self.held[hold.hash] += 1
        self.unnamed[hold.who] += hold.size

    def renew(self, hold: Hold, batch: Batch) -> None:
        """Promise it anew, for longer."""
        before = self.holds.get(hold.upload)
        if before is not None:
            self.release(before, batch)
        self.keep(hold, batch)

    def release(self, hold: Hold, batch: Batch, *, doubted: bool = True) -> None:
        """The promise is over: the document had time to name the file. doubted: whether the file may go soon for that."""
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
        self.unnamed[hold.who] -= hold.size
        if not self.unnamed[hold.who]:
            del self.unnamed[hold.who]

    # -- names -------------------------------------------------------------------------------------------------------

    def named(self, name: Name, files: Mapping[str, int]) -> None:
        """A document of this node names these files now."""
        self._note_named(self._of.get(name, NO_ENTRIES).values(), files)
        for hash, size in files.items():
            self.need(hash, size)
            if self.has_archive:
                self.named_now[hash, name] = None

    def found_named(self, files: Mapping[str, int]) -> None:
        """Stored records name these files. After a start or a snapshot, no command has said so here."""
        if any(hash in self.held for hash in files):
            self._note_named(self.holds.values(), files)

    def _note_named(self, holds: Iterable[Hold], files: Mapping[str, int]) -> None:
        for hold in holds:
            if hold.hash in files and hold.upload not in self._named:
                self._named.add(hold.upload)
                self._count(hold)

    def doubt(self, before: Iterable[tuple[str, int]], now: Iterable[tuple[str, int]]) -> None:
        """The record of a document named these files, and the one that replaces it names those."""
        self.has_news = True
        self.doubtful |= {hash: None for hash, _ in sorted(set(before).difference(now))}

    def need(self, hash: str, size: int) -> None:
        """This node should have a file."""
        if hash == self.judged:
            self.judged = ""
        self.left_over.pop(hash, None)
        if hash not in self.away and not self.has(hash):
            self.has_news = True
            self.lacking[hash] = size

    def found_damaged(self, hash: str, batch: Batch) -> None:
        """The bytes of a file cannot be read. They come again from another node."""
        size = self.store.erase(batch, hash)
        self.has_news = True
        if size:
            self.lacking[hash] = size
        else:
            self.size_lost = True

    def note_damaged(self, hash: str) -> None:
        """The same with the next turn of this node's part for files."""
        self.has_news = True
        self.damaged[hash] = None

    def found_nowhere(self, hash: str, *, certain: bool) -> None:
        """The nodes that can be asked lack a file that this one lacks. certain: these are all."""
        if self.has_archive and hash not in self.not_archived:
            self.away[hash] = self.lacking.pop(hash)
        elif certain:
            self.gone.add(hash)

    def node_connected(self) -> None:
        """Another node can be asked. It may have what no node had so far."""
        if self.away:
            self.has_news = True
            self.lacking |= self.away
            self.away.clear()
            self.read.clear()

    def found_unarchived(self, hash: str) -> None:
        """The archive does not have it either. Other nodes are asked now and then: one may come back with it."""
        self.has_news = True
        self.not_archived.add(hash)
        self.read.pop(hash, None)
        self.lacking[hash] = self.away.pop(hash)

    def complete(self, hash: str, file: StoredFile, batch: Batch) -> None:
        """All parts of a file are stored, and together they have this hash."""
        try:
            self.store.find(hash)
        except StorageDamaged:
            self.found_damaged(hash, batch)
        self.store.complete(batch, hash, file)
        self.lacks_no_more(hash)

    def note_archived(self, hash: str, batch: Batch) -> None:
        """The archive has this file."""
        with suppress(StorageDamaged):  # then it comes from another node, which says so, too
            self.store.note_archived(batch, hash)

    def lacks_no_more(self, hash: str) -> None:
        """This node has a file now, or nothing here names it any more."""
        for files in (self.lacking, self.away, self.read, self.lacked_by, self.left_over):
            files.pop(hash, None)
        self.gone.discard(hash)
        self.not_archived.discard(hash)
        if self.has_archive:
            self.settled[hash] = None

    # -- which nodes have them ---------------------------------------------------------------------------------------

    def holds_it(self, node: NodeId, upload: str) -> bool:
        """Whether a node has said that it has the bytes of an upload on its disk."""
        return node in self.holders.get(upload, NO_ENTRIES)

    def heard(self, node: NodeId, upload: str) -> None:
        """A node has them, and this was synced."""
        self.holders.setdefault(upload, set()).add(node)

    def want(self, upload: Upload) -> bool:
        """A leader waits until a majority has an upload. Returns whether there is room for the question."""
        if upload not in self.wanted and len(self.wanted) >= SOUGHT_MAX:
            return False
        self.has_news = True
        self.wanted[upload] = None
        return True

    def forget(self, upload: Upload) -> None:
        """Nobody waits for this upload any more."""
        self.wanted.pop(upload, None)
        self.unknown.pop(upload, None)

    def forget_node(self, node: NodeId) -> None:
        """The connection to a node broke. It may come back with another disk."""
        for nodes in (*self.holders.values(), *self.unknown.values()):
            nodes.discard(node)
