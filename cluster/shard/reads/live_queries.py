"""Live queries: long polls that wait in a shard until their result changes, sent by nodes whose clients watch an aggregate.

Each query is indexed by the prefix that all rows of its page share. An inserted or removed row finds the affected queries with
one lookup per distinct prefix length. Thousands of searches may share a prefix, so the comparisons take several turns.

Correctness does not depend on this module: a node that misses a response repeats its query.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Container, Iterator, Mapping
from typing import Final, NamedTuple

from cluster.documents.runtime import DeclaredAggregate
from cluster.documents.views.indexes import AffectedRange, Row
from cluster.documents.views.scoped_measures import changed_measures
from cluster.documents.views.terms import SEPARATOR
from cluster.foundation.session.operations import Operation
from cluster.shard.indexes.store import Entry
from cluster.shard.messages.ready import StreamKey
from cluster.shard.waiting.watches import Waiting

COMPARED_AT_ONCE = 8192
"""The comparisons of a row with a query in one turn, which take a few milliseconds."""
BYTES_PER_COMPARISON: Final = 4096
"""A row counts once more for each such amount of terms."""
BACKLOG_MAX = 1024
"""The number of uncompared changes above which all queries are evaluated again instead."""

_IndexRow = tuple[str, Row]
"""The full name of an aggregate or index, and a row or its prefix."""


class _LiveQuery(NamedTuple):
    """A query that waits for its result to change, with the range of rows that can affect the result."""

    operation: Operation
    place: _IndexRow
    reach: AffectedRange


def _standing_of(entry: Entry, name: str, aggregate: DeclaredAggregate) -> tuple[bool, bytes]:
    """Return what decides whether an aggregate counts a document as left out."""
    part = entry.parts.get(name)
    if part:
        return entry.is_stale, part.outline
    if entry.code_hash:
        return entry.is_stale, b""
    return entry.is_stale, aggregate.outline


def _changed_rows(
    aggregates: Mapping[str, DeclaredAggregate], watched: Container[str], old: Entry, new: Entry
) -> Iterator[_IndexRow]:
    """Yield the rows that a change inserts or removes. watched: the indexes and scoped measures that have queries."""
    for name, aggregate in aggregates.items():
        parts = old.parts.get(name), new.parts.get(name)
        if parts[0] == parts[1]:
            continue
        yield name, ()
        for scoped in aggregate.scoped.values():
            if scoped.name in watched:
                for measure in changed_measures(*parts):
                    yield scoped.name, (measure,)

        for order in aggregate.indexes.values():
            listings = [(part.listings[order.id], part.value) for part in parts if part and order.id in part.listings]
            if order.name not in watched or listings[:1] == listings[1:]:
                continue
            for listing, _ in listings:
                for owner in listing.owners.split(SEPARATOR)[1:-1]:
                    yield order.name, (owner, *listing.place, listing.terms)


class LiveQueryRegistry:
    """An index of the live queries on one space, with at most one query per stream."""

    __slots__ = ("_by_row", "_by_stream", "_candidates", "_changes", "_lengths", "_row")

    def __init__(self) -> None:
        self._by_stream: dict[StreamKey, _LiveQuery] = {}
        self._by_row: dict[_IndexRow, dict[StreamKey, _LiveQuery]] = {}
        self._lengths: dict[str, dict[int, int]] = {}
        """For each aggregate or index, the number of registered prefixes of each length."""
        self._changes: deque[Iterator[_IndexRow]] = deque()
        self._row: Row = ()
        self._candidates: deque[tuple[StreamKey, _LiveQuery]] = deque()
        """The queries that have yet to be compared with `_row`, which belongs to the first of `_changes`."""

    def __len__(self) -> int:
        return len(self._by_stream)

    @property
    def backlog(self) -> int:
        """The number of changes that have not been compared with all queries."""
        return len(self._changes)

    @property
    def streams(self) -> list[StreamKey]:
        """The streams that have a live query."""
        return list(self._by_stream)

    def add(self, stream: StreamKey, operation: Operation, reach: AffectedRange) -> None:
        """Register a query, replacing the stream's previous one.

        Query IDs increase, so a query that was overtaken while it waited for leadership confirmation is ignored.
        """
        before = self._by_stream.get(stream)
        if before is not None and before.operation.id > operation.id:
            return
        self.drop(stream)
        row = (operation.aggregate, reach.first)
        question = self._by_stream[stream] = _LiveQuery(operation, row, reach)
        if row not in self._by_row:
            self._by_row[row] = {}
            lengths = self._lengths.setdefault(operation.aggregate, {})
            lengths[len(reach.first)] = lengths.get(len(reach.first), 0) + 1
        self._by_row[row][stream] = question

    def drop(self, stream: StreamKey) -> None:
        """Remove a stream's query, if it has one."""
        question = self._by_stream.pop(stream, None)
        if question is None:
            return

        name, first = question.place
        questions = self._by_row[question.place]
        del questions[stream]
        if questions:
            return

        del self._by_row[question.place]
        lengths = self._lengths[name]
        lengths[len(first)] -= 1
        if not lengths[len(first)]:
            del lengths[len(first)]
        if not lengths:
            del self._lengths[name]

    def note_change(self, aggregates: Mapping[str, DeclaredAggregate], old: Entry, new: Entry) -> list[Waiting]:
        """Queue a change of an entry for `take_affected`. If it concerns all queries, remove and return them instead."""
        if not self._by_stream or self.backlog >= BACKLOG_MAX:
            return self.take_all()
        if any(_standing_of(old, *each) != _standing_of(new, *each) for each in aggregates.items()):
            return self.take_all()  # every response has `left_out`
        self._changes.append(_changed_rows(aggregates, self._lengths, old, new))
        return []

    def take_affected(self) -> list[Waiting]:
        """Do a slice of the comparisons. Remove and return the queries whose result may have changed."""
        met = []
        cost = 0
        while self._changes and cost < COMPARED_AT_ONCE:
            cost += 1
            if self._candidates:
                stream, question = self._candidates.popleft()
                if question.reach.patterns:
                    cost += len(self._row[-1]) // BYTES_PER_COMPARISON
                if question.reach.includes(self._row) and self._by_stream.get(stream) is question:
                    met.append((stream, question.operation))
                    self.drop(stream)
            elif changed := next(self._changes[0], None):
                name, self._row = changed
                for length in self._lengths.get(name, ()):
                    self._candidates += self._by_row.get((name, self._row[:length]), {}).items()
            else:
                self._changes.popleft()
        return met

    def take_all(self) -> list[Waiting]:
        """Remove and return all queries."""
        taken = [(stream, question.operation) for stream, question in self._by_stream.items()]
        self._by_stream = {}
        self._by_row = {}
        self._lengths = {}
        self._changes.clear()
        self._candidates.clear()
        return taken
