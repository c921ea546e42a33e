"""Secondary indexes of a Table, which find the rows with a given field value without a scan.

    jobs: Table[Job] = field.private(index=("state", "owner"))

An index is built from the rows on first use, and every later write maintains it. Each index change has an undo entry in the
journal. Indexes are not part of the dump.

Invariant: after every write and every rollback, each built index maps every value to exactly the names of the rows that have
it. As in a scan, 1.0 equals 1.00. The steps charged for a query depend only on the state, because replicas differ in which
indexes they have built.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from heapq import heappop, heappush
from typing import Any

from cluster.documents.meter import paced
from cluster.documents.state.journal import Journal

SPARE = 16
"""The number of stale entries that a `_First` heap may always hold."""


class Indexes:
    """The secondary indexes of one table.

    by_field: for each index that has been used, a map from value to row names.
    """

    __slots__ = ("_firsts", "by_field", "fields")

    def __init__(self, fields: tuple[str, ...]) -> None:
        self.fields = fields
        self.by_field: dict[str, dict[Any, dict[Any, None]]] = {}
        self._firsts: dict[tuple[str, Any], _First] = {}
        """The heaps for each field and value whose first row has been queried."""

    def names(self, field: str, value: Any, rows: dict[Any, Any], journal: Journal | None) -> Collection[Any]:
        """Return the names of the rows that have `value`, unordered. Raises TypeError for an unhashable value."""
        found = self.by_field.get(field)
        if found is None:
            found = {}
            for name, row in paced(rows.items()):
                found.setdefault(row.__dict__[field], {})[name] = None
            self.by_field[field] = found
            if journal is not None and journal.active:
                journal.undo.append((self.forget,))  # the remaining undo entries predate the index
        return found.get(value, ())

    def first(self, field: str, value: Any, names: Iterable[Any], order: Mapping[Any, int]) -> Any:
        """Return the earliest of `names` in `order`. `names` must be the non-empty result of `self.names` for this value."""
        first = self._firsts.get((field, value))
        if first is None:
            first = self._firsts[field, value] = _First(names)
        return first.of(self.by_field[field][value], order)

    def forget(self) -> None:
        """Drop the indexes. They are rebuilt on demand."""
        self.by_field.clear()
        self._firsts.clear()

    def insert(self, name: Any, row: Any, journal: Journal | None) -> None:
        """Add a new row."""
        for field in self.by_field:
            self._add(field, row.__dict__[field], name)
        if journal is not None and self.by_field:
            journal.undo.append((self.delete, name, row, None))

    def delete(self, name: Any, row: Any, journal: Journal | None) -> None:
        """Remove a row, using its current field values."""
        for field in self.by_field:
            self._drop(field, row.__dict__[field], name)
        if journal is not None and self.by_field:
            journal.undo.append((self.insert, name, row, None))

    def replace(self, field: str, name: Any, old: Any, new: Any, journal: Journal | None) -> None:
        """Move a row to the new value of its field."""
        if field not in self.by_field:
            return
        self._drop(field, old, name)
        self._add(field, new, name)
        if journal is not None:
            journal.undo.append((self.replace, field, name, new, old, None))

    def _add(self, field: str, value: Any, name: Any) -> None:
        self.by_field[field].setdefault(value, {})[name] = None
        if self._firsts and (first := self._firsts.get((field, value))) is not None:
            first.added.append(name)
            if first.size > SPARE + 2 * len(self.by_field[field][value]):
                del self._firsts[field, value]  # most entries are stale; the next query rebuilds the heap

    def _drop(self, field: str, value: Any, name: Any) -> None:
        names = self.by_field[field][value]
        del names[name]
        if not names:
            del self.by_field[field][value]
            self._firsts.pop((field, value), None)


class _First:
    """A heap with lazy deletion that finds the first row among those with one indexed value.

    added: the names that were added since the last query.
    """

    __slots__ = ("_heap", "_pushed", "added")

    def __init__(self, names: Iterable[Any]) -> None:
        self._heap: list[tuple[int, int, Any]] = []
        """Entries of (sequence number, unique tiebreaker, name), including stale ones."""
        self._pushed = 0
        self.added = list(names)

    @property
    def size(self) -> int:
        """The number of entries, including stale and duplicate ones."""
        return len(self._heap) + len(self.added)

    def of(self, names: Collection[Any], order: Mapping[Any, int]) -> Any:
        """Return the first of `names`, which must be the names that were added and are still present."""
        heap = self._heap
        for name in self.added:
            if name in names:
                self._pushed += 1
                heappush(heap, (order[name], self._pushed, name))
        self.added.clear()
        while heap[0][2] not in names or order[heap[0][2]] != heap[0][0]:
            heappop(heap)
        return heap[0][2]
