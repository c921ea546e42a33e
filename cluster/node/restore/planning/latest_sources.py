"""Gives each shard its newest source back after a fallback, for `moot backup restore --latest`.

A shard falls back to an earlier state, or an earlier timeline, if only that state covers a range that it has split off since
(`cluster.node.restore.planning.gaps`). Without a consistent cut, only that range needs the earlier state:

    the fallback         |------------- shard 1, timeline 0 -------------|
    the newest source    |-- shard 1, recovered --|
    the result           |-- shard 1, recovered --|-- a child, as above --|

A source also replaces the abandoned shards in its range, which remain in the layout until their parent's recovery is archived.

Invariant: no hash gets an older source than it had.
"""

from __future__ import annotations

import dataclasses
from bisect import bisect_right
from collections.abc import Sequence
from itertools import count, pairwise
from typing import NamedTuple

from msgspec.structs import replace

from cluster.ids import SYSTEM_SHARD, ShardId
from cluster.node.restore.catalog.catalog import Catalog
from cluster.node.restore.catalog.overlaps import supersedes
from cluster.node.restore.catalog.source import RestoreSource
from cluster.node.restore.planning.gaps import based_before_gaps
from cluster.node.restore.planning.layout import Layout, map_of, starts_of
from cluster.node.restore.planning.metadata import SystemDocument
from cluster.node.restore.planning.sources import ArchivedRanges
from cluster.node.restore.planning.stale import StaleCopies
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.recovery.surveys import ArchivedHistory


class LatestSource(NamedTuple):
    """A shard's newest complete source.

    end: the end of the hashes that the source covers, without those that may be stale
        (`cluster.node.restore.catalog.overlaps`).
    has_gap: whether later entries follow a gap.
    """

    history: ArchivedHistory
    source: RestoreSource
    end: int
    has_gap: bool


def newest_sources(catalog: Catalog, system: SystemDocument, *, before_gaps: bool) -> list[LatestSource]:
    """Return the newest source of each shard in hash order. `catalog` must be from before any fallback."""
    sources, missing = catalog.sources()
    sources |= based_before_gaps(catalog, missing) if before_gaps else {}
    starts = starts_of(catalog, system.metadata, sources, rivals=True)
    ranges = ArchivedRanges(catalog, system.ranges)
    ends = dict(pairwise([*sorted(set(starts.values())), HASH_SPACE]))

    latest = []
    youngest = {start: sources.get(shard) for shard, start in sorted(starts.items())}
    for shard in sorted((starts.keys() & sources.keys()) - {SYSTEM_SHARD}, key=starts.__getitem__):
        source = sources[shard]
        if (history := ranges.history(shard, source)) is not None:
            may_be_stale = source.point < source.lineage.fork
            end = ends[starts[shard]] if may_be_stale else history.end
            while end < history.end and youngest[end] is not None and supersedes(source, youngest[end]):
                end = ends[end]
            latest.append(LatestSource(history, source, min(end, history.end), shard in missing))
    return latest


def with_newest(
    catalog: Catalog, system: SystemDocument, layout: Layout, newest: Sequence[LatestSource], stale: StaleCopies
) -> Layout:
    """Return a layout in which newer sources replace fallbacks and stale copies. Raises ArchiveDamaged.

    The rest of a range becomes a shard of its own.
    """
    decided = system.metadata.shard_map
    assert decided is not None, "the layout is derived from it"
    mapped = {each.start: each.shard for each in decided.shards} | {each.history.start: each.history.shard for each in newest}
    unused = map(ShardId, count(max([*catalog.shards, *mapped.values(), *layout.histories]) + 1))
    shards = layout.shards
    sources = dict(layout.sources)
    histories = dict(layout.histories)

    def divide(index: int, at: int) -> None:
        owner = shards[index]
        child = mapped[at] if at in mapped and mapped[at] not in histories else next(unused)
        shards[index : index + 1] = replace(owner, end=at), replace(owner, shard=child, start=at)
        sources[child] = sources[owner.shard]
        histories[child] = histories[owner.shard]

    for history, source, end, _ in newest:
        index = bisect_right(shards, history.start, key=lambda each: each.start) - 1
        while index < len(shards) and (owner := shards[index]).start < end:
            # A descendant's own source is not a fallback.
            is_fallback = histories[owner.shard].start <= history.start and sources[owner.shard].place < source.place
            if is_fallback or supersedes(source, sources[owner.shard]):
                if owner.start < history.start:
                    divide(index, history.start)
                else:
                    if end < owner.end:
                        divide(index, end)
                    sources[owner.shard] = source
                    histories[owner.shard] = history
            index += 1
    for start, end in pairwise(sorted({*mapped, *[each.end for each in newest], *[each.end for each in shards]})):
        index = bisect_right(shards, start, key=lambda each: each.start) - 1
        owner = shards[index]
        current = histories[owner.shard], sources[owner.shard]
        replacement = stale.replacement(*current, start, end)
        if found := stale.extension(*(replacement or current), start, end) or replacement:
            if end < owner.end:
                divide(index, end)
            if owner.start < start:
                divide(index, start)
                owner = shards[index + 1]
            histories[owner.shard], sources[owner.shard] = found
    return Layout(map_of(decided, shards), sources, histories)


def update_gaps(catalog: Catalog, layout: Layout, newest: Sequence[LatestSource]) -> Catalog:
    """Correct `before_gaps` for the shards to which `with_newest` has given their sources back."""
    by_shard = {each.history.shard: each for each in newest}
    ends = dict(catalog.before_gaps)
    for shard, history in layout.histories.items():
        if (given := by_shard.get(history.shard)) is not None and layout.sources[shard] is given.source:
            ends.pop(shard, None)
            if given.has_gap:
                ends[shard] = given.source.time_ms
    return dataclasses.replace(catalog, before_gaps=ends)
