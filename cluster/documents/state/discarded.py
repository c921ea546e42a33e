"""Frees large states in portions, because freeing 50,000 rows at once would block a node for tens of milliseconds."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from itertools import islice
from typing import Final

from cluster.documents.meter import ITEMS_PER_POINT
from cluster.documents.state.node import Node, set_parent

LARGE_BYTES: Final = 256 * 1024
"""A smaller state is freed at once."""
STATES_MAX: Final = 4
"""Bounds the memory of the waiting states, which no cache accounts for. A further one is freed at once."""


class DiscardedStates:
    """The states that are no longer used, but not yet freed.

    enabled: whether a node calls `free_portion` between its turns.
    """

    def __init__(self) -> None:
        self.enabled = False
        self.waiting: deque[Iterator[bool]] = deque()

    def add(self, root: Node, size_bytes: int) -> None:
        """Break the reference cycles of a state, now or later, so that reference counting frees it."""
        if self.enabled and size_bytes > LARGE_BYTES and len(self.waiting) < STATES_MAX:
            self.waiting.append(_unlink([root]))
        else:
            root._moot_unlink()

    def free_portion(self) -> None:
        """Free some values of the oldest state."""
        if not list(islice(self.waiting[0], ITEMS_PER_POINT)):
            self.waiting.popleft()


def _unlink(parents: list[Node]) -> Iterator[bool]:
    """Like `Node._moot_unlink`, but yield after each step. The list keeps each child alive for longer than its container."""
    while parents:
        parent = parents.pop()
        for _, child in parent._moot_parts():
            if child._parent is parent:
                set_parent(child, None)
                parents.append(child)
            yield True
        yield True


DISCARDED: Final = DiscardedStates()
