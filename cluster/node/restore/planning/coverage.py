"""Audits how long the source of each hash range owned that range, for a restore that replays a recovery.

A recovery can load a shard without its child's range and log no split (`cluster.node.restore.catalog.overlaps`). The source
then continues, but its copy of that range ends at the fork. `cluster.node.restore.planning.omissions` finds the child's
commands only in readable objects. This audit needs only a sign that the child existed, and does not depend on how the sources
were chosen.

Invariant: if the shard map, a split, a log object or the name of a base shows that another shard may have owned some hashes,
their source counts as complete only up to the end of the last timeline in which it is proven to have owned them.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator

from cluster.ids import SYSTEM_SHARD, ShardId
from cluster.node.restore.catalog.catalog import Archive, Catalog
from cluster.node.restore.planning.consistency import newest_restored_ms, restored_ms_at
from cluster.node.restore.planning.layout import Layout
from cluster.node.restore.planning.ownership import ProvenRanges
from cluster.node.restore.planning.sources import ArchivedRanges
from cluster.node.restore.planning.stale import last_owned
from cluster.shard.map.map import MapState


def stale_ends(archive: Archive, catalog: Catalog, layout: Layout, archived_map: MapState) -> Iterator[tuple[ShardId, int]]:
    """Yield the shards that may have a stale range, each with the time up to which it is complete. Raises ArchiveDamaged.

    Nothing is read for a range that a base or split of its source's timeline covers.
    """
    proven = ProvenRanges(catalog)
    ranges = ArchivedRanges(catalog, {})
    starts = _known_starts(catalog, archived_map)
    boundaries = sorted({start for _, start in starts})
    placed = {SYSTEM_SHARD, *[shard for shard, _ in starts]}
    unplaced_timelines = {timeline for shard, timeline in (*catalog.timelines, *catalog.base_timelines) if shard not in placed}
    for shard in layout.shards:
        source = layout.sources[shard.shard]
        history = layout.histories[shard.shard]
        hashes = [shard.start, *boundaries[bisect_right(boundaries, shard.start) : bisect_left(boundaries, shard.end)]]
        # Such a child has kept its timeline, or was recovered together with the source or after it.
        if any(timeline >= source.lineage.until(source.point - 1).timeline for timeline in unplaced_timelines):
            hashes.append(shard.end - 1)  # a split takes the upper end of a range
        unproven = [at for at in hashes if at > history.start and at >= proven.owned_end(history.shard, history.timeline)]
        if (
            unproven
            and (last := last_owned(archive, history, source, max(unproven), ranges.splits_in(source.entries))) < source.last
        ):
            end_ms = restored_ms_at(archive, source, last)
            # A recovery's entry has no timestamp, so a source can include one from after the target time.
            has_begun = (source.lineage.until(last + 1).timeline + 1) * 1000 <= catalog.at_ms
            if has_begun or end_ms < newest_restored_ms(archive, source):
                yield shard.shard, end_ms


def _known_starts(catalog: Catalog, archived_map: MapState) -> set[tuple[ShardId, int]]:
    """Return each shard whose range is known, with its first hash. An ID can have different ranges in different timelines."""
    return {
        *[(each.shard, each.start) for each in archived_map.shards],
        *[(child, each.split.at) for child, known in {**catalog.divisions, **catalog.disregarded}.items() for each in known],
        *[(name.shard, end.start) for timeline in catalog.timelines.values() for name, end in timeline.bases],
    }
