"""Reads from the bytes on a simulated disk which commands and large files it holds, under any storage ID."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple

from cluster.documents.state.blob_store import files_of
from cluster.errors import StorageDamaged
from cluster.ids import DocumentId, ShardId
from cluster.raft.configuration import TAG
from cluster.shard.model.document import DocumentCheckpoint, decode_record
from cluster.shard.model.entries import CHAIN_MARK_BYTES, SPLIT_MARK, CommandKind, Entry, decode_entry, decode_row, row_index
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family

if TYPE_CHECKING:
    from chaos.sim.disk import Disk

_TERM_BYTES = 8
_STORAGE_BYTES = 4
_GENERATION_BYTES = 4
_FIRST_ASIDE = keys.aside(ShardId(0)).to_bytes(_STORAGE_BYTES)


class Command(NamedTuple):
    """A document's commands in one log entry. The entry's random seed distinguishes the timelines that share its index."""

    log_index: int
    time_ms: int
    seed: bytes


class Run(NamedTuple):
    """The epoch in which a command ran, and the simulated time at which a replica first stored its history row."""

    epoch: int
    at_ms: float


class AppliedCommands:
    """The commands of one document that any replica has applied, linked by the document's hash chain."""

    def __init__(self) -> None:
        self.runs: dict[Command, Run] = {}
        self._links: dict[bytes, tuple[Command, bytes]] = {}
        self._heals: dict[Command, bytes] = {}
        """The mark of the majority's chain before each heal."""

    def learn(self, key: bytes, body: bytes, now_ms: float) -> None:
        """Record the command in a history row."""
        row = decode_row(body[keys.HISTORY_COUNT_BYTES :])
        command = Command(row.log_index, row.now_ms, row.seed)
        self.runs.setdefault(command, Run(keys.history_position(key)[0], now_ms))
        self._links.setdefault(row.after, (command, row.before))
        if all(each.kind == CommandKind.HEAL for each in row.commands):
            self._heals[command] = row.before

    def rejected_heals(self, checkpoint: DocumentCheckpoint) -> Iterator[Command]:
        """Yield the heals that a replica with this checkpoint rejects, because its chain does not lead to the majority's."""
        own = checkpoint.chain[:CHAIN_MARK_BYTES]
        for heal, before in self._heals.items():
            mark = before
            while mark != own and mark in self._links:
                _, mark = self._links[mark]
            if mark != own:
                yield heal

    def link(self, mark: bytes) -> tuple[Command, bytes] | None:
        """Return the command that leads to a mark of the chain, and the mark before it."""
        return self._links.get(mark)

    def leading_to(self, checkpoint: DocumentCheckpoint) -> Iterator[Command]:
        """Yield the commands whose effects a checkpoint contains, newest first."""
        mark = checkpoint.chain[:CHAIN_MARK_BYTES]
        while mark in self._links:
            command, mark = self._links[mark]
            yield command


@dataclass(slots=True)
class DocumentOnDisk:
    """The data of one document on one disk.

    state: the commands that its checkpoints contain.
    history: the commands that have a history row.
    log: the commands in log entries.
    replayable: those of them that are stored with a checkpoint. A snapshot can be ahead of a split in the log that follows it.
    pending: the commands in log entries that a replica or retired copy can still turn into history rows. It cannot if it is
    marked as damaged, if a snapshot has brought a checkpoint that includes the command, or if the command is a heal
    and the replica was outvoted.
    checkpoints: its checkpoints, except those of unfinished snapshots and splits.
    """

    state: set[Command] = field(default_factory=set)
    history: set[Command] = field(default_factory=set)
    log: set[Command] = field(default_factory=set)
    replayable: set[Command] = field(default_factory=set)
    pending: set[Command] = field(default_factory=set)
    checkpoints: list[DocumentCheckpoint] = field(default_factory=list)

    @property
    def files(self) -> set[str]:
        """The large files that the newest checkpoint references."""
        newest = max(self.checkpoints, key=lambda each: (each.epoch, each.index), default=None)
        return set() if newest is None else set(files_of(newest.state))


class DiskContents:
    """The contents of a disk, by document. The disk must not change while this is in use.

    counts_corrupt: whether a corrupt value counts as its original, because a node cannot know of it before it reads the value.
    counts_moved: whether a log entry counts although nothing else of its document is stored under the same ID. The document
    may then be new, or a split may have moved it away, in which case nothing replays the entry.
    """

    def __init__(self, disk: Disk, *, counts_corrupt: bool = False, counts_moved: bool = False) -> None:
        self._disk = disk
        self._counts_corrupt = counts_corrupt
        self._counts_moved = counts_moved

    def of(self, document: DocumentId, applied: AppliedCommands) -> DocumentOnDisk:
        """Return the data of a document."""
        found, stored_under = DocumentOnDisk(), set()
        saved: dict[bytes, int] = {}
        rejected: set[tuple[bytes, Command]] = set()
        for key in self._checkpoints.get(document, ()):
            if body := self._body(Family.RECORDS, key):
                found.checkpoints.append(decode_record(body))
                found.state.update(applied.leading_to(found.checkpoints[-1]))
                saved[key[:_STORAGE_BYTES]] = found.checkpoints[-1].applied_through
                rejected.update((key[:_STORAGE_BYTES], each) for each in applied.rejected_heals(found.checkpoints[-1]))
                stored_under.add(key[:_STORAGE_BYTES])
        entries = self._entries.get(document, ())
        found.replayable = {command for storage, command in entries if storage in stored_under}
        for key in self._rows.get(document, ()):
            if body := self._body(Family.HISTORY, key):
                row = decode_row(body[keys.HISTORY_COUNT_BYTES :])
                found.history.add(Command(row.log_index, row.now_ms, row.seed))
                stored_under.add(key[:_STORAGE_BYTES])
        # A retired copy may have been set aside before it applied the entry that creates the document. If it has applied later
        # entries, a split has moved the document away, and the entries that it has passed preserve nothing.
        for storage in {storage for storage, _ in entries if storage >= _FIRST_ASIDE} - stored_under:
            saved[storage] = self._last_applied(storage)
            if not self._counts_moved:
                entries = [(under, each) for under, each in entries if under != storage or each.log_index > saved[storage]]
        stored_under |= {storage for storage, _ in entries if self._counts_moved or storage >= _FIRST_ASIDE}
        found.log = {command for storage, command in entries if storage in stored_under}
        usable = {storage for storage in stored_under if not self._is_damaged(storage)}
        accepted = set(entries) - rejected
        found.pending = {each for storage, each in accepted if storage in usable and each.log_index > saved.get(storage, 0)}
        return found

    def checkpoints_of(self, shard: ShardId) -> list[tuple[DocumentId, bytes]]:
        """Return the document and the key of each checkpoint that is stored under a shard's ID."""
        storage = shard.to_bytes(_STORAGE_BYTES)
        return [(document, key) for document, found in self._checkpoints.items() for key in found if key.startswith(storage)]

    def has_file(self, hash: str) -> bool:
        """Whether the disk has a complete large file."""
        return bool(self._body(Family.BUNDLES, keys.file_whole(hash)))

    @property
    def documents(self) -> list[DocumentId]:
        """The documents that have a checkpoint."""
        return list(self._checkpoints)

    @cached_property
    def _checkpoints(self) -> dict[DocumentId, list[bytes]]:
        found: dict[DocumentId, list[bytes]] = {}
        current: dict[bytes, bytes] = {}
        for key in self._disk.keys(Family.RECORDS):
            storage = key[:_STORAGE_BYTES]
            if storage not in current:
                generation = self._body(Family.META, keys.shard_meta(ShardId(int.from_bytes(storage)), keys.SHARD_GENERATION))
                current[storage] = storage + (generation or bytes(_GENERATION_BYTES))
            if key.startswith(current[storage]):
                found.setdefault(document_in(Family.RECORDS, key), []).append(key)
        return found

    @cached_property
    def _rows(self) -> dict[DocumentId, list[bytes]]:
        found: dict[DocumentId, list[bytes]] = {}
        for key in self._disk.keys(Family.HISTORY):
            found.setdefault(document_in(Family.HISTORY, key), []).append(key)
        return found

    @cached_property
    def _entries(self) -> dict[DocumentId, list[tuple[bytes, Command]]]:
        found: dict[DocumentId, list[tuple[bytes, Command]]] = {}
        for key in self._disk.keys(Family.LOG):
            if entry := entry_in(self._body(Family.LOG, key)):
                command = Command(keys.log_entry_index(key), entry.now_ms, entry.seed)
                for each in entry.commands:
                    found.setdefault(DocumentId(each.space, each.key), []).append((key[:_STORAGE_BYTES], command))
        return found

    def _last_applied(self, storage: bytes) -> int:
        """Return the index of the latest entry that has a history row under an ID, or 0."""
        bodies = (self._body(Family.HISTORY, key) for key in self._disk.keys(Family.HISTORY) if key.startswith(storage))
        return max((row_index(body[keys.HISTORY_COUNT_BYTES :]) for body in bodies if body), default=0)

    def _is_damaged(self, storage: bytes) -> bool:
        return bool(self._body(Family.META, keys.shard_meta(ShardId(int.from_bytes(storage)), keys.SHARD_DAMAGED)))

    def _body(self, family: Family, key: bytes) -> bytes:
        value = self._disk.peek(family, key)
        if value is None:
            return b""
        original = self._disk.rotten.get((family, key), b"") if self._counts_corrupt else b""
        return intact(family, key, value) or intact(family, key, original)


def intact(family: Family, key: bytes, value: bytes) -> bytes:
    """Return the body of a stored value, or b"" if it is corrupt."""
    try:
        return keys.unseal(family, key, value)
    except StorageDamaged:
        return b""


def entry_in(body: bytes) -> Entry | None:
    """Decode the body of a log value. Returns None for a split or an entry of Raft's own."""
    payload = body[_TERM_BYTES:]
    return decode_entry(payload) if payload and payload[0] not in (TAG, SPLIT_MARK) else None


def document_in(family: Family, key: bytes) -> DocumentId:
    """Return the document in the key of a checkpoint or a history row."""
    name = key[_STORAGE_BYTES:]
    return keys.history_document_of(name) if family is Family.HISTORY else keys.document_of(name[_GENERATION_BYTES:])
