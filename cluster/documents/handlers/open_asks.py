"""An in-memory index of one document's open asks by principal, in creation order, with their total size.

The cost of each call is proportional to the changes rather than to the number of open asks, because a busy document has tens of
thousands.

Invariant: an entry is valid only if the state has an ask with its id, so closing an ask does not remove its entry. Stale
entries are dropped between commands, when a scan skips them or when they are the majority. `bytes` is always exact, even after
a rollback, because a budget depends on it.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Mapping
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final

from cluster.documents.state import Journal

if TYPE_CHECKING:
    from cluster.documents.handlers.alarms import Ask

ASK_BYTES: Final = 128
"""The fixed overhead of an ask, excluding its request."""
NEWLY_ASKED_MAX: Final = 64
"""If more principals than this have new asks, the leader rescans all. This bounds memory on followers, which never poll."""
_STALE_MAX: Final = 64
"""The number of stale entries tolerated in addition to one per open ask."""

_number = itemgetter(0)


def size_of(ask: Ask) -> int:
    """The size of an ask, as counted against the budget."""
    return ASK_BYTES + len(ask.request)


class OpenAsks:
    """An index of one document's open asks by principal, in creation order.

    The parameter `asks` of each method is the state field that stores the asks by id.
    bytes: the total size of the open asks.
    """

    __slots__ = ("_asked", "_entries", "_journal", "_last", "_new", "_places", "bytes")

    def __init__(self, journal: Journal, asks: Iterable[tuple[str, Ask]]) -> None:
        self._journal = journal
        self._places: dict[str, list[tuple[int, str]]] = {}
        """The (number, id) pairs of each principal's asks. Later asks have higher numbers."""
        self._last = self._entries = self.bytes = 0
        self._new: dict[str, None] | None = None
        """The principals that `newly_asked` will return, or None for all of them."""
        self._asked: tuple[str, ...] | None = None
        for id, ask in asks:
            self._add(id, ask)

    def _add(self, id: str, ask: Ask) -> str:
        who = str(ask.to)
        self._last += 1
        self._entries += 1
        self._places.setdefault(who, []).append((self._last, id))
        self.bytes += size_of(ask)
        self._asked = None
        return who

    def put(self, id: str, ask: Ask) -> None:
        """Add an ask that the running command has made."""
        who = self._add(id, ask)
        self._journal.undo.append((self._resize, -size_of(ask)))
        self._journal.undo.append((self._remove_last, who))
        if self._new is not None:
            self._new[who] = None
            if len(self._new) > NEWLY_ASKED_MAX:
                self._new = None

    def drop(self, ask: Ask) -> None:
        """Account for an ask that the running command has closed."""
        self._resize(-size_of(ask))
        self._journal.undo.append((self._resize, size_of(ask)))

    def _remove_last(self, who: str) -> None:
        """Roll back `put`. Otherwise an undo ask that a later command stores under the same id would have two entries."""
        self._places[who].pop()
        self._entries -= 1

    def _resize(self, more: int) -> None:
        self.bytes += more
        self._asked = None

    # Between commands

    def principals(self, asks: Mapping[str, Any]) -> tuple[str, ...]:
        """The principals with open asks, sorted."""
        if self._asked is None:
            if self._entries > _STALE_MAX + 2 * len(asks):
                self._places = {who: [each for each in queue if each[1] in asks] for who, queue in self._places.items()}
                self._entries = sum(map(len, self._places.values()))
            self._asked = tuple(sorted(who for who in list(self._places) if self.next_to(who, 0, asks)[1]))
        return self._asked

    def newly_asked(self, asks: Mapping[str, Any]) -> Iterable[str]:
        """Return the principals that may have received new asks since the last call."""
        new = self._new
        self._new = {}
        return self.principals(asks) if new is None else new

    def next_to(self, who: str, after: int, asks: Mapping[str, Any]) -> tuple[int, str]:
        """Return the number and id of the first open ask to `who` with a number above `after`.

        If there is none, returns the highest number and an empty id.
        """
        queue = self._places.get(who)
        if queue is None:
            return self._last, ""

        first = at = bisect_right(queue, after, key=_number) if after else 0
        while at < len(queue) and queue[at][1] not in asks:
            at += 1
        if at < len(queue):
            found = queue[at]
            if at - first > _STALE_MAX:
                del queue[first:at]
                self._entries -= at - first
            return found

        if not first:
            del self._places[who]
            self._entries -= at
        return self._last, ""
