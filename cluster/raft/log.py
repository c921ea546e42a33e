"""A replica's Raft log: recent entries in memory (the tail), backed by the stored log.

Indexes are contiguous and terms never decrease, so binary search finds the start of a term. If two logs have an entry with the
same index and term, they are identical up to that entry (paper 5.3, log matching).

Invariants: snapshot.index <= persisted <= last_index, and all entries after `persisted` are in the tail, so Raft never reads an
entry from storage that the owner may not have written yet. Runs are immutable, because storage, replication and apply share
them.
"""

from __future__ import annotations

from bisect import bisect_right

from cluster.errors import InvalidRequest
from cluster.foundation.empty import NO_ITEMS
from cluster.ids import LogIndex, Term
from cluster.raft.configuration import entries_in
from cluster.raft.events import LogStorage
from cluster.raft.messages import AppendEntries, Run, SnapshotMeta

ENTRY_OVERHEAD_BYTES = 16
"""Added to the size of each payload, so that byte limits also bound the number of tiny entries."""

TERM_ENDS_MAX = 16
"""The number of earlier terms that a snapshot describes."""


def size_of(payloads: list[bytes]) -> int:
    """Return the size of these entries as counted by all limits in this package."""
    return sum(map(len, payloads)) + ENTRY_OVERHEAD_BYTES * len(payloads)


def check_append(message: AppendEntries) -> None:
    """Raise InvalidRequest unless the runs are contiguous after the previous entry and their configurations are valid."""
    last = message.previous_index
    last_term = message.previous_term
    for run in message.runs:
        if run.first_index != last + 1 or not run.payloads or not last_term <= run.term <= message.term:
            raise InvalidRequest(
                f"entries at index {run.first_index} (term {run.term}) cannot follow index {last} (term {last_term})"
            )
        entries_in(run)
        last = run.last_index
        last_term = run.term


def runs_after(runs: list[Run], index: LogIndex) -> list[Run]:
    """Return the entries after `index`."""
    kept: list[Run] = []
    for run in runs:
        if run.first_index > index:
            kept.append(run)
        elif run.last_index > index:
            kept.append(Run(LogIndex(index + 1), run.term, run.payloads[index + 1 - run.first_index :]))
    return kept


def _head(run: Run, first: LogIndex, last: LogIndex, bytes_max: int) -> Run:
    """Return the entries first..last of a run that fit in `bytes_max`, and at least one."""
    payloads = run.payloads[first - run.first_index : last + 1 - run.first_index]
    count = size = 0
    for payload in payloads:
        size += len(payload) + ENTRY_OVERHEAD_BYTES
        if size > bytes_max and count:
            break
        count += 1
    return Run(first, run.term, payloads[:count])


class Log:
    """A replica's Raft log, with recent entries cached in memory and older ones read from storage.

    snapshot: the snapshot after which the log starts.
    last_index, last_term: the index and term of the last entry, or of the snapshot if the log is empty.
    persisted: the index up to which the log is durable.
    tail_bytes: the size of the entries in memory.
    """

    __slots__ = ("_firsts", "_runs", "_sizes", "_storage", "last_index", "last_term", "persisted", "snapshot", "tail_bytes")

    def __init__(self, storage: LogStorage) -> None:
        self._storage = storage
        self._firsts: list[int] = NO_ITEMS
        self._runs: list[Run] = NO_ITEMS
        self._sizes: list[int] = NO_ITEMS
        self.tail_bytes = 0
        self.snapshot: SnapshotMeta = storage.snapshot
        self.last_index: LogIndex = storage.last_index
        self.last_term: Term = storage.term(self.last_index)
        self.persisted: LogIndex = self.last_index

    @property
    def tail_first(self) -> int:
        """The index of the first entry in memory."""
        return self._firsts[0] if self._firsts else self.last_index + 1

    def term_of(self, index: LogIndex) -> Term:
        """Return the term of a retained entry or of the snapshot index. Raises KeyError for any other index."""
        if index == self.last_index:
            return self.last_term
        if index == self.snapshot.index:
            return self.snapshot.term
        if not self.snapshot.index < index < self.last_index:
            raise KeyError(index)
        if index >= self.tail_first:
            return self._runs[bisect_right(self._firsts, index) - 1].term
        return self._storage.term(index)

    def matches(self, index: LogIndex, term: Term) -> bool:
        """Whether the log has an entry with this index and term."""
        return self.snapshot.index <= index <= self.last_index and self.term_of(index) == term

    def append(self, run: Run, size: int) -> None:
        """Append a run whose `size_of` is `size`."""
        assert run.first_index == self.last_index + 1, "a run must follow the log without a gap"
        assert run.term >= self.last_term, "terms must not decrease along the log"
        if not self._runs:
            self._firsts = []
            self._runs = []
            self._sizes = []
        self._firsts.append(run.first_index)
        self._runs.append(run)
        self._sizes.append(size)
        self.tail_bytes += size
        self.last_index = run.last_index
        self.last_term = run.term

    def truncate_from(self, index: LogIndex) -> None:
        """Delete all entries from `index` on."""
        assert self.snapshot.index < index <= self.last_index, "only retained entries can be truncated"
        last_term = self.term_of(LogIndex(index - 1))
        keep = bisect_right(self._firsts, index - 1)
        self.tail_bytes -= sum(self._sizes[keep:])
        del self._firsts[keep:], self._runs[keep:], self._sizes[keep:]
        if keep and self._runs[-1].last_index >= index:
            run = self._runs[-1]
            cut = Run(run.first_index, run.term, run.payloads[: index - run.first_index])
            size = size_of(cut.payloads)
            self.tail_bytes += size - self._sizes[-1]
            self._runs[-1] = cut
            self._sizes[-1] = size
        self.last_index = LogIndex(index - 1)
        self.last_term = last_term
        self.persisted = min(self.persisted, self.last_index)

    def slice(self, first: LogIndex, last: LogIndex, bytes_max: int) -> tuple[list[Run], int]:
        """Return the entries from `first` up to `last` that fit in `bytes_max` (at least one), and their size.

        The result may also stop where the in-memory tail begins. Raises KeyError if `first` is not in the log.
        """
        if not self.snapshot.index < first <= last <= self.last_index:
            raise KeyError(first)
        if self._runs and first == self._firsts[-1] and last == self.last_index and self._sizes[-1] <= bytes_max:
            return self._runs[-1:], self._sizes[-1]  # a replica that keeps up reads only the newest run

        tail_first = self.tail_first
        if first < tail_first:
            runs = self._storage.runs(first, LogIndex(min(last, tail_first - 1)), bytes_max)
            return runs, sum([size_of(run.payloads) for run in runs])

        position = bisect_right(self._firsts, first) - 1
        result: list[Run] = []
        total = 0
        while first <= last:
            run = self._runs[position]
            size = self._sizes[position]
            run_last = run.last_index
            if first != run.first_index or run_last > last or total + size > bytes_max:
                run = _head(run, first, last, bytes_max - total)
                size = size_of(run.payloads)
                if total + size > bytes_max and result:
                    break
            result.append(run)
            total += size
            first = LogIndex(first + len(run.payloads))
            if first <= run_last or total >= bytes_max:
                break
            position += 1
        return result, total

    def first_conflict(self, run: Run) -> LogIndex | None:
        """Return the index of the first entry that conflicts with `run`, or None. The entry before `run` must match.

        The log may be truncated only at the first conflict (paper 5.3, trap 25). Terms never decrease, so matching entries come
        first, and comparing the last overlapping entry is usually enough.
        """
        end = min(run.last_index, self.last_index)
        if run.first_index > end or self.term_of(LogIndex(end)) == run.term:
            return None
        if self.term_of(run.first_index) != run.term:
            return run.first_index
        # Low matches, high conflicts.
        low = run.first_index
        high = LogIndex(end)
        while high - low > 1:
            middle = LogIndex((low + high) // 2)
            if self.term_of(middle) == run.term:
                low = middle
            else:
                high = middle
        return high

    def newest_at_most(self, index: LogIndex, term: Term) -> LogIndex:
        """Return the last index up to `index` whose term is at most `term`. No later entry can match a log with `term` at
        `index`.

        If there is none, return the snapshot's index: entries in a snapshot are committed, so they always match.
        """
        low = self.snapshot.index
        high = min(index, self.last_index)
        if high <= low:
            return low
        if self.term_of(high) <= term:
            return high
        while high - low > 1:  # the term at high is too large; low is at or below the result
            middle = LogIndex((low + high) // 2)
            if self.term_of(middle) <= term:
                low = middle
            else:
                high = middle
        return low

    def term_ends_before(self, index: LogIndex) -> tuple[tuple[LogIndex, Term], ...]:
        """Return `SnapshotMeta.term_ends` for a snapshot at this index."""
        ends: list[tuple[LogIndex, Term]] = []
        while (term := self.term_of(index)) > self.snapshot.term and len(ends) < TERM_ENDS_MAX:
            index = self.newest_at_most(index, Term(term - 1))
            if index:
                ends.append((index, self.term_of(index)))
        return (*ends, *self.snapshot.term_ends)[:TERM_ENDS_MAX]

    def committed_by(self, meta: SnapshotMeta) -> LogIndex:
        """Return the last index of this log that another replica's snapshot proves to be committed.

        One leader wrote all entries of a term, so if one of them is committed, so are those before it.
        """
        for end, term in ((meta.index, meta.term), *meta.term_ends[:TERM_ENDS_MAX]):
            index = self.newest_at_most(end, term)
            if self.term_of(index) == term:
                return index
        return self.snapshot.index

    def compact_to(self, meta: SnapshotMeta) -> None:
        """Compact the log up to `meta`, which must match one of its entries, and free their memory."""
        assert self.matches(meta.index, meta.term), "the compaction point must be an entry of the log"
        self._drop_through(meta.index, 0)
        self.snapshot = meta

    def reset_to(self, meta: SnapshotMeta) -> None:
        """Replace the whole log with a durable snapshot."""
        self._firsts = self._runs = self._sizes = NO_ITEMS
        self.tail_bytes = 0
        self.snapshot = meta
        self.last_index = self.persisted = meta.index
        self.last_term = meta.term

    def trim(self, floor: LogIndex, bytes_max: int) -> None:
        """Evict durable entries up to `floor` from memory, oldest first, until at most `bytes_max` is used."""
        if self.tail_bytes > bytes_max:
            # Trim to three quarters of the limit, so that the next append does not trim again.
            self._drop_through(min(floor, self.persisted), bytes_max * 3 // 4)

    def _drop_through(self, floor: LogIndex, bytes_max: int) -> None:
        drop = 0
        held = self.tail_bytes
        while drop < len(self._runs) and held > bytes_max and self._runs[drop].last_index <= floor:
            held -= self._sizes[drop]
            drop += 1
        if drop:
            self.tail_bytes = held
            if drop == len(self._runs):
                self._firsts = self._runs = self._sizes = NO_ITEMS
            else:
                del self._firsts[:drop], self._runs[:drop], self._sizes[:drop]

    def invariants(self) -> None:
        """Assert the invariants of this module. Runs are immutable, so only the last run's size is recomputed."""
        assert self.snapshot.index <= self.persisted <= self.last_index, (
            "persisted must be between the snapshot and the last index"
        )
        assert self.tail_first <= self.persisted + 1, "entries that are not durable must be in memory"
        expected = self.tail_first
        term = Term(0)
        total = 0
        for first, run, size in zip(self._firsts, self._runs, self._sizes, strict=True):
            assert first == run.first_index == expected, "tail runs are contiguous"
            assert run.payloads, "runs are never empty"
            assert run.term >= term, "terms must not decrease along the tail"
            expected = first + len(run.payloads)
            term = run.term
            total = total + size
        assert expected == self.last_index + 1, "the tail ends at the last entry"
        assert not self._runs or self._sizes[-1] == size_of(self._runs[-1].payloads), "the cached run size must be correct"
        assert total == self.tail_bytes, "tail_bytes must equal the size of the tail"
        assert not self._runs or term == self.last_term, "last_term must be the term of the last entry"
