"""Recovers the usable data of a replica whose log is corrupt, because its checkpoints may be the last copy of the shard.

The checkpoints include all entries up to some index. Corrupt entries up to that index are truncated from the start of the log,
and nothing is lost. A later corrupt entry becomes the end of the log. Checkpoints that were written after that entry are kept,
and are then ahead of the log, as after a snapshot.

Invariant: a salvage never modifies a checkpoint.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass

import msgspec

from cluster.errors import StorageDamaged
from cluster.ids import DocumentId, LogIndex, ReplicaId, ShardId, Term
from cluster.raft.configuration import decode, is_reserved
from cluster.raft.effects import Persist
from cluster.raft.messages import Configuration, HardState, Run, SnapshotMeta
from cluster.shard.archive_progress import ArchiveProgress
from cluster.shard.faults.isolations import Isolations
from cluster.shard.faults.power_loss import AppliedBound
from cluster.shard.indexes.store import IndexStore
from cluster.shard.model.document import CheckpointHead, decode_head
from cluster.shard.model.entries import SPLIT_MARK, SplitEntry, decode_entry, decode_split
from cluster.shard.model.epochs import EPOCHS_SKIPPED
from cluster.shard.persistence.cache import read_purged
from cluster.shard.persistence.snapshot import MissingHistory, ShardMetadata
from cluster.shard.persistence.split_data import SplitChild
from cluster.shard.storage import keys
from cluster.shard.storage.checkpoints import CheckpointStore
from cluster.shard.storage.engine import Batch, Engine
from cluster.shard.storage.history import HistoryStore
from cluster.shard.storage.log import ShardLog, last_stored_entry

SCAN_BYTES = 1024 * 1024


@dataclass(frozen=True, slots=True)
class Unsalvageable:
    """The description of a corrupt replica that cannot be salvaged.

    why: the reason.
    timeline, saved: the latest timeline and the latest entry that the replica's log or checkpoints still show. `saved` is 0
    only if the log is known to be empty.
    log_unreadable: whether a part of the log that could begin a later timeline is unreadable or missing.
    """

    why: str
    timeline: int
    saved: LogIndex
    log_unreadable: bool


class Salvage:
    """A plan for turning a replica with a corrupt log into one that can be opened. `write` carries it out.

    The constructor raises StorageDamaged if the replica cannot be salvaged.

    first: the configuration that applies if the log has no snapshot.
    log: the log before the salvage, for reading only.
    applied: all checkpoints include the entries up to this index.
    saved: an upper bound for the checkpoints. No checkpoint includes an entry that is after both this index and the end of the
    log.
    last_index, last_term, configuration: the index, term and Raft configuration at the end of the remaining log.
    splits: the entry and log index of each split after `applied`.
    purged: the record of its purges.
    damaged_through: the last entry that is deleted from the end of the log, or 0 if none is.
    is_lossless: whether truncating the start of the log removes all corruption, so that the replica keeps its vote and all its
    entries.
    """

    def __init__(self, engine: Engine, shard: ShardId, first: Configuration) -> None:
        self._engine = engine
        self._shard = shard
        log, knows_votes = ShardLog.open_damaged(engine, shard)
        self.log = log
        self.records = records = CheckpointStore(engine, shard)

        Isolations(records, log)  # raises if this metadata is corrupt, because the replica could not be opened
        AppliedBound(records, 0)
        self.purged = read_purged(records)
        if damage := records.transfer_note(keys.SHARD_DAMAGED):
            raise StorageDamaged(damage.decode(errors="replace"), shard=shard)

        self._metadata = msgspec.msgpack.decode(records.metadata() or b"\x90", type=ShardMetadata)
        self.applied = max(log.snapshot.index, records.written_through())
        self._configurations = {log.snapshot.configured: log.snapshot.configuration if log.snapshot.index else first}
        self.splits: list[tuple[SplitEntry, LogIndex]] = []

        damaged = self._read(log)
        later = [index for index in damaged if index > self.applied]
        self.last_index = LogIndex(later[0] - 1) if later else max(log.last_index, self.applied)
        self.damaged_through = log.last_index if later else LogIndex(0)
        self.last_term = log.term(min(self.last_index, log.last_index))
        self.term = max(log.hard_state.term, log.term(log.last_index))
        self.configuration = [*self._configurations.values()][-1]

        is_whole = knows_votes and self.last_index == log.last_index and set(damaged).isdisjoint(log.hard_state.configured)
        self.is_lossless = is_whole and bool(damaged) and records.newest_saved() <= self.last_index
        timeline, self.saved = (0, self.applied) if self.is_lossless else _newest_in(records)
        self._cut = max([log.snapshot.index, *[index for index in damaged if index <= self.applied]])
        if self.saved > self.last_index or self.applied > log.last_index:
            self._cut = self.applied  # the log no longer leads to these checkpoints, so new replicas need a snapshot

        if timeline > self.configuration.lineage.timeline or (self.saved > self.last_index and not self._cut):
            raise StorageDamaged(f"the log of shard {shard} is missing entries that its checkpoints depend on", shard=shard)
        if self.damaged_through and not self.last_index:  # it would pass for an empty replica, which no plan names
            raise StorageDamaged(f"the first entry of shard {shard} is corrupt, and no checkpoint includes it", shard=shard)

    def _read(self, log: ShardLog) -> list[LogIndex]:
        """Scan the log, and return the indexes of the corrupt entries up to the first one after `applied`."""
        damaged = []
        timed = b""
        for index, payload in log.checked_entries():
            if payload is None:
                damaged.append(index)
                if index > self.applied:
                    break
            elif is_reserved([payload]):
                self._configurations[index] = decode(payload)
            elif payload and payload[0] == SPLIT_MARK:
                self.splits += [(decode_split(payload), index)] if index > self.applied else []
            elif payload and index <= self.applied:
                timed = payload

        if timed:
            self._metadata = ShardMetadata(max(self._metadata.now_ms, decode_entry(timed).now_ms))
        return damaged

    @property
    def time_ms(self) -> int:
        """The shard's time after entry `applied`."""
        return self._metadata.now_ms

    @property
    def history_gap(self) -> tuple[LogIndex, LogIndex]:
        """The bounds of the missing command history, as in `MissingHistory`, or zeros.

        If unreadable, they cover all entries.
        """
        with suppress(StorageDamaged, msgspec.DecodeError):
            body = self.records.transfer_note(keys.SHARD_LACKING)
            if body is None:
                return LogIndex(0), LogIndex(0)
            lacking = msgspec.msgpack.decode(body, type=MissingHistory)
            return lacking.first, lacking.last
        return LogIndex(0), self.saved

    @property
    def leaving(self) -> SplitChild | None:
        """The child whose history the replica had yet to hand over, or None if there is none or the note is unreadable."""
        with suppress(StorageDamaged, msgspec.DecodeError):
            body = self.records.transfer_note(keys.SHARD_LEAVING)
            return None if body is None else msgspec.msgpack.decode(body, type=SplitChild)
        return None

    @property
    def archived(self) -> ArchiveProgress | None:
        """The stored archiving progress, or None if it is missing or unreadable."""
        with suppress(StorageDamaged, msgspec.DecodeError):
            body = self.records.transfer_note(keys.SHARD_ARCHIVED)
            return None if body is None else msgspec.msgpack.decode(body, type=ArchiveProgress)
        return None

    def as_corrupt(self, why: str) -> Unsalvageable:
        """Return the description of this replica once one of its checkpoints has turned out to be unreadable."""
        timeline = self.configuration.lineage.timeline
        saved = max(self.saved, self.last_index)
        return Unsalvageable(why, timeline, saved, log_unreadable=bool(self.damaged_through))

    def read_unapplied(self, last: LogIndex) -> tuple[Term, list[Run]]:
        """Return the term of entry `applied`, and each later entry up to `last` as a run of its own.

        Configurations become empty entries. Raises StorageDamaged.
        """
        log, _ = ShardLog.open_damaged(self._engine, self._shard)
        runs: list[Run] = []
        while (first := LogIndex(self.applied + len(runs) + 1)) <= last:
            runs += [
                Run(LogIndex(index), run.term, [b"" if is_reserved([payload]) else payload])
                for run in log.runs(first, last, SCAN_BYTES)
                for index, payload in enumerate(run.payloads, run.first_index)
            ]
        return log.term(min(self.applied, log.last_index)), runs

    def write(self, batch: Batch) -> None:
        """Remove the corrupt entries, so that the replica can be opened once the batch is written.

        Unless the salvage is lossless, the replica has lost votes or acknowledged entries and needs a new ID.
        """
        log, _ = ShardLog.open_damaged(self._engine, self._shard)
        configured = max(index for index in self._configurations if index <= self._cut)
        cut_term = log.term(min(self._cut, log.last_index))
        snapshot = SnapshotMeta(self._cut, cut_term, self._configurations[configured], configured)

        kept = tuple([index for index in self._configurations if index > self._cut])
        vote = log.hard_state.vote if log.hard_state.term == self.term else ReplicaId(0)
        hard_state = HardState(Term(self.term), vote, kept)
        end = LogIndex(self.last_index + 1)
        log.persist(batch, Persist(self.term, 0, hard_state, end, [], snapshot if self._cut > log.snapshot.index else None))
        self.records.put_metadata(batch, msgspec.msgpack.encode(self._metadata))

        if self._cut > self.log.snapshot.index:
            self._note_gap(batch)
        if not self.is_lossless:
            self._cut_histories(batch)
            IndexStore(*self.records.indexes(self.records.generation)).clear(batch)  # they may reflect the lost entries
        if self.saved > self.last_index or self.history_gap == (0, self.saved):  # the latter rewrites an unreadable note
            lacking = self._lacking()
            body = None
            if lacking.first < lacking.last:
                body = msgspec.msgpack.encode(lacking)
            self.records.put_transfer_note(batch, keys.SHARD_LACKING, body)

    def _note_gap(self, batch: Batch) -> None:
        """Record a gap if unarchived entries are truncated. A new timeline would otherwise expect them in its parent."""
        archived = self.archived  # without stored progress, nothing counts as archived
        if archived is not None and max(archived.through, archived.base) < self._cut:
            with_gap = msgspec.structs.replace(archived, gap=True)
            self.records.put_transfer_note(batch, keys.SHARD_ARCHIVED, msgspec.msgpack.encode(with_gap))

    def _cut_histories(self, batch: Batch) -> None:
        """Delete the history rows that are ahead of their checkpoints. Replay restores those whose entries are still in the
        log.
        """
        history = HistoryStore(self._engine, self._shard)
        for document, head in _heads(self.records):
            with suppress(StorageDamaged):  # a later read of that history reports the corruption
                if (row := history.last(document)) is not None and row.last > (head.epoch, head.index):
                    history.cut(batch, document, head.epoch, head.index + 1)

    def _lacking(self) -> MissingHistory:
        """Return the stored range that records how far the checkpoints are ahead of the log."""
        first = LogIndex(0)
        with suppress(StorageDamaged):
            body = self.records.transfer_note(keys.SHARD_LACKING)
            first = self.last_index if body is None else msgspec.msgpack.decode(body, type=MissingHistory).first
        return MissingHistory(min(first, self.last_index), self.saved, b"")


ReadSalvage = Callable[[ShardId, Configuration], Salvage | Unsalvageable]


def read_salvage(engine: Engine, shard: ShardId, first: Configuration) -> Salvage | Unsalvageable:
    """Examine a stopped replica without modifying it. This reads its log and possibly all of its checkpoints."""
    try:
        return Salvage(engine, shard, first)
    except StorageDamaged as error:
        return _remains(engine, shard, first, error.message)


def _remains(engine: Engine, shard: ShardId, first: Configuration, why: str) -> Unsalvageable:
    """Describe an unsalvageable replica from whichever parts of its storage are still readable."""
    # A log that cannot be opened must not count as empty.
    timeline = first.lineage.timeline
    saved = LogIndex(1)
    intact_through = LogIndex(0)
    with suppress(StorageDamaged):
        saved = max(saved, last_stored_entry(engine, shard))
        log, _ = ShardLog.open_damaged(engine, shard)
        timeline = max(timeline, _timeline_of(log))
        saved = log.last_index
        if all(payload is not None for _, payload in log.checked_entries()):
            intact_through = log.last_index
    with suppress(StorageDamaged):
        records = CheckpointStore(engine, shard)
        saved = max(saved, records.written_through())
        saved_timeline, newest = _newest_in(records)
        timeline = max(timeline, saved_timeline)
        saved = max(saved, newest)
    return Unsalvageable(why, timeline, saved, log_unreadable=intact_through < saved)


def _timeline_of(log: ShardLog) -> int:
    """Return the latest timeline among a log's readable configurations."""
    logged = [decode(payload) for _, payload in log.checked_entries() if payload and is_reserved([payload])]
    return max(each.lineage.timeline for each in (log.snapshot.configuration, *logged))


def _newest_in(records: CheckpointStore) -> tuple[int, LogIndex]:
    """Return the latest timeline and the latest entry that any checkpoint reflects."""
    timeline = 0
    index = int(max(records.written_through(), records.newest_saved()))
    for _, head in _heads(records):
        timeline = max(timeline, head.epoch // EPOCHS_SKIPPED)
        index = max(index, head.applied_through)
    return timeline, LogIndex(index)


def _heads(records: CheckpointStore) -> Iterator[tuple[DocumentId, CheckpointHead]]:
    """Yield the header of every checkpoint. Raises StorageDamaged."""
    after = b""
    while pieces := records.scan_all(records.generation, after, SCAN_BYTES):
        yield from [(keys.document_of(name), decode_head(body)) for name, body in pieces]
        after = pieces[-1][0]
