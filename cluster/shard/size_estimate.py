"""Counts the documents and bytes of a shard incrementally, and finds the key hash that splits it in half.

Checkpoints are stored in name order, which is independent of hash order. Any range of checkpoints is therefore an unbiased
sample of the hash range, and a small part of a large shard is enough to find its median.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from itertools import accumulate

from cluster.shard.map.hashing import key_hash
from cluster.shard.map.split import SplitPoint, find_split_point
from cluster.shard.persistence.snapshot import Piece
from cluster.shard.storage.keys import document_of

SAMPLE_MAX = 16_384
"""The number of documents sampled for the split point. The error is then below one percent of the shard."""


class SizeEstimate:
    """An incremental scan that measures a shard's size and samples its key hashes to find a split point.

    documents, bytes: the totals so far.
    after: the name of the last checkpoint that was counted.
    complete: whether the scan has finished.
    """

    __slots__ = ("_hashes", "_sizes", "after", "bytes", "complete", "documents")

    def __init__(self) -> None:
        self.documents = 0
        self.bytes = 0
        self.after = b""
        self.complete = False
        self._hashes = array("Q")
        """The sampled hashes. They are sorted as they arrive, because sorting them all would pause the node."""
        self._sizes = array("Q")
        """The bytes at each of those hashes."""

    def take(self, pieces: list[Piece]) -> None:
        """Count the checkpoints that follow `after`. An empty list ends the scan."""
        if not pieces:
            self.complete = True
            return
        self.after = pieces[-1][0]
        self.documents += len(pieces)
        self.bytes += sum([len(name) + len(body) for name, body in pieces])
        for name, body in pieces[: SAMPLE_MAX - len(self._hashes)]:
            at = key_hash(*document_of(name))
            index = bisect_left(self._hashes, at)
            if at not in self._hashes[index : index + 1]:
                self._hashes.insert(index, at)
                self._sizes.insert(index, 0)
            self._sizes[index] += len(name) + len(body)

    def middle(self, start: int, end: int) -> SplitPoint:
        """Return the point that splits the hash range into two halves of about the same size in bytes."""
        owned = slice(bisect_left(self._hashes, start), bisect_left(self._hashes, end))
        hashes = self._hashes[owned]
        sizes = self._sizes[owned]
        median = bisect_left(array("Q", accumulate(sizes)), sum(sizes) / 2)
        # The best point is next to the median, so each side of it can count as one document.
        parts = slice(median), slice(median, median + 1), slice(median + 1, None)
        return find_split_point([(hashes[part][0], sum(sizes[part])) for part in parts if hashes[part]], start, end)
