"""A diff algorithm that finds the ranges in which two strings or two arrays differ.

The search is greedy. It skips equal elements, and after a mismatch it looks at doubling distances for an anchor: a few elements
of the old sequence that occur nearby in the new one. The cost is therefore proportional to the size of the differences, but the
result is not always minimal.

Invariant: the result depends only on the contents of the two sequences. Runs that are known to be equal only save comparisons.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from cluster.documents.meter import pause_point
from cluster.documents.state.patches.piece_table import Run

ANCHOR_MAX: Final = 16
"""The maximum length of an anchor. A shorter one would match by chance in a long sequence with few distinct values."""
TEXT_ANCHOR_MIN: Final = 4
TEXT_HUNKS_MAX: Final = 256
"""After this many hunks, the rest of a string becomes one hunk, because a handler can rewrite a long string in few steps."""


class Hunk(NamedTuple):
    """One difference between two sequences: the old elements [old_start, old_stop) became the new elements [start, stop)."""

    old_start: int
    old_stop: int
    start: int
    stop: int


@dataclass(slots=True)
class Alignment:
    """A pair of sequences to be compared.

    old, new: return the slice from a start to a stop, as a string or as a list of comparable values.
    runs: the ranges that are known to be equal, in order.
    """

    old: Callable[[int, int], Any]
    old_length: int
    new: Callable[[int, int], Any]
    length: int
    runs: Sequence[Run] = ()
    is_text: bool = False

    def hunks(self) -> list[Hunk]:
        """Return the differences, in order."""
        hunks: list[Hunk] = []
        old_at = at = self._equal(0, 0, min(self.old_length, self.length))
        _, old_end, _, end = self._trim_suffix(Hunk(old_at, self.old_length, at, self.length))
        while old_at < old_end or at < end:
            pause_point()
            rest = Hunk(old_at, old_end, at, end)
            hunk = rest if self.is_text and len(hunks) == TEXT_HUNKS_MAX else self._up_to_anchor(rest)
            hunks.append(hunk)
            equal = self._equal(hunk.old_stop, hunk.stop, min(old_end - hunk.old_stop, end - hunk.stop))
            old_at = hunk.old_stop + equal
            at = hunk.stop + equal
        return hunks

    def _up_to_anchor(self, rest: Hunk) -> Hunk:
        """Return the first hunk of a range that starts with a mismatch."""
        old_at, old_end, at, end = rest
        size = min(max(min(old_end - old_at, end - at) // 4, TEXT_ANCHOR_MIN if self.is_text else 1), ANCHOR_MAX)
        distance = 1
        while at + size <= end and old_at + distance + size <= old_end:
            anchor = self.old(old_at + distance, old_at + distance + size)
            near = self.new(at, min(at + 2 * distance + size, end))
            found = distance if near[distance : distance + size] == anchor else _find(near, anchor)
            if found >= 0:
                return self._trim_suffix(Hunk(old_at, old_at + distance, at, at + found))
            distance *= 2
        return rest

    def _trim_suffix(self, hunk: Hunk) -> Hunk:
        """Return the range without its common suffix."""
        old_at, old_end, at, end = hunk
        equal = self._equal(old_end, end, min(old_end - old_at, end - at), backward=True)
        return Hunk(old_at, old_end - equal, at, end - equal)

    def _equal(self, old_at: int, at: int, most: int, *, backward: bool = False) -> int:
        """Count the equal elements from these positions. Compares blocks, because a per-element loop would stall the node."""
        count = 0
        size = 1
        while count < most:
            offset = -count - 1 if backward else count
            if self.runs and (known := self._count_known_equal(old_at + offset, at + offset, backward=backward)):
                count += known
                continue
            size = min(size, most - count)
            offset = -count - size if backward else count
            if self.old(old_at + offset, old_at + offset + size) == self.new(at + offset, at + offset + size):
                count = count + size
                size = 2 * size
            else:
                most = count + size - 1
                size = size // 2
        return min(count, most)

    def _count_known_equal(self, old_at: int, at: int, *, backward: bool) -> int:
        """Count the elements that are known to be equal, starting with these two."""
        origin, start, length = self.runs[max(bisect_right(self.runs, (old_at, math.inf)) - 1, 0)]
        offset = old_at - origin
        if not 0 <= offset < length or start + offset != at:
            return 0
        return offset + 1 if backward else length - offset


def _find(within: Any, anchor: Any) -> int:
    """Return the first position of the anchor, or -1."""
    if isinstance(within, str):
        return within.find(anchor)
    return next((at for at, first in enumerate(within) if first == anchor[0] and within[at : at + len(anchor)] == anchor), -1)
