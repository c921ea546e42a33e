"""Finds a newer source for a range of which a recovered shard has only a stale copy (`cluster.node.restore.catalog.overlaps`).

    timeline 0    ------+------ commands of both halves ------ a split, whose child is not archived
    timeline 1          +------ a recovery of the lower half

The planner prefers the later timeline, although its copy of the upper half ends at the fork.

Invariant: a replacement continues the history from which the copy forked, so it has all of the copy's commands for the range.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from functools import cached_property

from cluster.ids import LogIndex
from cluster.node.restore.catalog.catalog import Archive, Catalog
from cluster.node.restore.catalog.overlaps import has_taken_over
from cluster.node.restore.catalog.source import RestoreSource, entries_after
from cluster.node.restore.planning.ownership import ProvenRanges
from cluster.node.restore.planning.sources import ArchivedRanges
from cluster.shard.recovery.surveys import ArchivedHistory, LoggedSplit

Source = tuple[ArchivedHistory, RestoreSource]


class StaleCopies:
    """The replacements for stale copies. `catalog` must be from before any fallback has lowered the cuts."""

    def __init__(self, archive: Archive, catalog: Catalog, ranges: ArchivedRanges) -> None:
        self._archive = archive
        self._cuts = catalog.cuts
        self._ranges = ranges
        self._proven = ProvenRanges(catalog)

    @cached_property
    def _newest_first(self) -> list[Source]:
        return sorted(self._ranges.complete(self._cuts), key=lambda each: (each[1].place, each[1].point), reverse=True)

    def replacement(self, history: ArchivedHistory, source: RestoreSource, start: int, end: int) -> Source | None:
        """Return a newer source for the range of a descendant, or None if this one is the newest. Raises ArchiveDamaged."""
        if start == history.start or source.point >= source.lineage.fork:
            return None
        for other, longer in self._newest_first:
            if (
                other.start <= history.start
                and end <= other.end
                and self._is_behind(source, replace(other, start=start), longer)
            ):
                return self.replacement(other, longer, start, end) or (other, longer)
        return None

    def extension(self, history: ArchivedHistory, source: RestoreSource, start: int, end: int) -> Source | None:
        """Return a source for the range of a descendant that adds the entries which only a later timeline has shipped, if any.

        It ends at `last_owned`, because later entries would make a stale copy appear recent. Raises ArchiveDamaged.
        """
        if start == history.start:
            return None

        own = [each for each in self._newest_first if (each[0].shard, each[0].start) == (history.shard, history.start)]
        prefixes = []
        for other, later in own:
            if end > other.end or later.last <= source.last or later.lineage.until(source.last) != source.lineage:
                continue
            forks = later.lineage.forks[len(source.lineage.forks) :]
            last = LogIndex(forks[0] - 1) if forks else later.last
            if forks and own[0][1].lineage.includes(*later.place):  # otherwise a recovery has abandoned those entries
                last = max(last, last_owned(self._archive, other, later, start))
            if last > source.last and (prefix := _prefix(later, last)) is not None:
                prefixes.append(prefix)

        longest = max(prefixes, key=lambda each: each.place, default=None)
        if longest is None or (extended := self._ranges.history(history.shard, longest, history.start)) is None:
            return None
        return extended, longest

    def narrow(self, history: ArchivedHistory, source: RestoreSource, starts: Iterable[int]) -> ArchivedHistory:
        """End a history's range at the lowest of `starts` from which the rest has a replacement. Raises ArchiveDamaged."""
        if source.point >= source.lineage.fork:
            return history
        inside = sorted([start for start in starts if history.start < start < history.end])
        ends = (start for start in inside if self.replacement(history, source, start, history.end))
        return replace(history, end=next(ends, history.end))

    def _is_behind(self, source: RestoreSource, hashes: ArchivedHistory, other: RestoreSource) -> bool:
        """Whether a source forked from another before its end, and nothing shows that it has owned these hashes since."""
        forks = source.lineage.forks[len(other.lineage.forks) :]
        if not forks or other.last < forks[0] or source.lineage.until(forks[0] - 1) != other.lineage:
            return False
        return not (
            any(self._proven.has_owned(source.lineage.until(fork), hashes.start, hashes.start + 1) for fork in forks)
            or any(each.at > hashes.start for each in self._ranges.splits_in(entries_after(source.entries, forks[0])))
            or has_taken_over(self._archive, source, hashes)
        )


def last_owned(
    archive: Archive, history: ArchivedHistory, source: RestoreSource, at: int, splits: Iterable[LoggedSplit] = ()
) -> LogIndex:
    """Return the index up to which a source proves that its shard owned a hash. Raises ArchiveDamaged.

    Any recovery after the base may have dropped the hash, unless a later command or one of `splits` shows otherwise.
    """
    proven = max([source.point, *[each.index for each in splits if each.at > at]])
    for fork in [each for each in source.lineage.forks if proven < each <= source.last]:
        if not has_taken_over(archive, source, replace(history, start=at, timeline=source.lineage.until(fork - 1).timeline)):
            return LogIndex(fork - 1)
    return source.last


def _prefix(source: RestoreSource, last: LogIndex) -> RestoreSource | None:
    """Return a source up to an index, or None if its base has later entries."""
    if source.base is not None and source.base.end.through > last:
        return None
    entries = [each._replace(last=min(each.last, last)) for each in source.entries if each.first <= last]
    return RestoreSource(source.base, entries, source.lineage.until(last), last)
