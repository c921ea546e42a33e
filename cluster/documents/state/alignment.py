"""Finds the stretches in which two texts or two arrays differ.

The search is greedy. It skips what is equal, and after a difference looks for an anchor, at doubling distances: a few elements
of the old sequence that the new one has nearby. So its cost follows the size of the differences. The result is not always the
shortest one.

Invariant: the result depends on the contents of the two sequences alone. Runs that are known to be equal only save comparisons.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from cluster.documents.state.pieces import Run

ANCHOR_MAX: Final = 16
"""Elements of an anchor. Shorter ones would match by chance in a long sequence of few values."""
TEXT_ANCHOR_MIN: Final = 4
TEXT_HUNKS_MAX: Final = 256
"""After so many differences the rest of a text counts as one, because rewriting a long text costs a handler few steps."""


class Hunk(NamedTuple):
    """The old elements [old_start, old_stop) have become the new elements [start, stop)."""

    old_start: int
    old_stop: int
    start: int
    stop: int


@dataclass(slots=True)
class Alignment:
    """Two sequences. old, new: return the elements from a start to a stop, as a text or as a list of comparable values.

    runs: stretches that are known to be equal, in order.
    """

    old: Callable[[int, int], Any]
    old_length: int
    new: Callable[[int, int], Any]
    length: int
    runs: Sequence[Run] = ()
    is_text: bool = False

    def hunks(self) -> list[Hunk]:
        """The differences, in order."""
        hunks: list[Hunk] = []
        old_at = at = self._equal(0, 0, min(self.old_length, self.length))
        _, old_end, _, end = self._trimmed(Hunk(old_at, self.old_length, at, self.length))
        while old_at < old_end or at < end:
            rest = Hunk(old_at, old_end, at, end)
            hunk = rest if self.is_text and len(hunks) == TEXT_HUNKS_MAX else self._up_to_anchor(rest)
            hunks.append(hunk)
            equal = self._equal(hunk.old_stop, hunk.stop, min(old_end - hunk.old_stop, end - hunk.stop))
            old_at, at = hunk.old_stop + equal, hunk.stop + equal
        return hunks

    def _up_to_anchor(self, rest: Hunk) -> Hunk:
        """The first difference of a stretch that begins with one."""
        old_at, old_end, at, end = rest
        size = min(max(min(old_end - old_at, end - at) // 4, TEXT_ANCHOR_MIN if self.is_text else 1), ANCHOR_MAX)
        distance = 1
        while at + size <= end and old_at + distance + size <= old_end:
            anchor = self.old(old_at + distance, old_at + distance + size)
            near = self.new(at, min(at + 2 * distance + size, end))
            found = distance if near[distance : distance + size] == anchor else _find(near, anchor)
            if found >= 0:
                return self._trimmed(Hunk(old_at, old_at + distance, at, at + found))
            distance *= 2
        return rest

    def _trimmed(self, hunk: Hunk) -> Hunk:
        """A stretch without the equal elements at its end."""
        old_at, old_end, at, end = hunk
        equal = self._equal(old_end, end, min(old_end - old_at, end - at), backward=True)
        return Hunk(old_at, old_end - equal, at, end - equal)

    def _equal(self, old_at: int, at: int, most: int, *, backward: bool = False) -> int:
        """How many elements are equal from these positions on. It compares blocks: a loop over each would hold the node."""
        count, size = 0, 1
        while count < most:
            offset = -count - 1 if backward else count
            if self.runs and (known := self._known(old_at + offset, at + offset, backward=backward)):
                count += known
                continue
            size = min(size, most - count)
            offset = -count - size if backward else count
            if self.old(old_at + offset, old_at + offset + size) == self.new(at + offset, at + offset + size):
                count, size = count + size, 2 * size
            else:
                most, size = count + size - 1, size // 2
        return min(count, most)

    def _known(self, old_at: int, at: int, *, backward: bool) -> int:
        """How many elements are known to be equal, beginning with these two."""
        origin, start, length = self.runs[max(bisect_right(self.runs, (old_at, math.inf)) - 1, 0)]
        offset = old_at - origin
        if not 0 <= offset < length or start + offset != at:
            return 0
        return offset + 1 if backward else length - offset


def _find(within: Any, anchor: Any) -> int:
    """The first position of an anchor, or -1."""
    if isinstance(within, str):
        return within.find(anchor)
    return next((at for at, first in enumerate(within) if first == anchor[0] and within[at : at + len(anchor)] == anchor), -1)
