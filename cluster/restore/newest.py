"""Gives each shard its newest source back after a fallback, for `moot backup restore --latest`.

A shard falls back to an earlier state, or an earlier timeline, if only that state covers a range that it has split off since
(`cluster.restore.gaps`). Without a consistent cut, only that range needs the earlier state:

    the fallback         |------------- shard 1, timeline 0 -------------|
    the newest source    |-- shard 1, recovered --|
    the result           |-- shard 1, recovered --|-- a child, as above --|

Invariant: no hash gets an older source than it had.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from itertools import count, pairwise
from typing import NamedTuple

from msgspec.structs import replace

from cluster.errors import ArchiveDamaged
from cluster.ids import SYSTEM_SHARD, ShardId
from cluster.placement.surveys import ArchivedHistory
from cluster.restore.catalog import Catalog
from cluster.restore.gaps import based_before_gaps
from cluster.restore.layout import Layout, map_of, starts_of
from cluster.restore.metadata import SystemDocument
from cluster.restore.restore_source import RestoreSource
from cluster.restore.sources import ArchivedRanges
from cluster.shardmap.hashing import HASH_SPACE


class Newest(NamedTuple):
    """A shard's newest complete source.

    end: the end of the hashes that the source covers and the shard still owns.
    has_gap: whether later entries follow a gap.
    """

    history: ArchivedHistory
    past: RestoreSource
    end: int
    has_gap: bool


def newest_sources(catalog: Catalog, system: SystemDocument, *, before_gaps: bool) -> list[Newest]:
    """Return the newest source of each shard in hash order. Call this before any fallback has lowered the cuts."""
    pasts, missing = catalog.pasts()
    pasts |= based_before_gaps(catalog, missing) if before_gaps else {}
    try:
        starts = starts_of(catalog, system.metadata, pasts)
    except ArchiveDamaged:  # the newest timelines contradict the map, which a fallback may resolve
        return []
    ranges, ends = ArchivedRanges(catalog, system.ranges), dict(pairwise([*sorted(set(starts.values())), HASH_SPACE]))
    return [
        Newest(history, pasts[shard], min(history.end, ends[starts[shard]]), shard in missing)
        for shard in sorted(starts.keys() & pasts.keys() - {SYSTEM_SHARD}, key=starts.__getitem__)
        if (history := ranges.history(shard, pasts[shard])) is not None
    ]


def with_newest(catalog: Catalog, system: SystemDocument, layout: Layout, newest: Iterable[Newest]) -> Layout:
    """Return a layout in which these sources replace older ones. The rest of a range becomes a shard of its own."""
    decided = system.metadata.shard_map
    assert decided is not None, "the layout is derived from it"
    mapped = {each.start: each.shard for each in decided.shards}
    unused = map(ShardId, count(max([*catalog.shards, *mapped.values(), *layout.sources]) + 1))
    shards, pasts, sources = layout.shards, dict(layout.pasts), dict(layout.sources)
    for history, past, end, _ in newest:
        place = bisect_right(shards, history.start, key=lambda each: each.start) - 1
        owner = shards[place]
        is_taken = history.shard in sources and (owner.shard, owner.start) != (history.shard, history.start)
        if is_taken or past.place <= pasts[owner.shard].place:
            continue
        parts = [replace(owner, shard=history.shard, start=history.start, end=min(end, owner.end))]
        if end < owner.end:
            rest = mapped[end] if end in mapped and mapped[end] not in sources else next(unused)
            parts.append(replace(owner, shard=rest, start=end))
            pasts[rest], sources[rest] = pasts[owner.shard], sources[owner.shard]
        if owner.start < history.start:
            parts.insert(0, replace(owner, end=history.start))
        else:
            del pasts[owner.shard], sources[owner.shard]
        pasts[history.shard], sources[history.shard] = past, history
        shards[place : place + 1] = parts
    return Layout(map_of(decided, shards), pasts, sources)


def update_gaps(catalog: Catalog, layout: Layout, newest: Iterable[Newest]) -> None:
    """Correct `before_gaps` for the shards to which `with_newest` has given their sources back."""
    for history, past, _, has_gap in newest:
        if layout.pasts.get(history.shard) is past:
            catalog.before_gaps.pop(history.shard, None)
            if has_gap:
                catalog.before_gaps[history.shard] = past.time_ms
