"""The open asks of one document in the order in which they were asked, for each principal, and how much they hold.

This is an index beside the state. Each call pays for what changes, however many asks are open: a popular document has tens of
thousands.

Invariant: an entry counts only if the state has an ask of that id. So nothing is removed when an ask ends. Entries that do
not count are dropped between commands, when they are passed or are the most. `bytes` is exact, also after a rollback, because a
budget depends on it.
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
"""The size of an ask without its request."""
NEWLY_ASKED_MAX: Final = 64
"""If more principals were asked something since the leader last looked, it looks at all of them. Followers never look."""
_STALE_MAX: Final = 64
"""Entries that may not count, beyond the number of asks."""

_number = itemgetter(0)


def size_of(ask: Ask) -> int:
    """The size of an ask, as its budget counts it."""
    return ASK_BYTES + len(ask.request)


class OpenAsks:
    """See above. `asks` is always the field of the state that has them, by their ids.

    bytes: the size of all of them.
    """

    __slots__ = ("_asked", "_entries", "_journal", "_last", "_new", "_places", "bytes")

    def __init__(self, journal: Journal, asks: Iterable[tuple[str, Ask]]) -> None:
        self._journal = journal
        self._places: dict[str, list[tuple[int, str]]] = {}
        """By principal: (number, id). Later asks have higher numbers."""
        self._last = self._entries = self.bytes = 0
        self._new: dict[str, None] | None = None
        """The principals that `newly_asked` is about; None if those are all."""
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
        """The running command asks something."""
        who = self._add(id, ask)
        self._journal.undo.append((self._resize, -size_of(ask)))
        self._journal.undo.append((self._remove_last, who))
        if self._new is not None:
            self._new[who] = None
            if len(self._new) > NEWLY_ASKED_MAX:
                self._new = None

    def drop(self, ask: Ask) -> None:
        """The running command ends an ask."""
        self._resize(-size_of(ask))
        self._journal.undo.append((self._resize, size_of(ask)))

    def _remove_last(self, who: str) -> None:
        """Roll back `put`. A later command may store an undo ask of the same id, which would then have two entries."""
        self._places[who].pop()
        self._entries -= 1

    def _resize(self, more: int) -> None:
        self.bytes += more
        self._asked = None

    # Between commands

    def asked(self, asks: Mapping[str, Any]) -> tuple[str, ...]:
        """The principals with open asks, sorted."""
        if self._asked is None:
            if self._entries > _STALE_MAX + 2 * len(asks):
                self._places = {who: [each for each in place if each[1] in asks] for who, place in self._places.items()}
                self._entries = sum(map(len, self._places.values()))
            self._asked = tuple(sorted(who for who in list(self._places) if self.next_to(who, 0, asks)[1]))
        return self._asked

    def newly_asked(self, asks: Mapping[str, Any]) -> Iterable[str]:
        """The principals that may have got asks since the last call."""
        new, self._new = self._new, {}
        return self.asked(asks) if new is None else new

    def next_to(self, who: str, after: int, asks: Mapping[str, Any]) -> tuple[int, str]:
        """The number and id of the first open ask to `who` after the one with a number. If there is none, the last number and
        no id.
        """
        place = self._places.get(who)
        if place is None:
            return self._last, ""
        first = at = bisect_right(place, after, key=_number) if after else 0
        while at < len(place) and place[at][1] not in asks:
            at += 1
        if at < len(place):
            found = place[at]
            if at - first > _STALE_MAX:
                del place[first:at]
                self._entries -= at - first
            return found
        if not first:
            del self._places[who]
            self._entries -= at
        return self._last, ""
