"""Computes the hash range of each restore source, as input to the recovery planner (`cluster.shard.recovery.ranges`).

A source that ends before a split still contains the child's documents. Its range therefore follows from its own base and
entries, not from the shard map.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from copy import copy
from dataclasses import replace

from cluster.ids import SYSTEM_SHARD, DocumentId, LogIndex, ShardId, Term
from cluster.node.restore.catalog.catalog import Catalog
from cluster.node.restore.catalog.source import (
    ArchivedSplit,
    Cuts,
    LogSegment,
    RestoreSource,
    complete_sources,
    earlier_sources,
    origins,
    reshipped_sources,
)
from cluster.shard.map.hashing import HASH_SPACE, Interval, key_hash
from cluster.shard.recovery.surveys import ArchivedHistory, DocumentEntry, LoggedSplit, UnsafeIsolation

NEVER = LogIndex(1 << 62)
"""The `first` index of a history that cannot be appended to a survivor's log."""


class ArchivedRanges:
    """The hash ranges of shards, as derived from the index of an archive's contents (`Catalog`).

    known: for some shards, a range that the shard owned at some time.
    newest: each shard's range at the end of its newest timeline. The actual range may end earlier.
    """

    def __init__(self, catalog: Catalog, known: Mapping[ShardId, Interval]) -> None:
        self._catalog = catalog
        self.newest = _newest_ranges(catalog, known)
        self._splits: dict[tuple[ShardId, int], list[ArchivedSplit]] = {}
        ends = [(shard, end) for shard, (_, end) in known.items()]
        ends += [(shard, base.end.end) for (shard, _), timeline in catalog.timelines.items() for base in timeline.bases]
        for division in [each for divisions in catalog.divisions.values() for each in divisions]:
            self._splits.setdefault((division.shard, division.timeline), []).append(division)
            ends.append((division.shard, division.interval[1]))
        self._widest = dict(sorted(ends))
        """Each shard's highest known upper bound. A log that starts at index 1 has all documents below that bound."""

    def with_sources_of(self, catalog: Catalog) -> ArchivedRanges:
        """Return the same ranges, but with the restore sources of a catalog that excludes more bases or splits."""
        result = copy(self)
        result._catalog = catalog
        return result

    def history(self, shard: ShardId, source: RestoreSource, start: int | None = None) -> ArchivedHistory | None:
        """Describe a restore source for the planner, without its last term. Returns None if it covers none of the shard's
        range.

        start: the shard's first hash, if it may differ from that in the newest timeline.
        """
        if start is None:
            if shard not in self.newest:
                return None
            start = self.newest[shard][0]
        end = 0 if shard == SYSTEM_SHARD else self._end(start, source)
        if end <= start and shard != SYSTEM_SHARD:
            return None
        last = source.entries[-1].last if source.entries else source.point
        timeline = source.lineage.timeline
        heals = self.heals_in([LogSegment(LogIndex(1), source.point, "", shard, timeline), *source.entries])
        history = ArchivedHistory(shard, start, end, timeline, NEVER, Term(0), last, source.time_ms, True, point=source.point)
        return replace(history, heals=heals, isolations=self.isolations_of(shard, timeline))

    def _end(self, start: int, source: RestoreSource) -> int:
        """Return the upper bound of the hash range from `start` that a restore source covers."""
        if source.base is not None:
            end = source.base.end.end if source.base.end.start <= start else start
        else:
            end = self._widest.get(source.entries[0].shard, start) if source.entries else start
        return min([end, *[each.at for each in self.splits_in(source.entries) if each.at > start]])

    def splits_in(self, entries: Iterable[LogSegment]) -> Iterator[LoggedSplit]:
        """Yield the splits in these segments."""
        for segment in entries:
            for each in self._splits.get((segment.shard, segment.timeline), ()):
                if segment.first <= each.at <= segment.last:
                    yield LoggedSplit(each.split.at, each.at)

    def heals_in(self, entries: Iterable[LogSegment]) -> tuple[DocumentEntry, ...]:
        """Return the heals in these segments."""
        return tuple(
            DocumentEntry(str(heal.document), heal.entry)
            for segment in entries
            for heal in sorted(self._catalog.heals.get((segment.shard, segment.timeline), ()))
            if segment.first <= heal.entry <= segment.last
        )

    def isolations_of(self, shard: ShardId, timeline: int) -> tuple[UnsafeIsolation, ...]:
        """Return the unsafe isolations in one timeline of a shard."""
        found = []
        for run in self._catalog.abandoned.get(shard, ()):
            if run.timeline == timeline:
                name = run.isolation.space, run.isolation.key
                command = DocumentEntry(str(DocumentId(*name)), run.isolation.index)
                found.append(UnsafeIsolation(command, key_hash(*name), run.until))
        return tuple(found)

    def histories(
        self, shard: ShardId, newest: RestoreSource | None, *, earlier: bool, reshipped: bool = True
    ) -> Iterator[tuple[ArchivedHistory, RestoreSource]]:
        """Yield a shard's complete histories, the newest first. `earlier` includes those that end before the newest.

        reshipped: whether `earlier` includes `reshipped_sources`, which have the ranges that the shard gave up in a recovery.
        """
        sources = [] if newest is None else [newest]
        if earlier:
            sources += earlier_sources(self._catalog.timelines, self._catalog.divisions, shard)

        seen = set()
        for source in sources:
            history = self.history(shard, source)
            if history is not None and history not in seen:
                seen.add(history)
                yield history, source

        if not (earlier and reshipped):
            return
        for source in reshipped_sources(self._catalog.timelines, self._catalog.divisions, shard):
            history = self.history(shard, source)
            if history is not None and not any(_includes(each, history) for each in seen):
                seen.add(history)
                # The time of the last segment may be that of a command after the fork.
                yield replace(history, time_ms=source._replace(entries=source.entries[:-1]).time_ms), source

    def complete(self, cuts: Cuts) -> Iterator[tuple[ArchivedHistory, RestoreSource]]:
        """Yield the complete sources of all shards within the cuts. An ID can have different ranges in different timelines."""
        catalog = self._catalog
        for shard, source in complete_sources(catalog.timelines, catalog.divisions, cuts, catalog.at_ms):
            start = next((each.split.at for each in origins(catalog.divisions, shard, source.lineage)), None)
            if source.base is not None and source.base.name.shard == shard:
                start = source.base.end.start
            if shard != SYSTEM_SHARD and (history := self.history(shard, source, start)) is not None:
                yield history, source


def _includes(history: ArchivedHistory, other: ArchivedHistory) -> bool:
    return history.timeline == other.timeline and history.last_index >= other.last_index and history.end >= other.end


def _newest_ranges(catalog: Catalog, known: Mapping[ShardId, Interval]) -> dict[ShardId, Interval]:
    found = {shard: (start, 0 if shard == SYSTEM_SHARD else HASH_SPACE) for shard, (start, _) in known.items()}
    splits = catalog.splits
    found |= {child: division.interval for child, division in splits.items()}
    for (shard, _), timeline in sorted(catalog.timelines.items()):
        if timeline.bases and shard not in found:
            found[shard] = max(timeline.bases).end.start, max(timeline.bases).end.end
    for division in splits.values():
        if division.shard in found and found[division.shard][0] < division.split.at < found[division.shard][1]:
            found[division.shard] = found[division.shard][0], division.split.at
    return found
