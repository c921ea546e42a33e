"""The shards and timelines that a cluster's metadata accounts for.

If an archive contains others, either it holds a different history or the node's metadata is stale.
"""

from __future__ import annotations

from typing import NamedTuple

from cluster.archive.names import DAY_MS, day_of
from cluster.archive.retention import Fork
from cluster.ids import LogIndex, NodeId, ShardId
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shardmap.map import MapState


class KnownHistory(NamedTuple):
    """The bounds on the shard ids and timelines that this cluster can have written to its archive.

    highest_shard: the highest shard id that the cluster has allocated.
    mapped: the data shards in the shard map.
    recovered_ms: the time of the last quorum recovery, or 0 if there was none.
    ids_lost_until: the day of the last recovery, if that recovery may have lost track of shard ids above `highest_shard`.
    Otherwise empty. Only recoveries before release 0.4 could lose track of ids.
    forks: the last recovery of each recovered shard.
    """

    highest_shard: int
    mapped: tuple[ShardId, ...]
    recovered_ms: int = 0
    ids_lost_until: str = ""
    forks: tuple[Fork, ...] = ()

    @classmethod
    def of(cls, shard_map: MapState, metadata: ClusterMetadata) -> KnownHistory:
        """Derive the bounds from a node's shard map and cluster metadata."""
        mapped = tuple([each.shard for each in shard_map.shards])
        highest = max(*mapped, *[each.child for each in shard_map.splits], metadata.next_shard - 1)
        recovered_ms = max([each.at_ms for each in metadata.recoveries], default=0)
        ids_lost_until = day_of(recovered_ms) if recovered_ms and not metadata.next_shard else ""
        forks: dict[ShardId, Fork] = {}
        first_sources: dict[tuple[ShardId, LogIndex], NodeId] = {}
        for each in metadata.recoveries:
            for row in each.shards:
                is_repeated = first_sources.setdefault((row.shard, row.last_index), row.source) != row.source
                forks[row.shard] = Fork(row.shard, LogIndex(row.last_index + 1), each.at_ms, is_repeated)
        return cls(highest, mapped, recovered_ms, ids_lost_until, tuple(forks.values()))

    def has_shard(self, shard: ShardId, day: str) -> bool:
        """Whether a shard that was archived on `day` is in the map, is being split off, or was abandoned by a recovery."""
        return shard <= self.highest_shard or day <= self.ids_lost_until

    def has_line(self, line: int) -> bool:
        """Whether a recorded recovery may have begun a timeline. Its number is a timestamp from the operator's machine."""
        return not line or (self.recovered_ms > 0 and line * 1000 <= self.recovered_ms + DAY_MS)
