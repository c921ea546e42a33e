"""The size in bytes of the applied entries in a replica's log, which `cluster.node.core.retention.log_budget` limits."""

from __future__ import annotations

from bisect import bisect_left, bisect_right

from cluster.foundation.empty import NO_ITEMS
from cluster.ids import LogIndex
from cluster.raft.log import ENTRY_OVERHEAD_BYTES

Outline = tuple[tuple[LogIndex, int], ...]
"""Some indexes of a log in ascending order, each with the size of the log up to it."""
OUTLINE_MARKS = 32


class LogSize:
    """A running total of a log's applied entries, with a mark every `segment_bytes`.

    A size is exact at a mark, and otherwise too large by less than the distance between two marks. A restart keeps only the
    marks of the stored outline, and counts the later entries as it replays them. Raft does not pass configurations to apply, so
    each counts as an empty entry.

    skipped: the last entry that a snapshot let apply skip. Such entries are not counted, so the log must not retain them.
    allowance_bytes: the size of the largest snapshot after which a follower is still catching up. Replaying that much of the
    log costs no more than another snapshot, so the log may exceed its share of the node's budget by this amount.
    """

    __slots__ = (
        "_indexes",
        "_last",
        "_reported",
        "_segment_bytes",
        "_total",
        "_totals",
        "_truncated",
        "allowance_bytes",
        "skipped",
    )

    def __init__(self, start: LogIndex, segment_bytes: int, outline: Outline = ()) -> None:
        self._segment_bytes = segment_bytes
        self._last = start
        self._total = 0
        if outline:
            self._last, self._total = outline[-1]
        self._reported = 0
        """The total at the last call of `add`."""
        self._truncated = 0
        """The total at the last mark that was truncated."""
        self._indexes: list[LogIndex] = [index for index, _ in outline] or NO_ITEMS
        self._totals: list[int] = [total for _, total in outline] or NO_ITEMS
        self.allowance_bytes = 0
        self.skipped = LogIndex(0)
        self.truncate(start)

    @property
    def bytes(self) -> int:
        """The size of the applied entries that the log retains."""
        return self._total - self._truncated

    def outline(self) -> Outline:
        """Return up to `OUTLINE_MARKS` evenly spaced marks, ending with the last entry."""
        totals = (self._truncated + self.bytes * part // OUTLINE_MARKS for part in range(1, OUTLINE_MARKS))
        marks = (bisect_left(self._totals, total) for total in totals)
        sizes = {self._indexes[mark]: self._totals[mark] - self._truncated for mark in marks if mark < len(self._totals)}
        return tuple({**sizes, self._last: self.bytes}.items())

    def add(self, index: LogIndex, payload_bytes: int) -> int:
        """Count an applied entry, unless a replay applied it again. Return the growth, which at first includes the outline."""
        if index > self._last:
            if index > self._last + 1:
                self.skipped = LogIndex(index - 1)
            self._last = index
            self._total += payload_bytes + ENTRY_OVERHEAD_BYTES
            marked = self._totals[-1] if self._totals else self._truncated
            if self._total - marked >= self._segment_bytes:
                self._mark()

        growth = self._total - self._reported
        self._reported = self._total
        return growth

    def _mark(self) -> None:
        if not self._totals:
            self._indexes = []
            self._totals = []
        self._indexes.append(self._last)
        self._totals.append(self._total)

    def after(self, index: LogIndex) -> int:
        """Return the size of the retained entries after `index`."""
        if index >= self._last:
            return 0
        marks = bisect_right(self._indexes, index)
        before = self._totals[marks - 1] if marks else self._truncated
        return self._total - before

    def at_least_after(self, index: LogIndex) -> int:
        """Like `after`, but round down to a mark instead of up."""
        mark = bisect_left(self._indexes, index)
        if mark == len(self._totals):
            return 0
        return self._total - self._totals[mark]

    def floor_for(self, bytes_max: int) -> LogIndex:
        """Return the index up to which the log must be truncated to retain at most `bytes_max`, or 0 if it already does."""
        if self.bytes <= bytes_max:
            return LogIndex(0)
        mark = bisect_left(self._totals, self._total - bytes_max)
        return self._indexes[mark] if mark < len(self._indexes) else self._last

    def truncate(self, index: LogIndex) -> None:
        """Forget the entries up to `index`."""
        self._truncated = self._total - self.after(index)
        marks = bisect_right(self._indexes, index)
        self._indexes = self._indexes[marks:] or NO_ITEMS
        self._totals = self._totals[marks:] or NO_ITEMS
        assert len(self._indexes) == len(self._totals), "each mark has an index and a total"
