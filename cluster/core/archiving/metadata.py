"""Tracks whether the archive has the decisions without which the other shards cannot be restored.

A restore takes the shards' ranges, the deployed code, recoveries and old isolations from the archived system shard. That shard
reaches the archive at its own pace, and its first base may precede the first decision. Other decisions, such as moves and
balances, may lag like any command.
"""

from __future__ import annotations

from cluster.ids import LogIndex
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.replica import ShardReplica


class NeededMetadata:
    """Remembers the entry of the system shard by which the needed decisions last changed."""

    def __init__(self, metadata: MetadataCache) -> None:
        self._metadata = metadata
        self._version = -1
        self._needed: tuple[object, ...] = ()
        self._index = LogIndex(0)

    def look_at(self, system: ShardReplica) -> None:
        """The system shard is led here, and may have applied something."""
        metadata = self._metadata.current
        if metadata.version != self._version:
            self._version = metadata.version
            needed = (_ranges(metadata), self._metadata.codes, metadata.recoveries, metadata.isolated)
            if needed != self._needed:
                self._needed, self._index = needed, system.applied

    def are_archived(self, system: ShardReplica) -> bool:
        """Whether the archived log of the system shard, which is led here, has a shard map and all needed decisions."""
        assert system.archive is not None, "archiving is on"
        self.look_at(system)
        return self._metadata.current.shard_map is not None and self._index <= system.archive.archived.through

    def mapped(self, replicas: list[ShardReplica]) -> list[ShardReplica]:
        """The replicas whose range is the one in the shard map. The map learns of a split after the shards."""
        ranges = _ranges(self._metadata.current)
        return [replica for replica in replicas if (replica.id, *replica.cache.interval) in ranges]


def _ranges(metadata: ClusterMetadata) -> set[tuple[int, int, int]]:
    shards = () if metadata.shard_map is None else metadata.shard_map.shards
    return {(each.shard, each.start, each.end) for each in shards}
