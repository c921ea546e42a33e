"""A shard's Raft log on disk, with its hard state and snapshot position.

Each entry is one value in LOG. META holds the hard state, the snapshot position, and one small value per term change, so `term`
never reads the disk and opening a log reads only its two ends. All changes go into the caller's batch, so one write and one
sync serve all shards on a node.

Every entry is verified when it is read. `open` verifies the latest entries, and `verify` all of them. A log cannot detect that
entries at its end were lost. The leader detects that, because the replica had acknowledged more.

Invariants: the first entry follows the snapshot, indexes are contiguous, and terms never decrease. Reading a missing or corrupt
entry raises StorageDamaged; it is never skipped.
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
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Engine, Family

TAIL_VERIFIED_ENTRIES = 64
"""The number of entries at the end of the log that `open` verifies."""
SCAN_ENTRIES = 512
"""The number of entries fetched at a time, which bounds how far a read goes beyond its byte limit."""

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
    """The stored Raft log of one shard, which implements `cluster.raft.events.LogStorage`. Create it with `open`.

    `persist` and `reset` add to a batch and update this object immediately, so the caller must write the batch before it reads
    the log again. If the write is rejected, the caller must discard this object and reopen the log.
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
        # Entry _term_starts[i] is the first of term _terms[i]. The first of these may precede first_index. Both are tuples
        # because they rarely change, and small tuples use less memory than lists.
        self._term_starts: tuple[LogIndex, ...] = ()
        self._terms: tuple[Term, ...] = ()

    @classmethod
    def open(cls, engine: Engine, shard: ShardId) -> ShardLog:
        """Open a shard's log, which is empty for an unknown shard. The cost is independent of the log's length.

        Raises StorageDamaged, without changing anything, if a value in META is corrupt, the first entry does not follow the
        snapshot, or one of the last TAIL_VERIFIED_ENTRIES entries is missing or corrupt.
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
        """Open a log without verifying its entries, so that corrupt ones can be removed.

        Also returns whether the hard state is intact. Raises StorageDamaged if the snapshot position or the terms are
        unreadable.
        """
        log = cls(engine, shard)
        has_hard_state = True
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
        """Implement `LogStorage.term`, without disk access."""
        if index == self._snapshot.index:
            return self._snapshot.term
        if not self._snapshot.index < index <= self._last_index:
            raise KeyError(index)
        return self._terms[bisect_right(self._term_starts, index) - 1]

    def runs(self, first: LogIndex, last: LogIndex, bytes_max: int) -> list[Run]:
        """Implement `LogStorage.runs`. Raises KeyError outside the log, and StorageDamaged for a missing or corrupt entry."""
        if not self._snapshot.index < first <= last <= self._last_index:
            raise KeyError((first, last))

        runs: list[Run] = []
        payloads: list[bytes] = []
        run_first = first
        run_term = Term(-1)
        size = 0
        for index, term, payload in self._entries(first, last):
            size += len(payload)
            if size > bytes_max and index > first:
                break
            if term != run_term:
                payloads = []
                run_first = index
                run_term = term
                runs.append(Run(run_first, run_term, payloads))
            payloads.append(payload)
        return runs

    def persist(self, batch: Batch, persist: Persist) -> None:
        """Add a Raft write to `batch`.

        Asserts Raft's guarantees: runs follow the log without a gap, terms never decrease, and no entry covered by the snapshot
        is truncated.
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
        """Delete all entries and start the log after `snapshot`, which is being installed. The hard state is kept."""
        self._drop_entries(batch)
        self._set_snapshot(batch, snapshot)
        self._last_index = snapshot.index

    def verify(self) -> None:
        """Read and verify every entry. Raises StorageDamaged."""
        for _ in self._entries(self.first_index, self._last_index):
            pass

    def checked_entries(self) -> Iterator[tuple[LogIndex, bytes | None]]:
        """Yield the index and payload of every entry. The payload is None if the entry is missing or corrupt."""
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
        assert index > self._snapshot.index, "entries covered by the snapshot must not be truncated"
        if index > self._last_index:
            return
        batch.delete_range(_LOG, keys.log_entry(self._shard, index), keys.log_entry(self._shard, keys.INDEX_MAX))
        kept = bisect_left(self._term_starts, index)
        if kept < len(self._term_starts):
            batch.delete_range(_META, keys.term_start(self._shard, index), keys.term_start(self._shard, keys.INDEX_MAX))
            self._term_starts = self._term_starts[:kept]
            self._terms = self._terms[:kept]
        self._last_index = LogIndex(index - 1)

    def _append(self, batch: Batch, run: Run) -> None:
        payloads = run.payloads
        term = run.term
        index = run.first_index
        assert payloads, "a run is never empty"
        assert index == self._last_index + 1, f"run starts at {index}, log ends at {self._last_index}"
        if not self._terms or term != self._terms[-1]:
            last_term = self.term(self._last_index)
            assert term >= last_term, f"term decreases from {last_term} to {term}"
            _put_term_start(self._shard, index, term, batch)
            self._term_starts += (index,)
            self._terms += (term,)
        put_entries(self._shard, run, batch)
        self._last_index = run.last_index

    def _start_after(self, batch: Batch, snapshot: SnapshotMeta) -> None:
        """Keep the entries after the snapshot if the log has its last entry, and otherwise delete the whole log (paper 7)."""
        assert snapshot.index >= self._snapshot.index, "the snapshot index must not decrease"
        if snapshot.index > self._last_index or self.term(snapshot.index) != snapshot.term:
            self.reset(batch, snapshot)
            return
        next_index = snapshot.index + 1
        start = keys.log_entry(self._shard, self.first_index)
        end = keys.log_entry(self._shard, next_index)
        batch.delete_range(_LOG, start, end)
        # Keep the start of the first remaining entry's term, even if it precedes that entry.
        stale = max(0, bisect_right(self._term_starts, next_index) - 1)
        if snapshot.index == self._last_index:
            stale = len(self._term_starts)
        if stale:
            last_stale = self._term_starts[stale - 1]
            batch.delete_range(_META, keys.term_start(self._shard, 0), keys.term_start(self._shard, last_stale + 1))
            self._term_starts = self._term_starts[stale:]
            self._terms = self._terms[stale:]
        self._set_snapshot(batch, snapshot)

    def _set_snapshot(self, batch: Batch, snapshot: SnapshotMeta) -> None:
        key = keys.shard_meta(self._shard, keys.SHARD_SNAPSHOT)
        batch.put(_META, key, keys.seal(_META, key, _encode(snapshot)))
        self._snapshot = snapshot

    def _set_hard_state(self, batch: Batch, hard_state: HardState) -> None:
        before = self._hard_state
        assert hard_state.term >= before.term, "the term must not decrease"
        assert hard_state.term > before.term or before.vote in (0, hard_state.vote), "at most one vote per term"
        key = keys.shard_meta(self._shard, keys.SHARD_HARD_STATE)
        batch.put(_META, key, keys.seal(_META, key, _encode(hard_state)))
        self._hard_state = hard_state

    def _drop_entries(self, batch: Batch) -> None:
        _drop_entries(self._shard, batch)
        self._term_starts = ()
        self._terms = ()

    def _load(self, kind: int, decode: Callable[[bytes], _Stored]) -> _Stored | None:
        key = keys.shard_meta(self._shard, kind)
        value = self._engine.get(_META, key)
        if value is None:
            return None
        body = keys.unseal(_META, key, value)
        try:
            return decode(body)
        except msgspec.DecodeError as error:
            raise self._corruption_error(f"cannot decode the metadata value of kind {kind}: {error}") from error

    def _load_term_starts(self) -> None:
        start = keys.term_start(self._shard, 0)
        end = keys.term_start(self._shard, keys.INDEX_MAX)
        starts: list[LogIndex] = []
        terms: list[Term] = []
        for key, value in self._engine.scan(_META, start, end):
            body = keys.unseal(_META, key, value)
            term = Term(_TERM.unpack(body)[0])
            if terms and term <= terms[-1]:
                raise self._corruption_error(f"the term does not increase at index {keys.term_start_index(key)}")
            starts.append(keys.term_start_index(key))
            terms.append(term)
        self._term_starts = tuple(starts)
        self._terms = tuple(terms)

    def _find_last_index(self) -> LogIndex:
        """Find the last index by scanning from first_index. A lower start would iterate over all compacted entries."""
        start = keys.log_entry(self._shard, self.first_index)
        end = keys.log_entry(self._shard, keys.INDEX_MAX)
        for key, _ in self._engine.scan(_LOG, start, end, limit=1):
            if keys.log_entry_index(key) != self.first_index:
                raise self._corruption_error(f"first entry is {keys.log_entry_index(key)}, expected {self.first_index}")
            for last, _ in self._engine.scan(_LOG, start, end, limit=1, reverse=True):
                return keys.log_entry_index(last)
        return self._snapshot.index

    def _check_terms(self) -> None:
        """Check that the terms in META are consistent with the entries in LOG."""
        if self._term_starts and self._term_starts[-1] > self._last_index:
            raise self._corruption_error(
                f"the log ends at index {self._last_index}, but a term begins at index {self._term_starts[-1]}"
            )
        self._check_first_term()
        if self._last_index > self._snapshot.index and self._hard_state.term < self._terms[-1]:
            raise self._corruption_error(
                f"an entry has term {self._terms[-1]}, but the hard state has term {self._hard_state.term}"
            )

    def _check_first_term(self) -> None:
        if self._last_index == self._snapshot.index:
            return
        if not self._term_starts or self._term_starts[0] > self.first_index or self._terms[0] < self._snapshot.term:
            raise self._corruption_error(f"the term of entry {self.first_index} is not known")

    def _entries(self, first: LogIndex, last: LogIndex) -> Iterator[tuple[LogIndex, Term, bytes]]:
        """Yield the verified entries first..last. Raises StorageDamaged if one is missing, corrupt or of the wrong term."""
        (_, seed) = _prefix_and_seed(self._shard)
        unpack = _HEADER.unpack_from
        expected = first
        end = keys.log_entry(self._shard, last + 1)

        while expected <= last:
            chunk = self._engine.scan(_LOG, keys.log_entry(self._shard, expected), end, limit=SCAN_ENTRIES)
            chunk_first = expected
            for key, value in chunk:
                if keys.log_entry_index(key) != expected:
                    break
                if len(value) < _HEADER_BYTES:
                    raise self._corruption_error(f"entry {expected} is truncated")
                checksum, term = unpack(value)
                payload = value[_HEADER_BYTES:]
                if checksum != crc32(payload, crc32(key[4:] + value[keys.CHECKSUM_BYTES : _HEADER_BYTES], seed)):
                    raise self._corruption_error(f"checksum mismatch in entry {expected}")
                if term != self.term(expected):
                    raise self._corruption_error(f"entry {expected} has term {term}, expected {self.term(expected)}")
                yield expected, Term(term), payload
                expected = LogIndex(expected + 1)
            if expected <= last and (expected - chunk_first) < SCAN_ENTRIES:
                raise self._corruption_error(f"entry {expected} is missing")

    def _corruption_error(self, problem: str) -> StorageDamaged:
        return StorageDamaged(f"the Raft log of shard {self._shard} is corrupt: {problem}", shard=self._shard)


def last_stored_entry(engine: Engine, shard: ShardId) -> LogIndex:
    """Return the index of the last entry on disk, even in a corrupt log, or 0 if there is none."""
    start = keys.log_entry(shard, 0)
    end = keys.log_entry(shard, keys.INDEX_MAX)
    return next((keys.log_entry_index(key) for key, _ in engine.scan(_LOG, start, end, limit=1, reverse=True)), LogIndex(0))


def put_entries(shard: ShardId, run: Run, batch: Batch) -> None:
    """Store entries at their indexes. An open ShardLog does not see them, so external callers must follow with `found_log`."""
    # The loop runs once per entry, so it does minimal work and inlines Batch.put.
    (prefix, seed) = _prefix_and_seed(shard)
    packed_term = _TERM.pack(run.term)
    term = run.term
    pack_index = _INDEX.pack
    pack_header = _HEADER.pack
    append = batch.operations.append
    size = 0
    index = run.first_index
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
    """Create the log of a new shard, starting after a snapshot that was built without this log.

    terms: the first index of each term, if `put_entries` has stored entries after the snapshot. The first term starts with the
        first of those entries.
    """
    for kind, value in ((keys.SHARD_HARD_STATE, hard_state), (keys.SHARD_SNAPSHOT, snapshot)):
        key = keys.shard_meta(shard, kind)
        batch.put(_META, key, keys.seal(_META, key, _encode(value)))
    for first, term in terms:
        _put_term_start(shard, first, term, batch)


def erase_log(shard: ShardId, batch: Batch) -> None:
    """Delete a shard's log, even a corrupt one, when its replica is removed from this node."""
    _drop_entries(shard, batch)
    for kind in (keys.SHARD_HARD_STATE, keys.SHARD_SNAPSHOT):
        batch.delete(_META, keys.shard_meta(shard, kind))


def _put_term_start(shard: ShardId, first: LogIndex, term: Term, batch: Batch) -> None:
    key = keys.term_start(shard, first)
    batch.put(_META, key, keys.seal(_META, key, _TERM.pack(term)))


def _prefix_and_seed(shard: ShardId) -> tuple[bytes, int]:
    """Return a log's key prefix and the checksum of that prefix. They are not cached, to save memory for idle logs."""
    prefix = keys.log_entry(shard, 0)[:4]
    return prefix, crc32(prefix, keys.family_seed(_LOG))


def _drop_entries(shard: ShardId, batch: Batch) -> None:
    batch.delete_range(_LOG, keys.log_entry(shard, 0), keys.log_entry(shard, keys.INDEX_MAX))
    batch.delete_range(_META, keys.term_start(shard, 0), keys.term_start(shard, keys.INDEX_MAX))
