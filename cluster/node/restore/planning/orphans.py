"""Finds orphans: shards whose split is missing from the archive.

The parent's archived log ends before the split, so an orphan contains the effects of entries that are in no archived log. A
consistent restore undoes such a split, with two exceptions:

- Both parent and child were recovered. The running cluster then lost the same entries and continued without them.
- The child erased a document's history, or inherited such an erasure. The parent's copy still has that history, so the whole
  document would be omitted.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator
from itertools import pairwise

from cluster.ids import LogIndex, ShardId
from cluster.node.restore.catalog.catalog import Catalog
from cluster.node.restore.catalog.source import LogSegment
from cluster.node.restore.planning.erased import inherited_erasures, last_history_erasure
from cluster.node.restore.planning.layout import Layout
from cluster.raft.lineage import Lineage
from cluster.shard.map.recoveries import Recovery

Forks = Container[tuple[ShardId, LogIndex]]
"""The recovered shards, each with the first index of its new timeline."""


def recorded_forks(recoveries: Iterable[Recovery]) -> Forks:
    """Return the forks of these recoveries."""
    return {(row.shard, LogIndex(row.last_index + 1)) for recovery in recoveries for row in recovery.shards}


def orphans_of(catalog: Catalog, layout: Layout, forks: Forks) -> tuple[set[ShardId], set[ShardId]]:
    """Return the orphans whose splits must be undone, and the orphans that must stay because of an erasure."""
    undone: set[ShardId] = set()
    needed: set[ShardId] = set()
    for parent, child in pairwise(layout.shards):
        if layout.histories[parent.shard].end < child.end or child.shard in catalog.divisions or parent.shard in undone:
            continue
        lineages = layout.sources[parent.shard].lineage, layout.sources[child.shard].lineage
        if (parent.shard, lineages[0].fork) in forks and _existed_at_recovery(child.shard, *lineages, forks):
            continue
        has_erased = last_history_erasure(_entries_since_split(catalog, layout, child.shard)) is not None
        inherited = inherited_erasures(catalog.timelines, [(child, layout.sources[child.shard])]).values()
        has_erased |= any(each.history and each.entry > layout.sources[parent.shard].last for each in inherited)
        (needed if has_erased else undone).add(child.shard)
    return undone, needed


def _existed_at_recovery(child: ShardId, parent: Lineage, own: Lineage, forks: Forks) -> bool:
    """Whether a child is older than its parent's current timeline. A younger child inherited that timeline."""
    fork = dict(zip(own.numbers, own.forks, strict=True)).get(parent.timeline)
    return fork is None or (child, fork) in forks


def _entries_since_split(catalog: Catalog, layout: Layout, orphan: ShardId) -> Iterator[LogSegment]:
    """Yield the restored entries of a shard and its descendants, including entries that a base contains."""
    family = {orphan}
    for each in layout.shards:  # a parent has lower hashes than its children
        if each.shard == orphan or any(division.shard in family for division in catalog.divisions.get(each.shard, ())):
            family.add(each.shard)
            source = layout.sources[each.shard]
            for number, timeline in catalog.timelines.of(each.shard).items():
                for segment in timeline.segments:
                    if segment.first <= source.last and source.lineage.includes(number, segment.first):
                        yield segment._replace(last=min(segment.last, source.last))
