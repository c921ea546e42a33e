"""A replica's stored state as a whole, for sending and receiving snapshots.

The sender reads its state in chunks, which `cluster.node.core.snapshot.transfers` sends. The receiver writes them into a new
generation of keys, and then switches to that generation in one small batch.

Each batch that stores a chunk also records the transfer's progress, so the transfer can resume after any crash. `partial`
describes the generation being received, and `lacking` describes the history that did not come with the checkpoints.

Invariant: at most one generation exists in addition to the live one. Either `partial` describes it, or it is erased before it
is used.
"""

from __future__ import annotations

from contextlib import suppress

import msgspec
from msgspec import Struct

from cluster.errors import InvalidName, StorageDamaged
from cluster.ids import DocumentId, LogIndex, ShardId
from cluster.raft.messages import HardState, SnapshotMeta
from cluster.shard.archive_progress import ArchiveProgress
from cluster.shard.files.state import Files
from cluster.shard.log_size import Outline
from cluster.shard.map.hashing import Interval, key_hash
from cluster.shard.map.map import Split
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.document import decode_head, waiting_of
from cluster.shard.model.entries import Isolation, decode_first_row, is_cut, row_index
from cluster.shard.model.purge_summary import (
    NO_FLOOR,
    NOTHING_PURGED,
    Markers,
    PurgeBounds,
    PurgeRecord,
    merge_floors,
    merge_markers,
    without_spaces,
)
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.changed_documents import ChangedDocuments
from cluster.shard.persistence.erased_history import erase_ahead, erased_through, erases, is_erasure
from cluster.shard.persistence.history_scan import scan_since
from cluster.shard.persistence.history_truncation import HistoryTruncator
from cluster.shard.persistence.last_rows import as_first
from cluster.shard.persistence.split_data import NO_HEIR, MayDelete, SplitChild, SplitCleanup, SplitStaging
from cluster.shard.storage import keys
from cluster.shard.storage.checkpoints import (
    NOT_WAITING,
    CheckpointStore,
    PendingWork,
    erase_checkpoints,
    initialize_checkpoints,
)
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.history import HistoryStore, erase_history
from cluster.shard.storage.log import ShardLog, erase_log, found_log

Piece = tuple[bytes, bytes]
"""The stored name and body of a checkpoint or a history row."""
ERASED_MAX = 256
"""The number of documents that one slice examines when the history from before a base is deleted."""
_YES = b"\x01"


class ShardMetadata(Struct, frozen=True, array_like=True):
    """The shard-wide state that is stored alongside the documents, because replay does not start at the first entry.

    now_ms: the shard's time.
    replay_point: the entry after which replay starts, or 0 for the start of the log.
    log_outline: the size of the log, if there is a replay point.
    """

    now_ms: int = 0
    replay_point: int = 0
    log_outline: Outline = ()


class PartialSnapshot(Struct, frozen=True, array_like=True):
    """The stored progress of an incoming snapshot, which is written alongside the replica's current checkpoints.

    point: every checkpoint includes all entries up to this index, and replay starts after it.
    through: no checkpoint includes a later entry than this.
    after: all checkpoints up to this name have arrived. It is empty until the first checkpoint arrives.
    interval_end: documents from this key hash onward may be missing, because a sender had split the shard. 0 if no sender has
    reported its hash range.
    doubted: whether any sender's checkpoints may be incorrect, because the sender had a divergence that was not resolved yet.
    """

    generation: int
    point: LogIndex
    through: LogIndex
    after: bytes
    interval_end: int = 0
    doubted: bool = False


class MissingHistory(Struct, frozen=True, array_like=True):
    """The document history that a replica is missing.

    It consists of the rows from the log entries in (first, last] whose stored names follow `after`.

    until_ms: an upper bound on the timestamps of these entries, or 0 if it is unknown.
    """

    first: LogIndex
    last: LogIndex
    after: bytes
    until_ms: int = 0


class StoredShard:
    """One replica's checkpoints, history and log on disk, with the progress of snapshots and history transfers.

    opened_at: the entry after which this process began to apply the log to the current checkpoints.
    partial: the progress of an unfinished snapshot, if any.
    lacking: the history that must be fetched, if any.
    changed: the only documents whose history is missing, if they are known.
    damaged: why the current set of checkpoints is unusable, or empty if it is usable.
    leaving: the remaining data of documents that a split has moved, if any.
    old_history: maintains the starting checkpoints of truncated histories. None if all histories are complete.
    copied_through: the state up to this entry was copied from an unverified leader, so this replica cannot confirm it
    independently.
    fuzzy_through: until this entry is applied, the replay after a snapshot can recreate a document that was purged.
    has_corrupt_history: whether a transfer has met a corrupt history row since the start.
    asked_in_vain: whether repeated requests to the peers for the missing history have failed.
    history_arrivals: a counter that increases whenever missing history may have arrived.
    inherits_until_ms: a time on the node's clock. After a split, this replica assumes until then that the local replica of the
    parent shard is handing over the missing history.
    """

    __slots__ = (
        "_cache",
        "_collected",
        "_cut",
        "_files",
        "_history",
        "_log",
        "_programs",
        "_records",
        "_replay_point",
        "_stale_after",
        "asked_in_vain",
        "changed",
        "copied_through",
        "damaged",
        "fuzzy_through",
        "has_corrupt_history",
        "history_arrivals",
        "inherits_until_ms",
        "lacking",
        "leaving",
        "old_history",
        "opened_at",
        "partial",
    )

    def __init__(
        self,
        records: CheckpointStore,
        history: HistoryStore,
        log: ShardLog,
        cache: DocumentCache,
        programs: ProgramCache,
        files: Files,
    ) -> None:
        self._programs = programs
        self._files = files
        self._records = records
        self._history = history
        self._log = log
        self._cache = cache

        point = LogIndex(self.metadata().replay_point)
        if point > min(cache.written_through, log.last_index):
            point = LogIndex(0)
        self._replay_point = point
        self.opened_at = self.replay_point

        self.partial = self._load_partial()
        self.lacking = self._load_lacking()
        self.changed: ChangedDocuments | None = None
        self._collected: ChangedDocuments | None = None
        cache.note_history(is_awaited=self.lacking is not None)
        self.copied_through = self._load_copied()
        self.fuzzy_through = self._load_fuzzy()
        self.has_corrupt_history = False
        self.asked_in_vain = False
        self.history_arrivals = 0
        self.inherits_until_ms = 0.0

        self.damaged = self._load_damage()
        self.leaving = self._load_leaving()
        self._stale_after: DocumentId | None = None
        self._cut = self._load_cut()
        self.old_history = HistoryTruncator(cache, history) if self._cut else None

    @property
    def history(self) -> HistoryStore:
        """The store of the documents' commands and their results."""
        return self._history

    @property
    def replay_point(self) -> LogIndex:
        """The entry after which replay starts. The log retains earlier entries only for other replicas."""
        return max(self._replay_point, self._log.snapshot.index)

    @property
    def expects_history(self) -> bool:
        """Whether history is missing but is likely to arrive."""
        return self.lacking is not None and not self.asked_in_vain

    @property
    def clears(self) -> bool:
        """Whether the cleanup of the last split is unfinished. The next split must wait for it."""
        return self.leaving is not None

    @property
    def newest_entry(self) -> LogIndex:
        """The latest entry in the log or in any checkpoint. After a snapshot, checkpoints can be ahead of the log."""
        return max(self._log.last_index, LogIndex(0) if self.lacking is None else self.lacking.last)

    @property
    def ahead_of_log(self) -> bool:
        """Whether the checkpoints may include entries that are not in the log.

        Only `lacking` records this, so it is kept until the log has caught up.
        """
        return self.newest_entry > self._log.last_index

    def metadata(self) -> ShardMetadata:
        body = self._records.metadata()
        return ShardMetadata() if body is None else msgspec.msgpack.decode(body, type=ShardMetadata)

    def save_metadata(self, metadata: ShardMetadata, turn: ReadyBuilder) -> None:
        self._replay_point = LogIndex(metadata.replay_point)
        self._records.put_metadata(turn.batch, msgspec.msgpack.encode(metadata))

    def read_archive_progress(self) -> ArchiveProgress:
        """Return the archiving progress that this replica last stored. If it is unreadable, nothing counts as archived."""
        try:
            body = self._records.transfer_note(keys.SHARD_ARCHIVED)
            return ArchiveProgress() if body is None else msgspec.msgpack.decode(body, type=ArchiveProgress)
        except (StorageDamaged, msgspec.DecodeError):
            return ArchiveProgress()

    def note_archived(self, archived: ArchiveProgress, batch: Batch) -> None:
        self._records.put_transfer_note(batch, keys.SHARD_ARCHIVED, msgspec.msgpack.encode(archived))

    def note_cut(self, batch: Batch) -> None:
        """Record that histories may be truncated. They then need `old_history` permanently, even if the settings change."""
        if not self._cut:
            self._cut = True
            self._records.put_transfer_note(batch, keys.SHARD_CUT, _YES)
            self.old_history = HistoryTruncator(self._cache, self._history)

    def _load_cut(self) -> bool:
        try:
            return self._records.transfer_note(keys.SHARD_CUT) is not None
        except StorageDamaged:
            return True

    # -- large files -------------------------------------------------------------------------------------------------

    def names_file(self, hash: str) -> bool:
        """Whether any document references a large file, in the live generation or in one that is being received."""
        arriving = () if self.partial is None else (self.partial.generation,)
        return any(self._records.names_file(generation, hash) for generation in (self._cache.generation, *arriving))

    def named_files(self, after: bytes, limit: int) -> tuple[dict[str, int], bytes]:
        """See `CheckpointStore.files`."""
        return self._records.files(self._cache.generation, after, limit)

    # -- splits ------------------------------------------------------------------------------------------------------

    def prepare(self, split: Split) -> SplitStaging:
        """Start copying the documents that a planned split moves."""
        staging = SplitStaging(split, self._cache.interval[1], self._records, self._records.beside(split.child), self._cache)
        self._cache.report_changes(staging.note)
        return staging

    def narrow(self, interval: Interval, heir: ShardId, applied: LogIndex, batch: Batch) -> None:
        """Shrink the hash range and start deleting the data outside it. Its history goes to `heir`, unless that is NO_HEIR."""
        whole_through = applied if self.lacking is None else min(applied, self.lacking.first)
        if self.leaving is not None:
            whole_through = min(whole_through, self.leaving.heir.whole_through)
        left = SplitChild(heir, self._cache.interval[1], whole_through)

        self._cache.report_changes(None)
        for live in self._cache.unsaved.values():  # the index may list files that their stored checkpoints do not
            if live.stored_waiting.files and not interval[0] <= key_hash(*live.id) < interval[1]:
                named = PendingWork(files=live.stored_waiting.files)
                self._records.index(batch, self._cache.generation, live.id, named, NOT_WAITING)
                self._files.doubt(named.files, ())

        self._cache.narrow(interval)
        self._records.interval = interval
        self._records.put_transfer_note(batch, keys.SHARD_LEAVING, msgspec.msgpack.encode(left))
        if self._cut and heir != NO_HEIR:
            self._records.beside(heir).put_transfer_note(batch, keys.SHARD_CUT, _YES)
        if self.copied_through and heir != NO_HEIR:
            self._records.beside(heir).put_transfer_note(batch, keys.SHARD_COPIED, msgspec.msgpack.encode(self.copied_through))
        inherited = PurgeRecord(self._cache.purged.floors, erased=self._cache.purged.erased)
        if inherited != NOTHING_PURGED and heir != NO_HEIR:
            self._records.beside(heir).put_transfer_note(batch, keys.SHARD_PURGED, msgspec.msgpack.encode(inherited))

        self.leaving = SplitCleanup(left, self._records, self._history)
        if self.lacking is not None:
            self.leaving.gaps_through = self.lacking.last

    def clear_away(self, batch: Batch, may_delete: MayDelete) -> None:
        """Clean up the next slice of the data that a split has moved. Raises StorageDamaged."""
        assert self.leaving is not None, "a split has left data to clean up"
        if self.leaving.step(self._cache.generation, self._cache.interval, self._cache.indexer, batch, may_delete):
            self.leaving = None
            self._records.interval = None

    def erase_own_history(self, shard: ShardId, end: int, batch: Batch) -> None:
        """Delete the history before a base replaces the hashes up to `end`, but keep the rows that a child has yet to inherit.

        During a handover, this deletes only the first slice. `erase_stale_history` deletes the rest.
        """
        if self.leaving is None or end > self._cache.interval[1]:
            self._erase_all_history(shard, batch)
        else:
            self._stale_after = None
            self._erase_slice(shard, max(self._cache.interval[1], self.leaving.heir.stale_end), batch)

    @property
    def has_stale_history(self) -> bool:
        """Whether history from before a base remains. No entry may be applied meanwhile, or its rows would be deleted too."""
        return self.leaving is not None and self.leaving.heir.stale_end > 0

    def erase_stale_history(self, shard: ShardId, batch: Batch) -> None:
        """Delete the next slice of the history from before a base. After a restart, the scan starts over."""
        assert self.leaving is not None, "only a handover delays the deletion"
        self._erase_slice(shard, self.leaving.heir.stale_end, batch)

    def _erase_slice(self, shard: ShardId, end: int, batch: Batch) -> None:
        leaving = self.leaving
        assert leaving is not None, "only a handover delays the deletion"
        try:
            after = self._history.delete_except(batch, lambda each: key_hash(*each) >= end, self._stale_after, ERASED_MAX)
        except StorageDamaged:
            self._erase_all_history(shard, batch)
            return
        self._stale_after = after
        stale_end = 0 if after is None else end
        if stale_end != leaving.heir.stale_end:
            leaving.heir = msgspec.structs.replace(leaving.heir, stale_end=stale_end)
            self._records.put_transfer_note(batch, keys.SHARD_LEAVING, msgspec.msgpack.encode(leaving.heir))

    def _erase_all_history(self, shard: ShardId, batch: Batch) -> None:
        """Delete every row, and cancel any handover, because its completion would mark the child's history as complete."""
        if self.leaving is not None:
            self.leaving = self._records.interval = None
            self._records.put_transfer_note(batch, keys.SHARD_LEAVING, None)
        erase_history(shard, batch)

    def _load_leaving(self) -> SplitCleanup | None:
        """Load the cleanup state of the last split. If it is unreadable, assume that data remains for an unknown child."""
        heir = SplitChild(NO_HEIR, 0)
        try:
            body = self._records.transfer_note(keys.SHARD_LEAVING)
            if body is None:
                return None
            heir = msgspec.msgpack.decode(body, type=SplitChild)
        except (StorageDamaged, msgspec.DecodeError):
            pass
        self._records.interval = self._cache.interval
        return SplitCleanup(heir, self._records, self._history)

    # -- sending -----------------------------------------------------------------------------------------------------

    def read(self, generation: int, after: bytes, bytes_max: int) -> list[Piece]:
        """Return the next checkpoints in name order, or an empty list at the end. Raises StorageDamaged."""
        return self._records.scan_all(generation, after, bytes_max)

    def read_history(
        self, lacking: MissingHistory, bytes_max: int, documents: list[bytes] | None = None
    ) -> tuple[list[Piece], bytes, int]:
        """See `read_history`."""
        try:
            return read_history(self._history, lacking, bytes_max, documents)
        except StorageDamaged:
            self.has_corrupt_history = True
            raise

    def read_intact_history(self, lacking: MissingHistory, bytes_max: int) -> tuple[list[Piece], bytes, int]:
        """Like `read_history`, but skip corrupt rows. Raises StorageDamaged if the storage engine cannot read a block."""
        limit = bytes_max
        while limit:
            with suppress(StorageDamaged):
                return self.read_history(lacking, limit)
            limit //= 2
        return [], self._history.next_name(lacking.after), bytes_max

    # -- receiving ---------------------------------------------------------------------------------------------------

    def begin(self, point: LogIndex, turn: ReadyBuilder, applied: int = 0) -> None:
        """Start an empty generation for a snapshot at `point`, erasing the remains of any earlier transfer.

        applied: the entry up to which this replica has written its own history.
        """
        self._collected = ChangedDocuments(LogIndex(applied))
        generation = self._cache.generation + 1
        self._records.drop_generation(turn.batch, generation)
        self._note(PartialSnapshot(generation, point, point, b""), turn.batch)

    def lower(self, point: LogIndex, turn: ReadyBuilder) -> None:
        """Lower the replay point to `point`, because the sender of the remaining checkpoints guarantees only that index."""
        assert self.partial is not None, "a snapshot transfer has started"
        if point < self.partial.point:
            self._note(msgspec.structs.replace(self.partial, point=point), turn.batch)

    def write(
        self,
        pieces: list[Piece],
        through: LogIndex,
        turn: ReadyBuilder,
        interval_end: int = 0,
        doubted: bool = False,
        *,
        owned: Interval = (0, 0),
        last_name: bytes = b"",
    ) -> None:
        """Store the next checkpoints. Raises InvalidName, without changing anything, if a name is invalid or out of order.

        through: the sender's applied index. After a restart, its checkpoints can include later entries.
        interval_end: the end of the hash range of the sender's shard, or 0 if it is unknown.
        doubted: whether the sender's checkpoints may be wrong.
        owned: hashes that the replica will own after the switch, even if it does not own them now.
        last_name: the name up to which the snapshot is then complete, if it is beyond these checkpoints.
        """
        partial = self.partial
        assert partial is not None, "a snapshot transfer has started"
        assert partial.generation != self._cache.generation, "the live generation is not overwritten"
        _check_rising(partial.after, pieces)
        for name, _ in pieces:
            keys.check_checkpoint_name(name)

        for name, body in pieces:
            document = keys.document_of(name)
            if not (self._cache.owns(document.space, document.key) or owned[0] <= key_hash(*document) < owned[1]):
                continue  # the sender has not applied a split yet, and nothing would clean up this checkpoint
            self._records.put_named(turn.batch, partial.generation, name, body)
            changed_at = None  # a tombstone's erasure is always fetched; see `read_history`
            with suppress(StorageDamaged):  # a later use of the checkpoint reports the corruption
                head = decode_head(body)
                through = max(through, LogIndex(head.applied_through))
                if head.alive:
                    self._programs.name_code(head.code_hash, turn.batch)
                    changed_at = head.applied_through

            if self._collected is not None:
                self._collected.add(name, changed_at)
            waiting = waiting_of(body)
            if waiting != NOT_WAITING:
                self._records.index(turn.batch, partial.generation, document, NOT_WAITING, waiting)

        received = pieces[-1][0] if pieces else partial.after
        after = max(last_name, received)
        interval_end = min(filter(None, (partial.interval_end, interval_end)), default=0)
        through = max(partial.through, through)
        doubted = partial.doubted or doubted
        self._note(PartialSnapshot(partial.generation, partial.point, through, after, interval_end, doubted), turn.batch)

    def note_damage(self, what: str, batch: Batch) -> None:
        """Store why the live generation is damaged, so that this survives a restart. An empty reason clears the mark."""
        self.damaged = what
        self._records.put_transfer_note(batch, keys.SHARD_DAMAGED, what.encode() if what else None)

    def note_copied(self, through: LogIndex, batch: Batch) -> None:
        """Record that the state up to an entry came from an unverified leader."""
        self.copied_through = max(self.copied_through, through)
        self._records.put_transfer_note(batch, keys.SHARD_COPIED, msgspec.msgpack.encode(self.copied_through))

    def give_up(self, turn: ReadyBuilder) -> None:
        """Erase an unfinished snapshot."""
        if self.partial is not None:
            self._records.drop_generation(turn.batch, self.partial.generation)
            self._note(None, turn.batch)

    def switch(
        self, meta: SnapshotMeta, metadata: ShardMetadata, *, applied: LogIndex, resets_log: bool, turn: ReadyBuilder
    ) -> None:
        """Make the received generation the live one. If the log does not reach the snapshot, the same batch resets it.

        The history between `applied`, this replica's applied index, and the latest entry in any checkpoint is marked as
        missing.
        """
        partial = self.partial
        assert partial is not None, "a snapshot was received"
        # The checkpoints say nothing about an earlier gap, or about the entries of another timeline.
        is_comparable = self.lacking is None and not partial.doubted and meta.configuration.lineage == self._cache.lineage
        collected = self._collected
        old = self._cache.generation
        self._records.set_generation(turn.batch, partial.generation)
        self._records.drop_generation(turn.batch, old)
        self.save_metadata(metadata, turn)
        self.opened_at = meta.index
        self.fuzzy_through = partial.through
        if resets_log:
            self._log.reset(turn.batch, meta)
        self._cache.switch_generation(partial.generation, meta.configuration.lineage)
        purged = msgspec.structs.replace(self._cache.purged, through=0, fuzzy_through=partial.through)
        self._cache.note_purged(purged, turn.batch)
        self._cache.report_changes(None)
        self._note(None, turn.batch)
        self._lack(applied, max(meta.index, partial.through), metadata.now_ms, turn.batch)
        if self.lacking is not None and is_comparable and collected is not None and collected.covers(applied):
            self.changed = collected

    def adopt_purges(self, floors: dict[str, PurgeBounds], erased: Markers, batch: Batch) -> None:
        """Adopt the floors and markers of an installed snapshot, through which this replica may have skipped purges."""
        floors = merge_floors(self._cache.purged.floors, floors)
        markers = merge_markers(self._cache.purged.erased, erased)
        kept = without_spaces(markers, lambda space: floors.get(space, NO_FLOOR).deleted)
        adopted = PurgeRecord(floors, unswept=tuple(sorted(floors)), erased=kept, fuzzy_through=self.fuzzy_through)
        self._cache.note_purged(adopted, batch)

    def write_history(self, pieces: list[Piece], after: bytes, turn: ReadyBuilder) -> None:
        """Store received history rows, and record progress up to the name `after`. Raises InvalidName without changing
        anything.
        """
        assert self.lacking is not None, "history was requested"
        for name, _ in pieces:
            keys.check_history_name(name)
        if pieces:
            self.asked_in_vain = False
        last = None
        erased = LogIndex(0)
        begun = True
        for name, body in pieces:
            document = keys.history_document_of(name)
            if document != last:
                last = document
                erased = LogIndex(0)
                begun = True
                with suppress(StorageDamaged):  # a later read of that history reports the corruption
                    erased = erased_through(self._history, document)
                    begun = self._history.first(document) is not None
            if row_index(_row_of(body)) <= self.lacking.first:
                if begun and not (row_index(_row_of(body)) > erased and is_erasure(_row_of(body))):
                    continue  # the common case: this replica already has the row
                body = body[: keys.HISTORY_COUNT_BYTES] + as_first(_row_of(body))
            # The sender may not have applied a split or an erasure yet.
            if self._cache.owns(document.space, document.key) and row_index(_row_of(body)) >= erased:
                if erases(_row_of(body)):
                    self._history.erase_before(turn.batch, document, *keys.history_position(name))
                if is_erasure(_row_of(body)):
                    erase_ahead(self._history, turn.batch, document, keys.history_position(name), row_index(_row_of(body)))
                if is_cut(_row_of(body)) and not decode_first_row(_row_of(body)).record:
                    self.note_cut(turn.batch)
                self._history.put_named(turn.batch, name, body)
                self._name_code(_row_of(body), turn.batch)
        self._note_lacking(msgspec.structs.replace(self.lacking, after=after), turn.batch)

    def _name_code(self, body: bytes, batch: Batch) -> None:
        """Request the code that a history row refers to. Replay needs it, even if no checkpoint or deployment still refers to
        it.
        """
        with suppress(StorageDamaged):  # a later read of that history reports the corruption
            row = decode_first_row(body)
            codes = [command.code_hash for command in row.commands]
            codes += [head.code_hash for head in map(decode_head, filter(None, (row.record, row.later))) if head.alive]
            for code_hash in filter(None, codes):
                self._programs.name_code(code_hash, batch)

    def replace_history(self, document: DocumentId, isolation: Isolation, applied: LogIndex, batch: Batch) -> None:
        """Delete a document's history from an isolated command's entry onward, and mark it to be fetched from peers."""
        epoch, index = isolation.before
        self._history.cut(batch, document, epoch, index + 1)
        self._lack(LogIndex(isolation.index - 1), applied, 0, batch)

    def lack_next(self, turn: ReadyBuilder) -> None:
        """Extend the missing range by an entry that only the shard's other replicas have, so that all history must come from
        them.
        """
        assert self.lacking is not None, "some history is missing"
        self._lack(self.lacking.first, LogIndex(self.lacking.last + 1), self.lacking.until_ms, turn.batch)

    def lack_only(self, first: LogIndex, last: LogIndex, turn: ReadyBuilder) -> None:
        """Narrow the missing range to (first, last], because the rest was handed over. This replica can now serve the rest."""
        assert self.lacking is not None, "some history is missing"
        first = max(first, self.lacking.first)
        last = min(last, self.lacking.last)
        self._note_lacking(msgspec.structs.replace(self.lacking, first=first, last=last) if first < last else None, turn.batch)

    def history_complete(self, turn: ReadyBuilder) -> None:
        """Record that this replica has all the history that its peers have."""
        self._note_lacking(None, turn.batch)

    def lacks_only_older(self, before_ms: float) -> bool:
        """Whether all missing history is older than `before_ms`."""
        return self.lacking is not None and 0 < self.lacking.until_ms < before_ms

    def _lack(self, first: LogIndex, last: LogIndex, until_ms: int, batch: Batch) -> None:
        """Mark a range of history as missing. It is merged with any earlier range, so rows that already arrived are fetched
        again.
        """
        before = self.lacking
        self.changed = None
        if before is not None:
            first = min(first, before.first)
            last = max(last, before.last)
        if first < last:
            self._note_lacking(MissingHistory(first, last, b"", until_ms), batch)

    def _note(self, partial: PartialSnapshot | None, batch: Batch) -> None:
        self.partial = partial
        if partial is None:
            self._collected = None
        body = None if partial is None else msgspec.msgpack.encode(partial)
        self._records.put_transfer_note(batch, keys.SHARD_PARTIAL, body)

    def _note_lacking(self, lacking: MissingHistory | None, batch: Batch) -> None:
        self.lacking = lacking
        if lacking is None:
            self.changed = None
        self.history_arrivals += 1
        self._cache.note_history(is_awaited=lacking is not None)
        purged = self._cache.purged  # the rows may come from a peer that has not applied a purge
        self._cache.note_purged(msgspec.structs.replace(purged, unswept=tuple(sorted(purged.floors))), batch)
        body = None if lacking is None else msgspec.msgpack.encode(lacking)
        self._records.put_transfer_note(batch, keys.SHARD_LACKING, body)

    def _load_partial(self) -> PartialSnapshot | None:
        """Load a snapshot's progress. Return None, which restarts the transfer, if it is unreadable or not for the next
        generation.
        """
        try:
            body = self._records.transfer_note(keys.SHARD_PARTIAL)
            partial = None if body is None else msgspec.msgpack.decode(body, type=PartialSnapshot)
        except (StorageDamaged, msgspec.DecodeError):
            return None
        return partial if partial is not None and partial.generation == self._cache.generation + 1 else None

    def _load_damage(self) -> str:
        try:
            body = self._records.transfer_note(keys.SHARD_DAMAGED)
        except StorageDamaged as error:
            return error.message
        return "" if body is None else body.decode(errors="replace")

    def _load_copied(self) -> LogIndex:
        """Load `copied_through`. If it is unreadable, all current state counts as a copy."""
        try:
            body = self._records.transfer_note(keys.SHARD_COPIED)
            return LogIndex(0 if body is None else msgspec.msgpack.decode(body, type=int))
        except (StorageDamaged, msgspec.DecodeError):
            return self.newest_entry

    def _load_fuzzy(self) -> LogIndex:
        """Load `fuzzy_through`. After a snapshot that release 0.8 has installed, only the missing history records it."""
        through = self._cache.purged.fuzzy_through
        if through <= self._cache.written_through:
            through = 0  # the checkpoints include the whole replay
        return LogIndex(max(through, 0 if self.lacking is None else self.lacking.last))

    def _load_lacking(self) -> MissingHistory | None:
        """Load the range of missing history. If it is unreadable, all history from before the start of the log is fetched."""
        try:
            body = self._records.transfer_note(keys.SHARD_LACKING)
            return None if body is None else msgspec.msgpack.decode(body, type=MissingHistory)
        except (StorageDamaged, msgspec.DecodeError):
            return MissingHistory(LogIndex(0), self._log.snapshot.index, b"")


def read_history(
    history: HistoryStore, lacking: MissingHistory, bytes_max: int, documents: list[bytes] | None = None
) -> tuple[list[Piece], bytes, int]:
    """Return the next rows that a peer is missing, the name after which to continue, and the number of bytes read.

    An empty name means that no rows follow. Raises StorageDamaged. Three kinds of rows outside the requested range are
    included:

    - A later row at which a history was truncated, which shows that the requested rows and all earlier ones are deleted.
    - The row just before a document's requested rows, which the peer is missing if it was offline when the row was restored
      from the archive.
    - Every erasure, which may have existed only in the archive when the peer requested its entry. It is a first row.

    documents: see `scan_since`.
    """
    rows: list[Piece] = []
    before: Piece | None = None
    looked_at, through, read_bytes = scan_since(history, lacking.first, lacking.after, bytes_max, documents)

    for piece in looked_at:
        row = _row_of(piece[1])
        index = row_index(row)
        if index <= lacking.first and not is_erasure(row):
            before = piece
            continue
        if before is not None and keys.history_document_of(before[0]) == keys.history_document_of(piece[0]):
            rows.append(before)
        before = None
        if index <= lacking.last or is_cut(row):
            rows.append(piece)

    if before is not None and before[0] == through:
        rows.append(before)  # the rows that follow it are in the next chunk
    return rows, through, read_bytes


def found_stored(
    shard: ShardId,
    generation: int,
    hard_state: HardState,
    meta: SnapshotMeta,
    now_ms: int,
    history_last: LogIndex,
    batch: Batch,
) -> None:
    """Write the initial state of a child shard's replica.

    Its checkpoints are already stored, and its history up to `history_last` arrives later.
    """
    found_log(shard, hard_state, meta, batch)
    metadata = ShardMetadata(now_ms)
    lacking = MissingHistory(LogIndex(0), history_last, b"", now_ms)
    initialize_checkpoints(shard, generation, msgspec.msgpack.encode(metadata), msgspec.msgpack.encode(lacking), batch)


def erase_stored(shard: ShardId, batch: Batch) -> None:
    """Erase all stored data of a shard, readable or not, because this node no longer hosts a replica of it."""
    erase_log(shard, batch)
    erase_checkpoints(shard, batch)
    erase_history(shard, batch)


def _row_of(body: bytes) -> bytes:
    """Return a stored history row without its leading command count."""
    return body[keys.HISTORY_COUNT_BYTES :]


def _check_rising(after: bytes, pieces: list[Piece]) -> None:
    for name, _ in pieces:
        if name <= after:
            raise InvalidName(f"checkpoint {name!r} is out of order: it must follow {after!r}")
        after = name
