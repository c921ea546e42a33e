"""Frees large states in portions, because freeing 50,000 rows at once would block a node for tens of milliseconds."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from itertools import islice
from typing import Any, Final

from cluster.documents.meter import ITEMS_PER_POINT

STATES_MAX: Final = 4
"""Bounds the memory of the waiting states, which no cache accounts for."""


class DiscardedStates:
    """The states that are no longer used, but not yet freed.

    enabled: whether a node calls `free_portion` between its turns.
    waiting: for each state, an iterator whose every step frees a little of it.
    """

    def __init__(self) -> None:
        self.enabled = False
        self.waiting: deque[Iterator[None]] = deque()

    @property
    def has_room(self) -> bool:
        """Whether another state may wait."""
        return self.enabled and len(self.waiting) < STATES_MAX

    def free_later(self, items: list[Any]) -> None:
        """Take over a list that the caller drops, if there is room."""
        if self.has_room:
            self.waiting.append(_drop_each(items))

    def free_portion(self) -> None:
        """Free some values of the oldest state."""
        assert self.waiting, "a node frees portions only while a state is waiting"
        freed = list(islice(self.waiting[0], ITEMS_PER_POINT))
        if not freed:
            self.waiting.popleft()


DISCARDED: Final = DiscardedStates()


class FreedInPortions(list[Any]):
    """A long list, such as the writes of a bulk edit, whose items are freed between turns after its last user drops it."""

    def __del__(self) -> None:
        DISCARDED.free_later(self.copy())


def _drop_each(items: list[Any]) -> Iterator[None]:
    while items:
        items.pop()
        yield
