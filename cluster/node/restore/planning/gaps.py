"""Ends shards before log gaps that no later base covers (`moot backup restore --before-gaps`).

The entries after a gap reach the archive before the next base does. If the cluster is lost in between, they hide a state that
was restorable a moment earlier. `--at` cannot always select that state, because shards have their gaps at different times.

One kind of gap needs no flag: the gap between a timeline and the first base of the next (`end_before_lone_bases`).
"""

from __future__ import annotations

from collections import ChainMap
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from itertools import chain, pairwise

from cluster.errors import ArchiveDamaged
from cluster.ids import SYSTEM_SHARD, ShardId
from cluster.node.restore.catalog.catalog import Catalog
from cluster.node.restore.catalog.overlaps import Overlaps
from cluster.node.restore.catalog.source import (
    Base,
    RestoreSource,
    SourceMissing,
    earlier_sources,
    older_sources,
    source_of,
)
from cluster.node.restore.planning.layout import choose_sources, starts_of
from cluster.node.restore.planning.metadata import SystemDocument
from cluster.node.restore.planning.sources import ArchivedRanges
from cluster.shard.recovery.planner import plan_without_survivors


def end_system_before_gap(catalog: Catalog) -> Catalog:
    """If the system shard has a gap, lower its cuts to its newest complete restore source."""
    if SYSTEM_SHARD not in catalog.sources()[0]:
        sources = _earlier(catalog, SYSTEM_SHARD)
        if (source := max(sources, key=lambda each: each.place, default=None)) is not None:
            return _end_with(catalog, SYSTEM_SHARD, source)
    return catalog


def end_before_lone_bases(catalog: Catalog, system: SystemDocument) -> Catalog:
    """End shards in their previous timeline if the new one consists only of bases, and doing so gives every hash a source.

    Such a base may follow a split that is otherwise absent from the archive. Ignoring the base returns the archive to its state
    before the base arrived, including the children whose splits the new timeline abandoned.
    """
    ended: list[tuple[ShardId, int]] = []
    lone = {key for key, timeline in catalog.timelines.items() if timeline.lineage.fork and not timeline.segments}
    with suppress(ArchiveDamaged):
        while lone or ended:
            lowered = catalog.without_timelines(ended)
            ranges, _ = choose_sources(lowered, system, lowered.sources()[0])
            if all(each.archived is not None for each in ranges):
                return _end_only_needed(catalog, system, ended)
            left = next((one.archived for one, other in pairwise(ranges) if other.archived is None), None)
            if left is None or (left.shard, left.timeline) not in lone:
                break
            lone.remove((left.shard, left.timeline))
            ended.append((left.shard, left.timeline))
    return catalog


def _end_only_needed(catalog: Catalog, system: SystemDocument, ended: list[tuple[ShardId, int]]) -> Catalog:
    """Cut off only those of the timelines in `ended` that would leave a hash without a source.

    The search for them also passes over the shards between a range and the ancestor that covers it.
    """
    needed = set(ended)
    for timeline in reversed(ended):
        trial = catalog.without_timelines(needed - {timeline})
        with suppress(ArchiveDamaged):
            if all(each.archived is not None for each in choose_sources(trial, system, trial.sources()[0])[0]):
                needed.remove(timeline)
    catalog = catalog.without_timelines(needed)
    shards = {shard for shard, _ in needed}
    newest = catalog.sources()[0]
    return catalog.with_early_ends({shard: each.time_ms for shard, each in newest.items() if shard in shards and each.last})


def refuse_gaps(catalog: Catalog, system: SystemDocument) -> None:
    """Raise ArchiveDamaged if a gap follows a shard's base. An ancestor's older copy must not replace that base."""
    newest, missing = catalog.sources()
    based = {
        shard: source
        for shard, source in based_before_gaps(catalog, missing).items()
        if source.base and source.base.name.shard == shard
    }
    for shard in sorted(based.keys() & starts_of(catalog, system.metadata, based | newest).keys()):
        raise SourceMissing.of(shard, missing[shard])


def end_ranges_before_gaps(catalog: Catalog, system: SystemDocument, *, latest: bool) -> Catalog:
    """Lower the cuts until every hash has the newest complete source that a recovery would choose. Raises ArchiveDamaged.

    A shard without a gap also ends earlier if it is the only source for a child's documents. That undoes its later splits, so
    the sources are chosen again. A child with a base is kept, as it was before its split was archived
    (`cluster.node.restore.planning.orphans`). If an older base suffices to cover the child, the shard starts there and keeps
    its entries.

    latest: only the child ends earlier. The shard keeps its newest source in the timeline from which the child is restored.
    """
    cuts = None
    children: dict[ShardId, tuple[ShardId, RestoreSource]] = {}
    while cuts != catalog.cuts:
        cuts = catalog.cuts
        newest = catalog.sources()[0]
        # If a split lies in a gap, only a base reveals the child. That base may precede a gap too.
        gapped = [shard for shard in map(ShardId, catalog.shards) if shard not in newest and shard not in catalog.divisions]
        based = based_before_gaps(catalog, gapped)
        starts = starts_of(catalog, system.metadata, based | newest)
        ranges = ArchivedRanges(catalog, system.ranges)
        sources = {
            history: source
            for shard in map(ShardId, catalog.shards)
            if shard in starts or shard not in catalog.divisions
            for source in [*_earlier(catalog, shard), newest.get(shard)]
            if source is not None and (history := ranges.history(shard, source)) is not None
        }
        overlaps = Overlaps(each for each in sources if each.shard in starts)
        orders = plan_without_survivors(starts, list(sources))
        own = {each.shard: sources[each.archived] for each in orders if each.archived and each.archived.shard == each.shard}
        ends = {(each.shard, each.timeline): sources[each] for each in sorted(sources, key=lambda each: sources[each].last)}
        children.clear()
        for order in orders:
            nearest = overlaps.nearest_source(order)
            if nearest is None or sources[nearest] is newest.get(nearest.shard):
                continue
            if bases := _narrow_bases(catalog, ranges, nearest.shard, own.get(nearest.shard), order.end):
                catalog = catalog.excluding(bases)
                if order.shard not in catalog.before_gaps:
                    catalog = catalog.with_early_ends({order.shard: _time_before_forks(sources[nearest])})
            elif not latest or nearest.shard == order.shard:
                catalog = _end_with(catalog, nearest.shard, sources[nearest])
            else:
                children[order.shard] = nearest.shard, sources[nearest]
                end = ends[nearest.shard, nearest.timeline]
                if nearest.shard not in newest or end.place != newest[nearest.shard].place:
                    catalog = _end_with(catalog, nearest.shard, end)
    catalog = replace(catalog, before_splits=tuple(children.values()))
    return catalog.with_early_ends({child: source.time_ms for child, (_, source) in children.items()})


def based_before_gaps(catalog: Catalog, shards: Iterable[ShardId]) -> dict[ShardId, RestoreSource]:
    """Return, for these shards, the newest source at a lower cut that starts at a base."""
    return {
        shard: source
        for shard in shards
        for source in sorted(_earlier(catalog, shard), key=lambda each: each.place)
        if source.base is not None
    }


def _narrow_bases(
    catalog: Catalog, ranges: ArchivedRanges, shard: ShardId, source: RestoreSource | None, end: int
) -> list[Base]:
    """Return the bases without which a source would cover the hashes up to `end`, and still reach the same entry.

    A recovery that loads a parent without its child's range logs no split, so only the next base narrows the source.
    """
    if source is None:
        return []

    bases: list[Base] = []
    for each in chain([source], older_sources(catalog.timelines, catalog.divisions, source)):
        history = ranges.history(shard, each)
        if history is not None and history.end >= end:
            return bases
        if each.base is not None:
            bases.append(each.base)
    return []


def _time_before_forks(source: RestoreSource) -> int:
    """Return a time up to which a source has the commands of all its hashes. A recovery may have narrowed it afterward."""
    lineage = source.lineage.until(source.point)
    return source._replace(entries=[each for each in source.entries if source.lineage.until(each.last) == lineage]).time_ms


def _earlier(catalog: Catalog, shard: ShardId) -> Iterator[RestoreSource]:
    """Yield the restore sources that a shard has at lower cuts."""
    for source in earlier_sources(catalog.timelines, catalog.divisions, shard):
        cuts = ChainMap(catalog.cuts_to_end(shard, source.lineage, source.last), catalog.cuts)  # type: ignore[arg-type]
        with suppress(ArchiveDamaged):
            yield source_of(catalog.timelines, catalog.divisions, shard, cuts, catalog.at_ms)


def _end_with(catalog: Catalog, shard: ShardId, source: RestoreSource) -> Catalog:
    based = [child for child in catalog.splits if any(each.usable_bases for each in catalog.timelines.of(child).values())]
    catalog = catalog.with_cuts(catalog.cuts_to_end(shard, source.lineage, source.last)).without_cut_splits(based)
    return catalog.with_early_ends({shard: min(source.time_ms, catalog.before_gaps.get(shard, source.time_ms))})
