"""`PieceTable`: a piece table that tracks which parts of a sequence survive its splices. It holds positions, never content."""

from __future__ import annotations

from bisect import bisect_right
from itertools import accumulate, chain
from typing import Final

from cluster.documents.meter import paced

NEW: Final = -1
"""The origin of inserted elements."""
BLOCK_MAX: Final = 128
"""The maximum number of pieces in a block. Blocks keep many scattered splices from taking quadratic time."""
_ENDLESS: Final = 1 << 62
"""A placeholder for the length of the original sequence, which is unknown."""

Run = tuple[int, int, int]
"""A run of surviving elements: (old position, current position, length)."""


class PieceTable:
    """A piece table for one sequence. Each piece has a length and an origin: its position before the first splice, or NEW."""

    __slots__ = ("_lengths", "_origins", "_sums")

    def __init__(self) -> None:
        self._origins = [[0]]
        self._lengths = [[_ENDLESS]]
        self._sums = [_ENDLESS]

    def origin(self, at: int) -> int:
        """Return the origin of the element that is now at this position."""
        block, index, offset = self._find(at)
        origin = self._origins[block][index]
        return NEW if origin == NEW else origin + offset

    def delete(self, at: int, count: int) -> list[tuple[int, int]]:
        """Delete elements, and return their pieces in order as (origin, length)."""
        deleted = []
        while count:
            block, index, offset = self._find(at)
            origin = self._origins[block][index]
            length = self._lengths[block][index]
            taken = min(count, length - offset)
            if origin == NEW:
                deleted.append((NEW, taken))
                self._replace(block, index, [(NEW, length - taken)])
            else:
                deleted.append((origin + offset, taken))
                self._replace(block, index, [(origin, offset), (origin + offset + taken, length - offset - taken)])
            count -= taken
        return deleted

    def insert(self, at: int, count: int) -> None:
        """Insert new elements."""
        block, index, offset = self._find(max(at - 1, 0))  # use the piece that ends here, so appends add no pieces
        offset += at > 0
        origin = self._origins[block][index]
        length = self._lengths[block][index]
        if origin == NEW:
            self._lengths[block][index] += count
            self._sums[block] += count
        else:
            self._replace(block, index, [(origin, offset), (NEW, count), (origin + offset, length - offset)])

    def runs(self, length: int) -> tuple[list[Run], int]:
        """Given the sequence's current length, return its surviving runs in order and its original length."""
        runs: list[Run] = []
        at = 0
        for origin, count in zip(paced(list(chain(*self._origins))), chain(*self._lengths), strict=True):
            if origin != NEW:
                runs.append((origin, at, min(count, length - at)))
            at += count
        return runs, runs[-1][0] + runs[-1][2]

    def _find(self, at: int) -> tuple[int, int, int]:
        """Return an element's block, the index of its piece in that block, and its offset in the piece."""
        starts = [0, *accumulate(self._sums)]
        block = bisect_right(starts, at) - 1
        starts = list(accumulate(self._lengths[block], initial=starts[block]))
        index = bisect_right(starts, at) - 1
        return block, index, at - starts[index]

    def _replace(self, block: int, index: int, pieces: list[tuple[int, int]]) -> None:
        origins = self._origins[block]
        lengths = self._lengths[block]
        origins[index : index + 1] = [origin for origin, length in pieces if length]
        lengths[index : index + 1] = [length for _, length in pieces if length]
        self._sums[block] = sum(lengths)
        if len(lengths) > BLOCK_MAX:
            half = BLOCK_MAX // 2
            self._origins[block : block + 1] = origins[:half], origins[half:]
            self._lengths[block : block + 1] = lengths[:half], lengths[half:]
            self._sums[block : block + 1] = sum(lengths[:half]), sum(lengths[half:])
