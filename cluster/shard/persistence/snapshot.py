"""The stored state of a replica as a whole, for snapshots.

It is read in pieces for another replica. The receiver writes the pieces into a new generation of keys, and then switches to
that generation in one small batch. `cluster.core.snapshot.transfers` sends the pieces.

Each batch that stores pieces also notes how far the transfer is, so it can be resumed after any crash: `partial` describes the
generation that is being received, `lacking` the history that did not come with the records.

Invariant: beside the live generation there is at most one other. `partial` describes it, or it is erased before it is used.
"""

from __future__ import annotations

from contextlib import suppress

import msgspec
from msgspec import Struct

from cluster.errors import InvalidName, StorageDamaged
from cluster.ids import DocumentId, LogIndex, ShardId
from cluster.raft.messages import HardState, SnapshotMeta
from cluster.shard.archived import Archived
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.document import decode_head, waiting_of
from cluster.shard.model.entries import Isolation, decode_first_row, is_cut, row_index
from cluster.shard.model.files import Files
from cluster.shard.model.program_cache import ProgramCache
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.erased_history import erase_ahead, erased_through, erases, is_erasure
from cluster.shard.persistence.last_rows import as_first
from cluster.shard.persistence.old_history import OldHistory
from cluster.shard.persistence.split_data import NO_HEIR, HeirOf, SplitChild, SplitLeftovers, SplitStaging
from cluster.shardmap.hashing import Interval, key_hash
from cluster.shardmap.map import Split
from cluster.storage import keys
from cluster.storage.engine import Batch
from cluster.storage.history import HistoryStore, erase_history
from cluster.storage.log import ShardLog, erase_log, found_log
from cluster.storage.records import NOT_WAITING, RecordStore, Waiting, erase_records, found_records

Piece = tuple[bytes, bytes]
"""(stored name, body) of a record or a history row."""
_YES = b"\x01"


class ShardMetadata(Struct, frozen=True, array_like=True):
    """What a shard stores beside its documents: its time, which never decreases, for when the log is cut."""

    now_ms: int = 0


class Partial(Struct, frozen=True, array_like=True):
    """A generation that is being received.

    point: every record in it contains all entries up to here; replay begins after it. through: no record contains a later entry
    than this. after: all records up to this name have arrived; b"" before the first. interval_end: documents from this key
    hash on may be missing, because some sender had split the shard; 0 if no sender has said its interval. doubted: some
    sender did not know whether its records are right.
    """

    generation: int
    point: LogIndex
    through: LogIndex
    after: bytes
    interval_end: int = 0
    doubted: bool = False


class Lacking(Struct, frozen=True, array_like=True):
    """History that is missing here: rows of the entries first < index <= last whose names follow `after`.

    until_ms: none of these entries has a later time; 0 if that is unknown.
    """

    first: LogIndex
    last: LogIndex
    after: bytes
    until_ms: int = 0


class StoredShard:
    """One replica's records, history and log on disk.

    partial: an unfinished snapshot; None if there is none. lacking: history that must be fetched; None if none. damaged: why
    the live generation cannot be used; empty if it can. leaving: leftovers of documents that left with a split; None if none.
    old_history: keeps what histories without a beginning need; None if all are whole.

    asked_in_vain: whether the other replicas have not given the lacking history for a while. inherits_until_ms: the old shard
    on this node counts as handing it over until then, by this node's clock.
    """

    __slots__ = (
        "_cache",
        "_cut",
        "_files",
        "_history",
        "_log",
        "_programs",
        "_records",
        "asked_in_vain",
        "damaged",
        "inherits_until_ms",
        "lacking",
        "leaving",
        "old_history",
        "partial",
    )

    def __init__(
        self,
        records: RecordStore,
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
        self.partial = self._load_partial()
        self.lacking = self._load_lacking()
        cache.awaits_history = self.lacking is not None
        self.asked_in_vain = False
        self.inherits_until_ms = 0.0
        self.damaged = self._load_damage()
        self.leaving = self._load_leaving()
        self._cut = self._load_cut()
        self.old_history = OldHistory(cache, history) if self._cut else None

    @property
    def history(self) -> HistoryStore:
        """The commands of the shard's documents, and their results."""
        return self._history

    @property
    def expects_history(self) -> bool:
        """Whether history is lacking that is likely to come."""
        return self.lacking is not None and not self.asked_in_vain

    @property
    def clears(self) -> bool:
        """Whether the next split has to wait for the leftovers. If these wait for another shard, it takes them over."""
        return self.leaving is not None and not self.leaving.waits

    @property
    def newest_entry(self) -> LogIndex:
        """The newest entry that the log or a record has. After a snapshot, records can be ahead of the log."""
        return max(self._log.last_index, LogIndex(0) if self.lacking is None else self.lacking.last)

    @property
    def ahead_of_log(self) -> bool:
        """Whether records can have entries that the log lacks. Only `lacking` tells so, and it stays until the log
        has caught up."""
        return self.newest_entry > self._log.last_index

    def metadata(self) -> ShardMetadata:
        body = self._records.metadata()
        return ShardMetadata() if body is None else msgspec.msgpack.decode(body, type=ShardMetadata)

    def save_metadata(self, metadata: ShardMetadata, turn: ReadyBuilder) -> None:
        self._records.put_metadata(turn.batch, msgspec.msgpack.encode(metadata))

    def archived(self) -> Archived:
        """How far the shard is in the archive, as this replica last knew. If that cannot be read, nothing is."""
        try:
            body = self._records.transfer_note(keys.SHARD_ARCHIVED)
            return Archived() if body is None else msgspec.msgpack.decode(body, type=Archived)
        except (StorageDamaged, msgspec.DecodeError):
            return Archived()

    def note_archived(self, archived: Archived, batch: Batch) -> None:
        self._records.put_transfer_note(batch, keys.SHARD_ARCHIVED, msgspec.msgpack.encode(archived))

    def note_cut(self, batch: Batch) -> None:
        """Histories may lack their beginning from now on. They need `old_history` for good, whatever the settings say later."""
        if not self._cut:
            self._cut = True
            self._records.put_transfer_note(batch, keys.SHARD_CUT, _YES)
            self.old_history = OldHistory(self._cache, self._history)

    def _load_cut(self) -> bool:
        try:
            return self._records.transfer_note(keys.SHARD_CUT) is not None
        except StorageDamaged:
            return True

    # -- large files -------------------------------------------------------------------------------------------------

    def names_file(self, hash: str) -> bool:
        """Whether a document names a large file, in the present generation or in one that arrives."""
        arriving = () if self.partial is None else (self.partial.generation,)
        return any(self._records.names_file(generation, hash) for generation in (self._cache.generation, *arriving))

    def named_files(self, after: bytes, limit: int) -> tuple[dict[str, int], bytes]:
        """See RecordStore.files."""
        return self._records.files(self._cache.generation, after, limit)

    # -- splits ------------------------------------------------------------------------------------------------------

    def prepare(self, split: Split) -> SplitStaging:
        """Begin to copy the documents that a planned split moves."""
        staging = SplitStaging(split, self._cache.interval[1], self._records, self._records.beside(split.child), self._cache)
        self._cache.on_change = staging.note
        return staging

    def narrow(self, interval: Interval, heir: ShardId, applied: LogIndex, batch: Batch) -> None:
        """Own less than before, and begin to clear the rest. `heir` gets its history, unless it is NO_HEIR."""
        whole_through = applied if self.lacking is None else min(applied, self.lacking.first)
        if self.leaving is not None:
            whole_through = min(whole_through, self.leaving.heir.whole_through)
        left = SplitChild(heir, self._cache.interval[1], whole_through)
        self._cache.on_change = None
        for live in self._cache.unsaved.values():  # their stored records may lack what the index has already
            if live.stored_waiting.files and not interval[0] <= key_hash(*live.id) < interval[1]:
                named = Waiting(files=live.stored_waiting.files)
                self._records.index(batch, self._cache.generation, live.id, named, NOT_WAITING)
                self._files.doubt(named.files, ())
        self._cache.narrow(interval)
        self._records.interval = interval
        self._records.put_transfer_note(batch, keys.SHARD_LEAVING, msgspec.msgpack.encode(left))
        if self._cut and heir != NO_HEIR:
            self._records.beside(heir).put_transfer_note(batch, keys.SHARD_CUT, _YES)
        self.leaving = SplitLeftovers(left, self._records, self._history)
        if self.lacking is not None:
            self.leaving.gaps_through = self.lacking.last

    def clear_away(self, batch: Batch, heir_of: HeirOf) -> None:
        """Clear the next slice of what left with a split. Raises StorageDamaged."""
        assert self.leaving is not None, "something is left"
        if self.leaving.step(self._cache.generation, self._cache.interval, batch, heir_of):
            self.leaving = None
            self._records.interval = None

    def _load_leaving(self) -> SplitLeftovers | None:
        """If the note cannot be read, something may be left, but it is unknown for which shard."""
        heir = SplitChild(NO_HEIR, 0)
        try:
            body = self._records.transfer_note(keys.SHARD_LEAVING)
            if body is None:
                return None
            heir = msgspec.msgpack.decode(body, type=SplitChild)
        except (StorageDamaged, msgspec.DecodeError):
            pass
        self._records.interval = self._cache.interval
        return SplitLeftovers(heir, self._records, self._history)

    # -- sending -----------------------------------------------------------------------------------------------------

    def read(self, generation: int, after: bytes, bytes_max: int) -> list[Piece]:
        """The next records in the order of their names; empty at the end. Raises StorageDamaged."""
        return self._records.scan_all(generation, after, bytes_max)

    def read_history(self, lacking: Lacking, bytes_max: int) -> tuple[list[Piece], bytes, int]:
        """The next rows that are `lacking`, the last name that was read, and how many bytes were read. An empty name means that
        nothing follows. Raises StorageDamaged.

        Later rows come too if histories were cut there. They tell that what is lacking, and what was before it, is deleted. The
        row before those of a document also comes: if the archive gave it back while the other replica was away, it lacks that.
        So does every erasure: when the other replica asked for its entry, only the archive may have had it.
        """
        looked_at = self._history.scan_all(lacking.after, bytes_max)
        rows: list[Piece] = []
        before: Piece | None = None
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
        if before is not None:
            rows.append(before)  # what follows is read next
        read_bytes = sum(len(name) + len(body) for name, body in looked_at)
        return rows, looked_at[-1][0] if looked_at else b"", read_bytes

    # -- receiving ---------------------------------------------------------------------------------------------------

    def begin(self, point: LogIndex, turn: ReadyBuilder) -> None:
        """Start an empty generation for a snapshot that stands at `point`. Erases what an earlier transfer left."""
        generation = self._cache.generation + 1
        self._records.drop_generation(turn.batch, generation)
        self._note(Partial(generation, point, point, b""), turn.batch)

    def lower(self, point: LogIndex, turn: ReadyBuilder) -> None:
        """Replay must begin at `point` if that is earlier, because the sender of the remaining records stands only there."""
        assert self.partial is not None, "a generation was begun"
        if point < self.partial.point:
            self._note(msgspec.structs.replace(self.partial, point=point), turn.batch)

    def write(
        self, pieces: list[Piece], through: LogIndex, turn: ReadyBuilder, interval_end: int = 0, doubted: bool = False
    ) -> None:
        """Add the next records. Raises InvalidName, and changes nothing, if a name is not a document's or not in order.

        through: what the sender has applied. After a restart its records can have later entries. interval_end: of the
        sender's shard; 0 if that is unknown. doubted: whether the sender's records may be wrong.
        """
        partial = self.partial
        assert partial is not None, "a generation was begun"
        assert partial.generation != self._cache.generation, "the live generation is not overwritten"
        _check_rising(partial.after, pieces)
        for name, _ in pieces:
            keys.check_record_name(name)
        for name, body in pieces:
            document = keys.document_of(name)
            if not self._cache.owns(document.space, document.key):
                continue  # the sender has not applied a split yet, and nothing would clear this record away
            self._records.put_named(turn.batch, partial.generation, name, body)
            with suppress(StorageDamaged):  # whoever uses the record is told
                head = decode_head(body)
                through = max(through, LogIndex(head.applied_through))
                if head.alive:
                    self._programs.name_code(head.code_hash, turn.batch)
            waiting = waiting_of(body)
            if waiting != NOT_WAITING:
                self._records.index(turn.batch, partial.generation, document, NOT_WAITING, waiting)
        after = pieces[-1][0] if pieces else partial.after
        interval_end = min(filter(None, (partial.interval_end, interval_end)), default=0)
        through, doubted = max(partial.through, through), partial.doubted or doubted
        self._note(Partial(partial.generation, partial.point, through, after, interval_end, doubted), turn.batch)

    def note_damage(self, what: str, batch: Batch) -> None:
        """Store why the live generation is damaged, so that it is known after a restart. Empty: it is not damaged any more."""
        self.damaged = what
        self._records.put_transfer_note(batch, keys.SHARD_DAMAGED, what.encode() if what else None)

    def give_up(self, turn: ReadyBuilder) -> None:
        """Erase an unfinished snapshot."""
        if self.partial is not None:
            self._records.drop_generation(turn.batch, self.partial.generation)
            self._note(None, turn.batch)

    def switch(
        self, meta: SnapshotMeta, metadata: ShardMetadata, *, applied: LogIndex, resets_log: bool, turn: ReadyBuilder
    ) -> None:
        """Make the received generation the live one. If the log does not reach the snapshot, the same batch resets it. The
        history between `applied`, the last entry that this replica applied, and the newest entry in a record is lacking now.
        """
        partial = self.partial
        assert partial is not None, "a generation was received"
        old = self._cache.generation
        self._records.set_generation(turn.batch, partial.generation)
        self._records.drop_generation(turn.batch, old)
        self.save_metadata(metadata, turn)
        if resets_log:
            self._log.reset(turn.batch, meta)
        self._cache.switch_generation(partial.generation, meta.configuration.lineage)
        self._cache.on_change = None
        self._note(None, turn.batch)
        self._lack(applied, max(meta.index, partial.through), metadata.now_ms, turn.batch)

    def write_history(self, pieces: list[Piece], after: bytes, turn: ReadyBuilder) -> None:
        """Add history, and note that everything up to the name `after` has arrived. Raises InvalidName, and changes nothing."""
        assert self.lacking is not None, "history was asked for"
        for name, _ in pieces:
            keys.check_history_name(name)
        last, erased, begun = None, LogIndex(0), True
        for name, body in pieces:
            document = keys.history_document_of(name)
            if document != last:
                last, erased, begun = document, LogIndex(0), True
                with suppress(StorageDamaged):  # whoever reads that history is told
                    erased = erased_through(self._history, document)
                    begun = self._history.first(document) is not None
            if row_index(_row_of(body)) <= self.lacking.first:
                if begun and not (row_index(_row_of(body)) > erased and is_erasure(_row_of(body))):
                    continue  # the usual case: it is here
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
        """Have the code of a history row fetched. A replay needs it, and no record or timeline may name it any more."""
        with suppress(StorageDamaged):  # whoever reads that history is told
            row = decode_first_row(body)
            codes = [command.code_hash for command in row.commands]
            codes += [head.code_hash for head in map(decode_head, filter(None, (row.record, row.later))) if head.alive]
            for code_hash in filter(None, codes):
                self._programs.name_code(code_hash, batch)

    def replace_history(self, document: DocumentId, isolation: Isolation, applied: LogIndex, batch: Batch) -> None:
        """Delete a document's history from the entry of an isolated command on, and have it fetched from other replicas."""
        epoch, index = isolation.before
        self._history.cut(batch, document, epoch, index + 1)
        self._lack(LogIndex(isolation.index - 1), applied, 0, batch)

    def lack_next(self, turn: ReadyBuilder) -> None:
        """Lack one more entry, which only the shard's other replicas have. So all of the history must come from them."""
        assert self.lacking is not None, "some is lacking"
        self._lack(self.lacking.first, LogIndex(self.lacking.last + 1), self.lacking.until_ms, turn.batch)

    def lack_only(self, first: LogIndex, last: LogIndex, turn: ReadyBuilder) -> None:
        """The history of all entries but first < index <= last was handed over. Replicas that lack it can get it here now."""
        assert self.lacking is not None, "some is lacking"
        first, last = max(first, self.lacking.first), min(last, self.lacking.last)
        self._note_lacking(msgspec.structs.replace(self.lacking, first=first, last=last) if first < last else None, turn.batch)

    def history_complete(self, turn: ReadyBuilder) -> None:
        """All history that other replicas have is here."""
        self._note_lacking(None, turn.batch)

    def lacks_only_older(self, before_ms: float) -> bool:
        """Whether all history that is lacking is older than this."""
        return self.lacking is not None and 0 < self.lacking.until_ms < before_ms

    def _lack(self, first: LogIndex, last: LogIndex, until_ms: int, batch: Batch) -> None:
        """Note lacking history. It is merged with what was lacking before, so rows that arrived already are fetched again."""
        before = self.lacking
        if before is not None:
            first, last = min(first, before.first), max(last, before.last)
        if first < last:
            self._note_lacking(Lacking(first, last, b"", until_ms), batch)

    def _note(self, partial: Partial | None, batch: Batch) -> None:
        self.partial = partial
        body = None if partial is None else msgspec.msgpack.encode(partial)
        self._records.put_transfer_note(batch, keys.SHARD_PARTIAL, body)

    def _note_lacking(self, lacking: Lacking | None, batch: Batch) -> None:
        self.lacking = lacking
        self._cache.awaits_history = lacking is not None
        body = None if lacking is None else msgspec.msgpack.encode(lacking)
        self._records.put_transfer_note(batch, keys.SHARD_LACKING, body)

    def _load_partial(self) -> Partial | None:
        """None if the note cannot be read, or is not about the next generation: then the transfer starts again."""
        try:
            body = self._records.transfer_note(keys.SHARD_PARTIAL)
            partial = None if body is None else msgspec.msgpack.decode(body, type=Partial)
        except (StorageDamaged, msgspec.DecodeError):
            return None
        return partial if partial is not None and partial.generation == self._cache.generation + 1 else None

    def _load_damage(self) -> str:
        try:
            body = self._records.transfer_note(keys.SHARD_DAMAGED)
        except StorageDamaged as error:
            return error.message
        return "" if body is None else body.decode(errors="replace")

    def _load_lacking(self) -> Lacking | None:
        """If the note cannot be read, all history from before the log is fetched."""
        try:
            body = self._records.transfer_note(keys.SHARD_LACKING)
            return None if body is None else msgspec.msgpack.decode(body, type=Lacking)
        except (StorageDamaged, msgspec.DecodeError):
            return Lacking(LogIndex(0), self._log.snapshot.index, b"")


def found_stored(
    shard: ShardId,
    generation: int,
    hard_state: HardState,
    meta: SnapshotMeta,
    now_ms: int,
    history_last: LogIndex,
    batch: Batch,
) -> None:
    """Write the first state of a new shard's replica. Its records are stored already, and its history up to `history_last`
    follows.
    """
    found_log(shard, hard_state, meta, batch)
    metadata, lacking = ShardMetadata(now_ms), Lacking(LogIndex(0), history_last, b"", now_ms)
    found_records(shard, generation, msgspec.msgpack.encode(metadata), msgspec.msgpack.encode(lacking), batch)


def erase_stored(shard: ShardId, batch: Batch) -> None:
    """Erase everything that is stored of a shard, readable or not, because this node has no replica of it any more."""
    erase_log(shard, batch)
    erase_records(shard, batch)
    erase_history(shard, batch)


def _row_of(body: bytes) -> bytes:
    """A stored history row without the count of commands in front of it."""
    return body[keys.HISTORY_COUNT_BYTES :]


def _check_rising(after: bytes, pieces: list[Piece]) -> None:
    for name, _ in pieces:
        if name <= after:
            raise InvalidName(f"record {name!r} does not follow {after!r}")
        after = name
