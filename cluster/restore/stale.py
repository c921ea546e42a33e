"""Finds a newer source for a range of which a recovered shard has only a stale copy (`cluster.restore.overlaps`).

    timeline 0    ------+------ commands of both halves ------ a split, whose child is not archived
    timeline 1          +------ a recovery of the lower half

The planner prefers the later timeline, although its copy of the upper half ends at the fork.

Invariant: a replacement continues the history from which the copy forked, so it has all of the copy's commands for the range.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from functools import cached_property

from cluster.placement.surveys import ArchivedHistory
from cluster.restore.catalog import Archive, Catalog
from cluster.restore.overlaps import has_taken_over
from cluster.restore.ownership import ProvenRanges
from cluster.restore.restore_source import RestoreSource, entries_after
from cluster.restore.sources import ArchivedRanges

Source = tuple[ArchivedHistory, RestoreSource]


class StaleCopies:
    """The replacements for stale copies. Create this before any fallback has lowered the cuts."""

    def __init__(self, archive: Archive, catalog: Catalog, ranges: ArchivedRanges) -> None:
        self._archive = archive
        self._cuts = dict(catalog.cuts)
        self._ranges = ranges
        self._proven = ProvenRanges(catalog)

    @cached_property
    def _newest_first(self) -> list[Source]:
        return sorted(self._ranges.complete(self._cuts), key=lambda each: (each[1].place, each[1].point), reverse=True)

    def replacement(self, history: ArchivedHistory, past: RestoreSource, start: int, end: int) -> Source | None:
        """Return a newer source for the range of a descendant, or None if this one is the newest. Raises ArchiveDamaged."""
        if start == history.start or past.point >= past.lineage.fork:
            return None
        for other, longer in self._newest_first:
            if other.start <= history.start and end <= other.end and self._is_behind(past, replace(other, start=start), longer):
                return self.replacement(other, longer, start, end) or (other, longer)
        return None

    def narrowed(self, history: ArchivedHistory, past: RestoreSource, starts: Iterable[int]) -> ArchivedHistory:
        """End a history's range at the lowest of `starts` from which the rest has a replacement. Raises ArchiveDamaged."""
        if past.point >= past.lineage.fork:
            return history
        inside = sorted([start for start in starts if history.start < start < history.end])
        ends = (start for start in inside if self.replacement(history, past, start, history.end))
        return replace(history, end=next(ends, history.end))

    def _is_behind(self, past: RestoreSource, hashes: ArchivedHistory, other: RestoreSource) -> bool:
        """Whether a source forked from another before its end, and nothing shows that it has owned these hashes since."""
        forks = past.lineage.forks[len(other.lineage.forks) :]
        if not forks or other.last < forks[0] or past.lineage.until(forks[0] - 1) != other.lineage:
            return False
        return not (
            any(self._proven.has_owned(past.lineage.until(fork), hashes.start, hashes.start + 1) for fork in forks)
            or any(each.at > hashes.start for each in self._ranges.splits_in(entries_after(past.entries, forks[0])))
            or has_taken_over(self._archive, past, hashes)
        )
