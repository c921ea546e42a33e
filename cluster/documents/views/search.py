"""Filters the rows of an index by words and tags, in steps of bounded cost.

A search first scans the caller's rows in order. One step suffices if the terms are common, or if the caller has few documents.
Otherwise the search looks for a short list of candidates in the inverted index, and failing that, continues its scan in later
turns.

Invariant: every method gives the same full page, which depends only on the caller's own rows. A search never ends a page early
to save work, because the page's length and token would then reveal how common a term is in the documents of others.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Iterable, Mapping
from typing import Any, Final

from cluster.documents.views.indexes import LAST, AffectedRange, Index, Order, Range, Row, first_rows
from cluster.documents.views.postings import Postings
from cluster.documents.views.terms import matches

STEP_BYTES = 2 * 1024 * 1024
"""The amount of packed terms that one step compares, which takes about two milliseconds."""
VISIT_BYTES: Final = 2048
"""The fixed cost of visiting a row, in the unit of `STEP_BYTES`."""
DOCUMENT_BYTES: Final = 160
"""The overhead of a document, in addition to its rows and terms."""


def _cost(row: Row, wanted: Range) -> int:
    return VISIT_BYTES + len(row[-1]) * len(wanted.patterns)


class _Scan:
    """The progress of one search.

    low, high: the part of the query's range that remains to be scanned.
    found: all current rows that match in the other part, in ascending order.
    is_idle: whether it has not advanced since the last housekeeping round.
    """

    __slots__ = ("found", "high", "is_idle", "low", "wanted")

    def __init__(self, wanted: Range) -> None:
        self.wanted = wanted
        self.low, self.high = wanted.low, wanted.high
        self.found: list[Row] = []
        self.is_idle = False

    def advance(self, remaining: Iterable[Row]) -> bool:
        """Take one step, and return whether `found` now determines the page and whether another page follows."""
        wanted, budget, self.is_idle = self.wanted, STEP_BYTES, False
        for row in remaining:
            if len(self.found) > wanted.limit:
                break
            if matches(row[-1], wanted.patterns):
                insort(self.found, row)
            budget -= _cost(row, wanted)
            if budget <= 0:
                self.low, self.high = (self.low, row) if wanted.reverse else ((*row, LAST), self.high)
                return False
        return True

    def has_passed(self, row: Row) -> bool:
        """Return whether a row belongs in `found`."""
        wanted = self.wanted
        return wanted.low <= row < wanted.high and not self.low <= row < self.high and matches(row[-1], wanted.patterns)


class SearchIndex(Index):
    """An index whose rows end with one more element: the document's packed terms, which all its rows share."""

    __slots__ = ("_documents", "_free", "_numbers", "_postings", "_scans")

    def __init__(self, order: Order) -> None:
        super().__init__(order)
        self._reset()

    def _reset(self) -> None:
        self._postings = Postings()
        self._numbers: dict[str, int] = {}
        self._free: list[int] = []
        self._documents: dict[int, Row] = {}
        """One row of each document, by the document's number."""
        self._scans: dict[Row, dict[bytes, _Scan]] = {}
        """The unfinished searches, by `_owner` and query."""

    def rows(self, key: str, value: Any, fields: Mapping[str, Any], shown: bytes) -> list[Row]:
        """See Index.rows. They omit the searched text, which may be long, unless it is also a sort field."""
        order = self._order
        if order.search.words and order.search.words not in order.fields:
            shown = order.shown({name: each for name, each in value.items() if name != order.search.words})
        packed = order.search.pack(value)
        return [(*row, packed) for row in order.rows(key, value, fields, shown)]

    def _owner(self, row: Row) -> Row:
        """Return the start of a row that names who may find it."""
        return row[:1] if self._order.people else ()

    def _size_of(self, rows: list[Row]) -> int:
        return super()._size_of(rows) + len(rows[0][-2]) + DOCUMENT_BYTES if rows else 0

    @property
    def size(self) -> int:
        """See Index.size."""
        return super().size + self._postings.size

    def _drop(self) -> None:
        super()._drop()
        self._reset()

    def _store(self, gone: list[Row], come: list[Row]) -> None:
        super()._store(gone, come)
        self._post(gone[0] if gone else (), come[0] if come else ())
        for row in gone:
            for scan in self._scans_past(row):
                scan.found.remove(row)
        for row in come:
            for scan in self._scans_past(row):
                insort(scan.found, row)

    def _scans_past(self, row: Row) -> list[_Scan]:
        return [scan for scan in self._scans.get(self._owner(row), {}).values() if scan.has_passed(row)]

    def _post(self, old: Row, new: Row) -> None:
        """Update the inverted index for one document. An empty row means that the document is absent."""
        key = (old or new)[-3]
        if not old:
            self._numbers[key] = self._free.pop() if self._free else len(self._numbers)
        number = self._numbers[key]
        self._postings.replace(number, old[-1] if old else b"", new[-1] if new else b"")
        if new:
            self._documents[number] = new
        else:
            del self._documents[number], self._numbers[key]
            self._free.append(number)

    def page(self, asked: bytes, who: str) -> bytes | None:
        """See Index.page."""
        wanted = self._order.range(asked, who)
        owner = self._owner(wanted.first)
        resumed = self._scans.get(owner, {}).pop(asked, None)
        scan = resumed or _Scan(wanted)
        found: list[Row] | None = scan.found
        if not scan.advance(self._between(scan.low, scan.high, wanted.reverse)):
            found = None if resumed else self._look_up(wanted)
        if found is None:
            self._scans.setdefault(owner, {})[asked] = scan
            return None
        rows, behind = first_rows((row[:-1] for row in sorted(found, reverse=wanted.reverse)), wanted.limit)
        return self._order.part(rows, behind is not None)

    def _look_up(self, wanted: Range) -> list[Row] | None:
        """Return all matching rows, or None if the inverted index has too many candidates for one step."""
        numbers = self._postings.candidates(wanted.patterns)
        if numbers is None or sum([_cost(self._documents[number], wanted) for number in numbers]) > STEP_BYTES:
            return None
        assert self._rows is not None
        owner = self._owner(wanted.first)
        rows = [owner + self._documents[number][len(owner) :] for number in numbers]
        visible = [row for row in rows if wanted.low <= row < wanted.high and row in self._rows]
        return [row for row in visible if matches(row[-1], wanted.patterns)]

    def reach(self, asked: bytes, who: str) -> AffectedRange:
        """See Index.reach. For a search it includes the matches after the page, because finding them would repeat the work."""
        wanted = self._order.range(asked, who)
        return AffectedRange(wanted.first, wanted.low, wanted.high, wanted.patterns)

    def housekeep(self) -> None:
        """Forget the searches that their callers have abandoned."""
        for owner, scans in list(self._scans.items()):
            for asked, scan in list(scans.items()):
                if scan.is_idle:
                    del scans[asked]
                scan.is_idle = True
            if not scans:
                del self._scans[owner]
