"""An inverted index from terms (terms.py) to the numbers of the documents that have them."""

from __future__ import annotations

from array import array
from bisect import bisect_left, insort
from collections.abc import Iterable
from itertools import chain
from typing import Final

from cluster.documents.views.terms import SEPARATOR, Patterns

ENTRY_BYTES: Final = 5
"""The size of one document number, with its share of the array's spare capacity."""
TERM_BYTES: Final = 170
"""The overhead of a distinct term."""
STEM_BYTES: Final = 2
"""Terms are grouped by this many leading bytes, so that a prefix needs only one group."""
READ_MAX = 8192
"""The maximum number of terms, and of entries, that a lookup reads for one pattern."""
POSTED_MAX = 4096
"""A document with more terms is a candidate for every query instead, which bounds the time and memory that it takes here."""
_ANY: Final = b""
"""The term under which such documents are listed."""


def _posted(packed: bytes) -> set[bytes]:
    terms = packed.split(SEPARATOR)[1:-1]
    return set(terms) if len(terms) <= POSTED_MAX else {_ANY}


class Postings:
    """The sorted document numbers of each term.

    size: an estimate of the memory used, in bytes.
    """

    __slots__ = ("_groups", "size")

    def __init__(self) -> None:
        self._groups: dict[bytes, dict[bytes, array[int]]] = {}
        self.size = 0

    def replace(self, number: int, old: bytes, new: bytes) -> None:
        """Replace a document's packed terms."""
        if old != new:
            before, after = _posted(old), _posted(new)
            self._remove(number, before - after)
            self._add(number, after - before)

    def _add(self, number: int, terms: set[bytes]) -> None:
        """Add terms that the document does not have yet."""
        self.size += ENTRY_BYTES * len(terms)
        for term in terms:
            group = self._groups.setdefault(term[:STEM_BYTES], {})
            numbers = group.get(term)
            if numbers is None:
                group[term] = array("I", (number,))
                self.size += TERM_BYTES + len(term)
            elif numbers[-1] < number:
                numbers.append(number)
            else:
                insort(numbers, number)

    def _remove(self, number: int, terms: set[bytes]) -> None:
        """Remove terms that the document has."""
        self.size -= ENTRY_BYTES * len(terms)
        for term in terms:
            group = self._groups[term[:STEM_BYTES]]
            numbers = group[term]
            removed = numbers.pop(bisect_left(numbers, number))
            assert removed == number, "the document has the term"
            if not numbers:
                del group[term]
                self.size -= TERM_BYTES + len(term)
                if not group:
                    del self._groups[term[:STEM_BYTES]]

    def candidates(self, patterns: Patterns) -> set[int] | None:
        """Return a superset of the documents that match, or None if every pattern is too common to narrow them down."""
        found = [numbers for numbers in map(self._lookup, patterns) if numbers is not None]
        unposted = self._lookup(SEPARATOR + _ANY + SEPARATOR)
        return set(found[0]).intersection(*found[1:]).union(unposted) if found and unposted is not None else None

    def _lookup(self, pattern: bytes) -> Iterable[int] | None:
        text = pattern.strip(SEPARATOR)
        group = self._groups.get(text[:STEM_BYTES], {})
        if pattern.endswith(SEPARATOR):
            lists = [group[text]] if text in group else []
        elif len(text) >= STEM_BYTES and len(group) <= READ_MAX:
            lists = [numbers for term, numbers in group.items() if term.startswith(text)]
        else:
            return None
        return chain.from_iterable(lists) if sum(map(len, lists)) <= READ_MAX else None
