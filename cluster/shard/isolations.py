"""The isolations in a replica's log, and the replica's promises not to run a command.

An isolation entry lies behind the command that it isolates, so apply has to look ahead. The replica notes each such entry in
the batch that appends it, and never scans its log for them. docs/internals/halts.md describes the protocol.

Invariant: a replica does not run a command while it has promised so, or while an isolation of the command is in its log.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from cluster.errors import ApplyHalted, StorageDamaged
from cluster.ids import LogIndex, Term
from cluster.raft.messages import AppendEntries, Run
from cluster.shard.model.decoders import of_msgpack
from cluster.shard.model.entries import ISOLATING_MARK, Abort, Isolation, isolations_in, with_isolations
from cluster.shard.model.parked import CommandPlace
from cluster.storage import keys
from cluster.storage.engine import Batch
from cluster.storage.log import ShardLog
from cluster.storage.records import RecordStore

_MARK = bytes((ISOLATING_MARK,))


class LoggedIsolation(Struct, frozen=True, array_like=True):
    """An isolation, with the index and term of the entry that contains it."""

    index: LogIndex
    term: Term
    isolation: Isolation


class Promise(Struct, frozen=True, array_like=True):
    """A command that the replica does not run: the index and term of its entry, and its offset.

    abort: set if the leader is to abort the command. Apply then parks the document instead of halting.
    """

    index: LogIndex
    term: Term
    offset: int
    abort: Abort | None = None


class IsolationNote(Struct, frozen=True, array_like=True):
    """The stored form of `Isolations`."""

    logged: tuple[LoggedIsolation, ...] = ()
    promises: tuple[Promise, ...] = ()


_decode_note = of_msgpack(IsolationNote, StorageDamaged, "the note of isolated commands does not decode")


def logged_in(run: Run) -> list[LoggedIsolation]:
    """The isolations of earlier commands in these entries. Raises StorageDamaged."""
    return [
        LoggedIsolation(LogIndex(index), run.term, isolation)
        for index, payload in enumerate(run.payloads, run.first_index)
        if payload[:1] == _MARK
        for isolation in isolations_in(payload)
        if isolation.index < index
    ]


def store_note(records: RecordStore, note: IsolationNote, batch: Batch) -> None:
    """Replace the stored note of a shard."""
    body = msgspec.msgpack.encode(note) if note.logged or note.promises else None
    records.put_transfer_note(batch, keys.SHARD_ISOLATIONS, body)


class Isolations:
    """The isolations and promises of one replica. Raises StorageDamaged if the stored note cannot be read.

    newest: the isolation whose entry was applied last since the start. unsafe_at: the last entry with an unsafe isolation that
    was applied since then; 0 if there is none.
    """

    __slots__ = ("_log", "_records", "logged", "newest", "promises", "unsafe_at")

    def __init__(self, records: RecordStore, log: ShardLog) -> None:
        self._records = records
        self._log = log
        body = records.transfer_note(keys.SHARD_ISOLATIONS)
        note = IsolationNote() if body is None else _decode_note(body)
        self.logged = tuple(filter(self._is_in_log, note.logged))
        self.promises = note.promises
        self.newest: Isolation | None = None
        self.unsafe_at = LogIndex(0)

    def log_changed(self, appended: Iterable[Run], batch: Batch) -> None:
        """Note the isolations that were appended, and forget what was truncated or compacted. Raises StorageDamaged."""
        added = [each for run in appended for each in logged_in(run)]
        if added or self.logged or self.promises:
            logged = tuple(filter(self._is_in_log, (*self.logged, *added)))
            self._store(logged, tuple(each for each in self.promises if each.index > self._log.snapshot.index), batch)

    def promise(self, promise: Promise, batch: Batch) -> None:
        """Do not run this command, also after a restart. The promise counts once the batch is durable."""
        if promise not in self.promises:
            self._store(self.logged, (*self.promises, promise), batch)

    def release(self, command: CommandPlace, batch: Batch) -> None:
        """End the promise to wait for the abort of a command."""
        kept = tuple(each for each in self.promises if each.abort is None or (each.index, each.offset) != command)
        self._store(self.logged, kept, batch)

    def snapshot_installed(self, index: LogIndex, batch: Batch) -> None:
        """Forget the promises up to `index`: the snapshot contains the outcomes of these commands."""
        self.unsafe_at = LogIndex(0)  # the snapshot may be of another line
        self._store(self.logged, tuple(each for each in self.promises if each.index > index), batch)

    def forget(self, batch: Batch) -> None:
        """Forget everything, because the log is replaced."""
        self.unsafe_at = LogIndex(0)
        self._store((), (), batch)

    def has(self, index: LogIndex, offset: int) -> bool:
        """Whether the log contains an isolation of this command, committed or not."""
        return any((each.isolation.index, each.isolation.offset) == (index, offset) for each in self.logged)

    def find(self, index: LogIndex, offset: int, commit: LogIndex) -> Isolation | None:
        """The committed isolation of a command, if the log contains it or it was the last one to be applied."""
        known = [*[each.isolation for each in self.logged if each.index <= commit], *filter(None, [self.newest])]
        return next((each for each in known if (each.index, each.offset) == (index, offset)), None)

    def of_entry(self, index: LogIndex, term: Term, payload: bytes, commit: LogIndex) -> dict[int, Isolation]:
        """The isolated commands of a committed entry, by offset. Raises ApplyHalted while an isolation is not decided."""
        logged = [each for each in self.logged if each.isolation.index == index]
        decided = {each.offset: each for each in isolations_in(payload) if each.index == index}
        decided |= {each.isolation.offset: each.isolation for each in logged if each.index <= commit}
        held = {each.isolation.offset for each in logged if each.isolation.abort is None}
        held |= {each.offset for each in self.promises if (each.index, each.term, each.abort) == (index, term, None)}
        if undecided := held - decided.keys():
            offset = min(undecided)
            raise ApplyHalted(f"the isolation of command {offset} has begun, and is not committed", suspect=offset)
        return decided

    def undecided_aborts(self, index: LogIndex, term: Term, commit: LogIndex) -> dict[int, Abort]:
        """The commands of a committed entry that wait for the decision about their abort, by offset."""
        logged = [each.isolation for each in self.logged if each.isolation.index == index]
        promised = [each for each in self.promises if (each.index, each.term) == (index, term)]
        causes = {each.offset: each.abort for each in promised} | {each.offset: each.abort for each in logged}
        return {at: cause for at, cause in causes.items() if cause is not None and self.find(index, at, commit) is None}

    def limit_commit(self, message: AppendEntries) -> AppendEntries:
        """The message with a commit index that does not let a follower reach a command before it has the isolation."""
        last = message.runs[-1].last_index if message.runs else message.previous_index
        limits = [each.isolation.index - 1 for each in self.logged if last < each.index]
        return replace(message, commit=LogIndex(min([message.commit, *limits])))

    def for_archive(self, run: Run) -> Run:
        """Applied entries, each with its own isolations. A restore may end before the entry that isolates a command."""
        payloads = list(run.payloads)
        for each in self.logged:
            place = each.isolation.index - run.first_index
            if 0 <= place < len(payloads):
                payloads[place] = with_isolations(payloads[place], each.isolation)
        return replace(run, payloads=payloads)

    def _is_in_log(self, each: LoggedIsolation) -> bool:
        log = self._log
        return log.snapshot.index < each.isolation.index and each.index <= log.last_index and log.term(each.index) == each.term

    def _store(self, logged: tuple[LoggedIsolation, ...], promises: tuple[Promise, ...], batch: Batch) -> None:
        if (logged, promises) != (self.logged, self.promises):
            self.logged, self.promises = logged, promises
            store_note(self._records, IsolationNote(logged, promises), batch)
