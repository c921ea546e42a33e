"""Live queries: long polls that wait in a shard until their result changes, sent by nodes whose clients watch an aggregate.

Each query is indexed by the prefix that all rows of its page share. An inserted or removed row finds the affected queries with
one lookup per distinct prefix length, and unaffected queries cost nothing.

Correctness does not depend on this module: a node that misses a response repeats its query.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from cluster.documents.runtime import DeclaredAggregate
from cluster.documents.views.indexes import AffectedRange, Row
from cluster.documents.views.scoped_measures import changed_measures
from cluster.documents.views.terms import SEPARATOR
from cluster.foundation.session.operations import Operation
from cluster.shard.indexes.store import Entry
from cluster.shard.messages.ready import StreamKey
from cluster.shard.reads.waiting_watches import Waiting

_IndexRow = tuple[str, Row]
"""The full name of an aggregate or index, and a row prefix."""


class _LiveQuery(NamedTuple):
    """A query that waits for its result to change, with the range of rows that can affect the result."""

    operation: Operation
    place: _IndexRow
    reach: AffectedRange


def _standing_of(entry: Entry, name: str, aggregate: DeclaredAggregate) -> tuple[bool, bytes]:
    """Return what decides whether an aggregate counts a document as left out."""
    part = entry.parts.get(name)
    return entry.is_stale, part.outline if part else b"" if entry.code_hash else aggregate.outline


class LiveQueryRegistry:
    """An index of the live queries on one space, with at most one query per stream."""

    __slots__ = ("_by_row", "_by_stream", "_lengths")

    def __init__(self) -> None:
        self._by_stream: dict[StreamKey, _LiveQuery] = {}
        self._by_row: dict[_IndexRow, dict[StreamKey, _LiveQuery]] = {}
        self._lengths: dict[str, dict[int, int]] = {}
        """For each aggregate or index, the number of registered prefixes of each length."""

    def __len__(self) -> int:
        return len(self._by_stream)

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

    def take_affected(self, aggregates: Mapping[str, DeclaredAggregate], old: Entry, new: Entry) -> list[Waiting]:
        """Remove and return the queries whose result may have changed with a document's entry."""
        met: list[Waiting] = []
        for name, aggregate in aggregates.items() if self._by_stream else ():
            if _standing_of(old, name, aggregate) != _standing_of(new, name, aggregate):  # every response has `left_out`
                return met + self.take_all()
            parts = old.parts.get(name), new.parts.get(name)
            if parts[0] == parts[1]:
                continue
            met += self.take_met(name, ())
            for scoped in aggregate.scoped.values():
                for measure in changed_measures(*parts) if scoped.name in self._lengths else ():
                    met += self.take_met(scoped.name, (measure,))
            for order in aggregate.indexes.values():
                listings = [(part.listings[order.id], part.value) for part in parts if part and order.id in part.listings]
                for listing, _ in listings if order.name in self._lengths and listings[:1] != listings[1:] else ():
                    for owner in listing.owners.split(SEPARATOR)[1:-1]:
                        met += self.take_met(order.name, (owner, *listing.place, listing.terms))
        return met

    def take_met(self, name: str, row: Row) -> list[Waiting]:
        """Remove and return the queries whose result may have changed because this index row was inserted or removed."""
        met = []
        for length in self._lengths.get(name, ()):
            for stream, question in self._by_row.get((name, row[:length]), {}).items():
                if question.reach.includes(row):
                    met.append((stream, question.operation))
        for stream, _ in met:
            self.drop(stream)
        return met

    def take_all(self) -> list[Waiting]:
        """Remove and return all queries."""
        taken = [(stream, question.operation) for stream, question in self._by_stream.items()]
        self._by_stream, self._by_row, self._lengths = {}, {}, {}
        return taken
