"""Tracks whether the archive has the cluster metadata that is needed to restore the other shards.

A restore takes hash ranges, deployed code, recoveries and old isolations from the archived system shard. That shard is archived
at its own pace, and its first base may predate all metadata. Other metadata, such as replica moves and balances, may lag like
any command.
"""

from __future__ import annotations

from cluster.ids import LogIndex
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.replica import ShardReplica


class MetadataWatermark:
    """Tracks the system shard's log index at which the cluster metadata last changed in a way that matters to a restore."""

    def __init__(self, metadata: MetadataCache) -> None:
        self._metadata = metadata
        self._version = -1
        self._needed: tuple[object, ...] = ()
        self._index = LogIndex(0)

    def look_at(self, system: ShardReplica) -> None:
        """Update the index from the system shard, which this node leads."""
        metadata = self._metadata.current
        if metadata.version != self._version:
            self._version = metadata.version
            needed = (_ranges(metadata), self._metadata.codes, metadata.recoveries, metadata.isolated)
            if needed != self._needed:
                self._needed = needed
                self._index = system.applied

    def are_archived(self, system: ShardReplica) -> bool:
        """Whether the archived log of the system shard, which this node leads, has a shard map and all needed metadata."""
        assert system.archive is not None, "archiving is on"
        self.look_at(system)
        return self._metadata.current.shard_map is not None and self._index <= system.archive.archived.through

    def filter_mapped(self, replicas: list[ShardReplica]) -> list[ShardReplica]:
        """Return the replicas whose hash range matches the shard map. The map records a split later than the shards do."""
        ranges = _ranges(self._metadata.current)
        return [replica for replica in replicas if (replica.id, *replica.cache.interval) in ranges]


def _ranges(metadata: ClusterMetadata) -> set[tuple[int, int, int]]:
    shards = () if metadata.shard_map is None else metadata.shard_map.shards
    return {(each.shard, each.start, each.end) for each in shards}
