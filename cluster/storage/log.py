"""The Raft log of a shard on disk, with its hard state and snapshot position.

Each entry is one value in LOG. META has the hard state, the snapshot position, and one small value for each change of term. So
`term` never reads the disk, and opening a log reads only its beginning and end. All changes go into the caller's batch, so that
one write and one sync serve all shards of a node.

Every entry is checked when it is read. `open` checks the newest ones, `verify` all of them. A log cannot know whether entries
at its end were lost. The leader notices that, because the replica has acknowledged more.

Invariants: the first entry follows the snapshot, indexes are contiguous, terms never decrease. A missing or damaged entry
raises StorageDamaged when it is read, and is never skipped.
"""

from __future__ import annotations

import struct
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator
from typing import TypeVar
from zlib import crc32

import msgspec

from cluster.errors import StorageDamaged
from cluster.ids import LogIndex, ReplicaId, ShardId, Term
from cluster.raft.effects import Persist
from cluster.raft.messages import Configuration, HardState, Run, SnapshotMeta
from cluster.storage import keys
from cluster.storage.engine import Batch, Engine, Family

TAIL_VERIFIED_ENTRIES = 64
"""How many of the newest entries `open` checks."""
SCAN_ENTRIES = 512
"""How many entries are read at a time, so that a read with a limit in bytes reads little more than it returns."""

NO_SNAPSHOT = SnapshotMeta(LogIndex(0), Term(0), Configuration(()))
NO_HARD_STATE = HardState(Term(0), ReplicaId(0))

_LOG = Family.LOG
_META = Family.META
_HEADER_BYTES = keys.CHECKSUM_BYTES + 8
_HEADER = struct.Struct(">IQ")
_INDEX = struct.Struct(">Q")
_TERM = struct.Struct(">Q")

_encode = msgspec.msgpack.Encoder().encode
_decode_hard_state = msgspec.msgpack.Decoder(HardState).decode
_decode_snapshot = msgspec.msgpack.Decoder(SnapshotMeta).decode

_Stored = TypeVar("_Stored", HardState, SnapshotMeta)


class ShardLog:
    """The stored log of one shard; implements `LogStorage` of cluster/raft/events.py. Made by `open`.

    `persist` and `reset` fill a batch and change the fields here at once. The caller writes the batch before the log is read
    again. If the write is refused, the caller drops this object and opens the log again.
    """

    __slots__ = (
        "_engine",
        "_hard_state",
        "_last_index",
        "_shard",
        "_snapshot",
        "_term_starts",
        "_terms",
    )

    def __init__(self, engine: Engine, shard: ShardId) -> None:
        """Internal: use `open`."""
        assert 0 <= shard <= keys.SHARD_MAX
        self._engine = engine
        self._shard = shard
        self._hard_state = NO_HARD_STATE
        self._snapshot = NO_SNAPSHOT
        self._last_index = LogIndex(0)
        # Entry _term_starts[i] is the first one of term _terms[i]. The first of these may be before first_index.
        # They are tuples, because they seldom change, and small ones take less memory than lists.
        self._term_starts: tuple[LogIndex, ...] = ()
        self._terms: tuple[Term, ...] = ()

    @classmethod
    def open(cls, engine: Engine, shard: ShardId) -> ShardLog:
        """Open the log of a shard. It is empty for an unknown shard. The cost does not depend on the length of the log.

        Raises StorageDamaged when a value in META is damaged, when the first entry does not follow the snapshot, or when one of
        the newest TAIL_VERIFIED_ENTRIES is missing or damaged. Nothing is changed then.
        """
        log = cls(engine, shard)
        log._hard_state = log._load(keys.SHARD_HARD_STATE, _decode_hard_state) or NO_HARD_STATE
        log._snapshot = log._load(keys.SHARD_SNAPSHOT, _decode_snapshot) or NO_SNAPSHOT
        log._load_term_starts()
        log._last_index = log._find_last_index()
        log._check_terms()
        tail = max(log.first_index, log._last_index - TAIL_VERIFIED_ENTRIES + 1)
        for _ in log._entries(LogIndex(tail), log._last_index):
            pass
        return log

    @classmethod
    def open_damaged(cls, engine: Engine, shard: ShardId) -> tuple[ShardLog, bool]:
        """Open a log without checking its entries, in order to remove the damaged ones. Also returns whether its hard state
        could be read. Raises StorageDamaged if the snapshot position or the terms are unknown.
        """
        log, has_hard_state = cls(engine, shard), True
        try:
            log._hard_state = log._load(keys.SHARD_HARD_STATE, _decode_hard_state) or NO_HARD_STATE
        except StorageDamaged:
            has_hard_state = False
        log._snapshot = log._load(keys.SHARD_SNAPSHOT, _decode_snapshot) or NO_SNAPSHOT
        log._load_term_starts()
        log._last_index = max([log._snapshot.index, last_stored_entry(engine, shard), *log._term_starts])
        log._check_first_term()
        return log, has_hard_state and log._hard_state.term >= log.term(log._last_index)

    @property
    def hard_state(self) -> HardState:
        return self._hard_state

    @property
    def snapshot(self) -> SnapshotMeta:
        return self._snapshot

    @property
    def first_index(self) -> LogIndex:
        return LogIndex(self._snapshot.index + 1)

    @property
    def last_index(self) -> LogIndex:
        return self._last_index

    def term(self, index: LogIndex) -> Term:
        """See LogStorage.term. No disk access."""
        if index == self._snapshot.index:
            return self._snapshot.term
        if not self._snapshot.index < index <= self._last_index:
            raise KeyError(index)
        return self._terms[bisect_right(self._term_starts, index) - 1]

    def runs(self, first: LogIndex, last: LogIndex, bytes_max: int) -> list[Run]:
        """See LogStorage.runs. Raises KeyError for entries outside of the log, StorageDamaged for a missing or damaged one."""
        if not self._snapshot.index < first <= last <= self._last_index:
            raise KeyError((first, last))
        runs: list[Run] = []
        payloads: list[bytes] = []
        run_first, run_term, size = first, Term(-1), 0
        for index, term, payload in self._entries(first, last):
            size += len(payload)
            if size > bytes_max and index > first:
                break
            if term != run_term:
                payloads = []
                run_first, run_term = index, term
                runs.append(Run(run_first, run_term, payloads))
            payloads.append(payload)
        return runs

    def persist(self, batch: Batch, persist: Persist) -> None:
        """Add a write of Raft to `batch`.

        Asserts what Raft guarantees: runs follow the log without a gap, terms never decrease, and no entry of the snapshot is
        truncated.
        """
        if persist.truncate_from is not None:
            self._truncate(batch, persist.truncate_from)
        snapshot_first = persist.snapshot is not None and (
            not persist.runs or persist.runs[0].first_index > persist.snapshot.index
        )
        if persist.snapshot is not None and snapshot_first:
            self._start_after(batch, persist.snapshot)
        for run in persist.runs:
            self._append(batch, run)
        if persist.snapshot is not None and not snapshot_first:
            self._start_after(batch, persist.snapshot)
        if persist.hard_state is not None:
            self._set_hard_state(batch, persist.hard_state)

    def reset(self, batch: Batch, snapshot: SnapshotMeta) -> None:
        """Delete all entries and start after `snapshot`, which is being installed. The hard state stays."""
        self._drop_entries(batch)
        self._set_snapshot(batch, snapshot)
        self._last_index = snapshot.index

    def verify(self) -> None:
        """Check every entry. Reads the whole log. Raises StorageDamaged."""
        for _ in self._entries(self.first_index, self._last_index):
            pass

    def checked_entries(self) -> Iterator[tuple[LogIndex, bytes | None]]:
        """The index and payload of every entry. The payload is None if the entry is missing or damaged."""
        index = self.first_index
        while index <= self._last_index:
            try:
                for _, _, payload in self._entries(index, self._last_index):
                    yield index, payload
                    index = LogIndex(index + 1)
            except StorageDamaged:
                yield index, None
                index = LogIndex(index + 1)

    def _truncate(self, batch: Batch, index: LogIndex) -> None:
        assert index > self._snapshot.index, "what a snapshot stands for is never truncated"
        if index > self._last_index:
            return
        batch.delete_range(_LOG, keys.log_entry(self._shard, index), keys.log_entry(self._shard, keys.INDEX_MAX))
        kept = bisect_left(self._term_starts, index)
        if kept < len(self._term_starts):
            batch.delete_range(_META, keys.term_start(self._shard, index), keys.term_start(self._shard, keys.INDEX_MAX))
            self._term_starts, self._terms = self._term_starts[:kept], self._terms[:kept]
        self._last_index = LogIndex(index - 1)

    def _append(self, batch: Batch, run: Run) -> None:
        payloads, term, index = run.payloads, run.term, run.first_index
        assert payloads, "a run is never empty"
        assert index == self._last_index + 1, f"run starts at {index}, log ends at {self._last_index}"
        last_term = self.term(self._last_index)
        assert term >= last_term, f"term falls from {last_term} to {term}"
        if not self._terms or term != self._terms[-1]:
            _put_term_start(self._shard, index, term, batch)
            self._term_starts += (index,)
            self._terms += (term,)
        put_entries(self._shard, run, batch)
        self._last_index = run.last_index

    def _start_after(self, batch: Batch, snapshot: SnapshotMeta) -> None:
        """Keep the entries after the snapshot if the log has its last entry, else delete the whole log (paper 7)."""
        assert snapshot.index >= self._snapshot.index, "a snapshot position never goes back"
        if snapshot.index > self._last_index or self.term(snapshot.index) != snapshot.term:
            self.reset(batch, snapshot)
            return
        next_index = snapshot.index + 1
        start, end = keys.log_entry(self._shard, self.first_index), keys.log_entry(self._shard, next_index)
        batch.delete_range(_LOG, start, end)
        # The term of the first remaining entry may begin before it, and that start is still needed.
        stale = max(0, bisect_right(self._term_starts, next_index) - 1)
        if snapshot.index == self._last_index:
            stale = len(self._term_starts)
        if stale:
            last_stale = self._term_starts[stale - 1]
            batch.delete_range(_META, keys.term_start(self._shard, 0), keys.term_start(self._shard, last_stale + 1))
            self._term_starts, self._terms = self._term_starts[stale:], self._terms[stale:]
        self._set_snapshot(batch, snapshot)

    def _set_snapshot(self, batch: Batch, snapshot: SnapshotMeta) -> None:
        key = keys.shard_meta(self._shard, keys.SHARD_SNAPSHOT)
        batch.put(_META, key, keys.seal(_META, key, _encode(snapshot)))
        self._snapshot = snapshot

    def _set_hard_state(self, batch: Batch, hard_state: HardState) -> None:
        before = self._hard_state
        assert hard_state.term >= before.term, "the term never falls"
        assert hard_state.term > before.term or before.vote in (0, hard_state.vote), "a vote is given once a term"
        key = keys.shard_meta(self._shard, keys.SHARD_HARD_STATE)
        batch.put(_META, key, keys.seal(_META, key, _encode(hard_state)))
        self._hard_state = hard_state

    def _drop_entries(self, batch: Batch) -> None:
        _drop_entries(self._shard, batch)
        self._term_starts, self._terms = (), ()

    def _load(self, kind: int, decode: Callable[[bytes], _Stored]) -> _Stored | None:
        key = keys.shard_meta(self._shard, kind)
        value = self._engine.get(_META, key)
        if value is None:
            return None
        body = keys.unseal(_META, key, value)
        try:
            return decode(body)
        except msgspec.DecodeError as error:
            raise self._damaged(f"stored value {kind} is not of its type: {error}") from error

    def _load_term_starts(self) -> None:
        start, end = keys.term_start(self._shard, 0), keys.term_start(self._shard, keys.INDEX_MAX)
        starts: list[LogIndex] = []
        terms: list[Term] = []
        for key, value in self._engine.scan(_META, start, end):
            body = keys.unseal(_META, key, value)
            term = Term(_TERM.unpack(body)[0])
            if terms and term <= terms[-1]:
                raise self._damaged(f"terms do not rise at {keys.term_start_index(key)}")
            starts.append(keys.term_start_index(key))
            terms.append(term)
        self._term_starts, self._terms = tuple(starts), tuple(terms)

    def _find_last_index(self) -> LogIndex:
        """Search from first_index on. From a lower key, the engine would go through all entries that were compacted."""
        start, end = keys.log_entry(self._shard, self.first_index), keys.log_entry(self._shard, keys.INDEX_MAX)
        for key, _ in self._engine.scan(_LOG, start, end, limit=1):
            if keys.log_entry_index(key) != self.first_index:
                raise self._damaged(f"first entry is {keys.log_entry_index(key)}, expected {self.first_index}")
            for last, _ in self._engine.scan(_LOG, start, end, limit=1, reverse=True):
                return keys.log_entry_index(last)
        return self._snapshot.index

    def _check_terms(self) -> None:
        """Check that the terms in META fit the entries in LOG."""
        if self._term_starts and self._term_starts[-1] > self._last_index:
            raise self._damaged(f"log ends at {self._last_index}, but a term began at {self._term_starts[-1]}")
        self._check_first_term()
        if self._last_index > self._snapshot.index and self._hard_state.term < self._terms[-1]:
            raise self._damaged(f"an entry of term {self._terms[-1]}, but the hard state knows only {self._hard_state.term}")

    def _check_first_term(self) -> None:
        if self._last_index == self._snapshot.index:
            return
        if not self._term_starts or self._term_starts[0] > self.first_index or self._terms[0] < self._snapshot.term:
            raise self._damaged(f"the term of entry {self.first_index} is not known")

    def _entries(self, first: LogIndex, last: LogIndex) -> Iterator[tuple[LogIndex, Term, bytes]]:
        """Entries first..last, checked. Raises StorageDamaged at one that is missing, damaged or of another term."""
        (_, seed), unpack = _prefix_and_seed(self._shard), _HEADER.unpack_from
        expected, end = first, keys.log_entry(self._shard, last + 1)
        while expected <= last:
            chunk = self._engine.scan(_LOG, keys.log_entry(self._shard, expected), end, limit=SCAN_ENTRIES)
            chunk_first = expected
            for key, value in chunk:
                if keys.log_entry_index(key) != expected:
                    break
                if len(value) < _HEADER_BYTES:
                    raise self._damaged(f"entry {expected} is cut short")
                checksum, term = unpack(value)
                payload = value[_HEADER_BYTES:]
                if checksum != crc32(payload, crc32(key[4:] + value[keys.CHECKSUM_BYTES : _HEADER_BYTES], seed)):
                    raise self._damaged(f"checksum mismatch in entry {expected}")
                if term != self.term(expected):
                    raise self._damaged(f"entry {expected} has term {term}, expected {self.term(expected)}")
                yield expected, Term(term), payload
                expected = LogIndex(expected + 1)
            if expected <= last and (expected - chunk_first) < SCAN_ENTRIES:
                raise self._damaged(f"entry {expected} is missing")

    def _damaged(self, what: str) -> StorageDamaged:
        return StorageDamaged(f"log of shard {self._shard}: {what}", shard=self._shard)


def last_stored_entry(engine: Engine, shard: ShardId) -> LogIndex:
    """The index of the last entry on disk, whatever state the log is in; 0 if there is none."""
    start, end = keys.log_entry(shard, 0), keys.log_entry(shard, keys.INDEX_MAX)
    return next((keys.log_entry_index(key) for key, _ in engine.scan(_LOG, start, end, limit=1, reverse=True)), LogIndex(0))


def put_entries(shard: ShardId, run: Run, batch: Batch) -> None:
    """Store entries, wherever they belong in their log. Only `found_log` may follow: an open log does not notice."""
    # This loop runs once per entry, so it does only what is necessary. Batch.put is inlined for the same reason.
    (prefix, seed), packed_term, term = _prefix_and_seed(shard), _TERM.pack(run.term), run.term
    pack_index, pack_header, append = _INDEX.pack, _HEADER.pack, batch.operations.append
    size, index = 0, run.first_index
    for payload in run.payloads:
        packed_index = pack_index(index)
        checksum = crc32(payload, crc32(packed_index + packed_term, seed))
        append((_LOG, prefix + packed_index, pack_header(checksum, term) + payload, None))
        size += len(payload)
        index = LogIndex(index + 1)
    batch.bytes += size + len(run.payloads) * (len(prefix) + 8 + _HEADER_BYTES)


def found_log(
    shard: ShardId,
    hard_state: HardState,
    snapshot: SnapshotMeta,
    batch: Batch,
    terms: Iterable[tuple[LogIndex, Term]] = (),
) -> None:
    """Create the log of a new shard after a snapshot that was made without this log.

    terms: the first entry of each term, if `put_entries` has stored entries behind the snapshot; the first one begins there.
    """
    for kind, value in ((keys.SHARD_HARD_STATE, hard_state), (keys.SHARD_SNAPSHOT, snapshot)):
        key = keys.shard_meta(shard, kind)
        batch.put(_META, key, keys.seal(_META, key, _encode(value)))
    for first, term in terms:
        _put_term_start(shard, first, term, batch)


def erase_log(shard: ShardId, batch: Batch) -> None:
    """Delete a shard's log, damaged or not, when its replica is removed from this node."""
    _drop_entries(shard, batch)
    for kind in (keys.SHARD_HARD_STATE, keys.SHARD_SNAPSHOT):
        batch.delete(_META, keys.shard_meta(shard, kind))


def _put_term_start(shard: ShardId, first: LogIndex, term: Term, batch: Batch) -> None:
    key = keys.term_start(shard, first)
    batch.put(_META, key, keys.seal(_META, key, _TERM.pack(term)))


def _prefix_and_seed(shard: ShardId) -> tuple[bytes, int]:
    """The prefix of all keys of a log, and its checksum. Not stored, to save memory: most logs of a node are idle."""
    prefix = keys.log_entry(shard, 0)[:4]
    return prefix, crc32(prefix, keys.family_seed(_LOG))


def _drop_entries(shard: ShardId, batch: Batch) -> None:
    batch.delete_range(_LOG, keys.log_entry(shard, 0), keys.log_entry(shard, keys.INDEX_MAX))
    batch.delete_range(_META, keys.term_start(shard, 0), keys.term_start(shard, keys.INDEX_MAX))
