"""Indexes of a Table: find the rows with a certain value in a field, without looking at the others.

    jobs: Table[Job] = field.private(index=("state", "owner"))

An index is built from the rows when it is first used, and kept up to date with every write from then on. Each change of it
has its undo in the journal. It is no part of the dump.

Invariant: after every write and every rollback, an index that exists has for each value exactly the names of the rows with
that value. As in a scan, 1.0 equals 1.00. The cost of a query is a function of the state alone, because replicas differ in
which indexes they have built.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from heapq import heappop, heappush
from typing import Any

from cluster.documents.state.journal import Journal

SPARE = 16
"""So many names that have left may always be held."""


class Indexes:
    """The indexes of one table.

    by_field: value -> names of its rows, for each indexed field that was used.
    """

    __slots__ = ("_firsts", "by_field", "fields")

    def __init__(self, fields: tuple[str, ...]) -> None:
        self.fields = fields
        self.by_field: dict[str, dict[Any, dict[Any, None]]] = {}
        self._firsts: dict[tuple[str, Any], _First] = {}
        """By field and value, where somebody asked for the first row."""

    def names(self, field: str, value: Any, rows: dict[Any, Any], journal: Journal | None) -> Collection[Any]:
        """The names of the rows that have `value`, in no order. Raises TypeError for a value that cannot be looked up."""
        found = self.by_field.get(field)
        if found is None:
            found = {}
            for name, row in rows.items():
                found.setdefault(row.__dict__[field], {})[name] = None
            self.by_field[field] = found
            if journal is not None and journal.active:
                journal.undo.append((self.forget,))  # what is undone after this was written before the index was there
        return found.get(value, ())

    def first(self, field: str, value: Any, names: Iterable[Any], order: Mapping[Any, int]) -> Any:
        """That of `names` which is first in `order`. names: what `names` gave for this field and value, and not empty."""
        first = self._firsts.get((field, value))
        if first is None:
            first = self._firsts[field, value] = _First(names)
        return first.of(self.by_field[field][value], order)

    def forget(self) -> None:
        """Drop the indexes. They are built anew when they are needed."""
        self.by_field.clear()
        self._firsts.clear()

    def insert(self, name: Any, row: Any, journal: Journal | None) -> None:
        """Add a new row."""
        for field in self.by_field:
            self._add(field, row.__dict__[field], name)
        if journal is not None and self.by_field:
            journal.undo.append((self.delete, name, row, None))

    def delete(self, name: Any, row: Any, journal: Journal | None) -> None:
        """Remove a row, under the values that it has."""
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
                del self._firsts[field, value]  # most names have left; it is made anew when somebody asks

    def _drop(self, field: str, value: Any, name: Any) -> None:
        names = self.by_field[field][value]
        del names[name]
        if not names:
            del self.by_field[field][value]
            self._firsts.pop((field, value), None)


class _First:
    """Finds the first of some names without looking at the others. added: names that came since it was last asked."""

    __slots__ = ("_heap", "_pushed", "added")

    def __init__(self, names: Iterable[Any]) -> None:
        self._heap: list[tuple[int, int, Any]] = []
        """Places, with a number that makes each entry differ, and names. Names that left are still there."""
        self._pushed = 0
        self.added = list(names)

    @property
    def size(self) -> int:
        """How many names it holds, with those that left and came again."""
        return len(self._heap) + len(self.added)

    def of(self, names: Collection[Any], order: Mapping[Any, int]) -> Any:
        """The first of `names`, which are those that were added and did not leave."""
        heap = self._heap
        for name in self.added:
            if name in names:
                self._pushed += 1
                heappush(heap, (order[name], self._pushed, name))
        self.added.clear()
        while heap[0][2] not in names or order[heap[0][2]] != heap[0][0]:
            heappop(heap)
        return heap[0][2]
