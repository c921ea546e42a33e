"""The documents of one shard in the order in which they have changed for an aggregate, for those who follow it.

Nobody's progress is kept here. Whoever follows names a `Cursor` and gets what comes behind it, each document as it is now. So a
slow reader costs nothing, and the next leader goes on for everybody.

Invariant: a document is placed at the log entry of its last change, or at an earlier one for which no cursor was given yet. A
leader that counts anew places it at the last entry that changed the document at all, which is no earlier. So a document may be
given twice, and is never left out.
"""

from __future__ import annotations

from collections.abc import Iterator
from heapq import merge

from msgspec import Raw, Struct
from sortedcontainers import SortedList  # type: ignore[import-untyped]

from cluster.documents.runtime import Aggregated
from cluster.errors import InvalidRequest
from cluster.shard.model.decoders import of_json

Place = tuple[int, str, bool]
"""The entry of a document's last change, its key, and whether it takes part."""


class Cursor(Struct, frozen=True, array_like=True):
    """Up to where somebody has the changes of a shard: the document `key` of entry `index`, or none of that entry if `key` is
    empty. A split leaves both parts with it.

    recoveries: the shard's line by then (`cluster.raft.lineage`). After another recovery, new entries have the numbers
    of lost ones. since: documents that took no part in this entry, and do not since, are not told. All zero at the beginning.
    """

    recoveries: int = 0
    index: int = 0
    key: str = ""
    since: int = 0


cursor_of = of_json(Cursor, InvalidRequest, "this is no cursor")
"""Decodes the cursor that another node has sent."""


class NextChanges(Struct, frozen=True, array_like=True):
    """What one shard has behind a cursor. end: of the shard's interval. more: whether there is more already. changes: each as
    `{"document": key, "value": what it gives}`.
    """

    end: int
    cursor: Cursor
    more: bool
    changes: list[Raw]


class Changes:
    """The order of the documents. unasked: housekeepings since the last question."""

    __slots__ = ("_others", "_places", "_taking", "aggregate", "unasked")

    def __init__(self, aggregate: Aggregated) -> None:
        self.aggregate = aggregate
        self.unasked = 0
        self._places: dict[str, Place] = {}
        self._taking = SortedList()
        self._others = SortedList()

    def place(self, key: str, index: int, *, takes_part: bool) -> None:
        """Entry `index` has changed a document."""
        before = self._places.get(key)
        if before is not None:
            self._listing(before).remove(before)
        place = self._places[key] = (index, key, takes_part)
        self._listing(place).add(place)

    def _listing(self, place: Place) -> SortedList:
        return self._taking if place[2] else self._others

    @property
    def newest(self) -> int:
        """The last entry that has changed a document."""
        return max([listing[-1][0] for listing in (self._taking, self._others) if listing], default=0)

    def between(self, cursor: Cursor, last: int) -> Iterator[Place]:
        """The places behind a cursor up to entry `last`, in order."""
        after, end = (cursor.index, cursor.key, True), (last + 1,)
        told = max(after, (cursor.since + 1,))
        return merge(self._taking.irange(after, end, (False, False)), self._others.irange(told, end, (False, False)))
