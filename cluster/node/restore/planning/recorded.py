"""Compares the sources of a restore with the recoveries and restores that the archived metadata records.

A record can be archived before the log that it describes. A restored cluster even ships that log again from its first entry
(`cluster.node.restore.catalog.stranded_timelines`), so a part of it looks like a complete log. Only the record shows how far it
went.

Invariant: if a source ends before the last entry that a recorded recovery or restore kept of its hashes, it is reported,
unless the target time or a later recovery has ended it there.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from cluster.ids import ShardId
from cluster.node.restore.catalog.catalog import Catalog
from cluster.node.restore.catalog.source import RestoreSource
from cluster.node.restore.planning.layout import Layout
from cluster.shard.map.recoveries import Recovery, restored_from
from cluster.shard.model.cluster_metadata import ClusterMetadata


def short_of_records(catalog: Catalog, layout: Layout, metadata: ClusterMetadata) -> dict[ShardId, str]:
    """Return the shards that lack entries which a recovery or restore kept.

    Each comes with the ID of the cluster from whose archive those entries were restored, or "" if only a recovery kept them.
    """
    assert metadata.shard_map is not None, "the layout is derived from it"
    if not metadata.recoveries:
        return {}

    found = {}
    for shard in layout.shards:
        source = layout.sources[shard.shard]
        if _reaches_target(catalog, layout.histories[shard.shard].shard, source):
            continue
        owners = {each.shard for each in metadata.shard_map.shards if each.start < shard.end and shard.start < each.end}
        records = [each for owner in sorted({shard.shard, *owners}) for each in _beyond(metadata.recoveries, owner, source)]
        if records:
            found[shard.shard] = next(filter(None, map(restored_from, records)), "")
    return found


def _reaches_target(catalog: Catalog, shard: ShardId, source: RestoreSource) -> bool:
    """Whether the entry after a source is archived, and is later than the target time."""
    timelines = [
        timeline for timeline in catalog.timelines.of(shard).values() if timeline.lineage.until(source.last) == source.lineage
    ]
    later = [timeline.later_than(catalog.at_ms) for timeline in timelines]
    return any(each is not None and each.first <= source.last + 1 for each in later)


def _beyond(recoveries: Sequence[Recovery], shard: ShardId, source: RestoreSource) -> Iterator[Recovery]:
    """Yield a shard's records, newest first, until one has kept no more than the source, or precedes the source's timeline."""
    for index, recovery in reversed(list(enumerate(recoveries))):
        for row in [each for each in recovery.shards if each.shard == shard]:
            if row.last_index <= source.last or _began_after(source, recoveries[: index + 1]):
                return
            yield recovery


def _began_after(source: RestoreSource, recoveries: Sequence[Recovery]) -> bool:
    """Whether a source's timeline began after all these recoveries. Its number alone may be ahead of the clock."""
    is_recorded = any(row.last_index + 1 == source.lineage.fork for each in recoveries for row in each.shards)
    return not is_recorded and source.lineage.timeline >= max(1, recoveries[-1].at_ms // 1000)
