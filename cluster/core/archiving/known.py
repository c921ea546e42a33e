"""The shards and timelines that a cluster's metadata accounts for.

If an archive contains others, either it holds a different history or the node's metadata is stale.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from cluster.archive.names import DAY_MS, day_of
from cluster.archive.retention import Fork
from cluster.ids import SYSTEM_SHARD, LogIndex, NodeId, ReplicaId, ShardId
from cluster.placement.recovery_sources import recovered_replica
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shardmap.map import MapState
from cluster.shardmap.recoveries import Recovery


class KnownHistory(NamedTuple):
    """The bounds on the shard ids and timelines that this cluster can have written to its archive.

    highest_shard: the highest shard id that the cluster has allocated.
    mapped: the shards in the shard map.
    recovered_ms: the time of the last quorum recovery, or 0 if there was none.
    ids_lost_until: the day of the last recovery, if that recovery may have lost track of shard ids above `highest_shard`.
    Otherwise empty. Only recoveries before release 0.4 could lose track of ids.
    forks: the recovery that began the current timeline of each shard, if any.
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
        return cls(highest, mapped, recovered_ms, ids_lost_until, _forks(shard_map, metadata.recoveries))

    def has_shard(self, shard: ShardId, day: str) -> bool:
        """Whether a shard that was archived on `day` is in the map, is being split off, or was abandoned by a recovery."""
        return shard <= self.highest_shard or day <= self.ids_lost_until

    def has_line(self, line: int) -> bool:
        """Whether a recorded recovery may have begun a timeline. Its number is a timestamp from the operator's machine."""
        return not line or (self.recovered_ms > 0 and line * 1000 <= self.recovered_ms + DAY_MS)


def _forks(shard_map: MapState, recoveries: Sequence[Recovery]) -> tuple[Fork, ...]:
    """Return `KnownHistory.forks`.

    A child that was split off after a recovery has no record, but continues the replica IDs that the recovery assigned. Its
    recovered ancestor is the nearest shard to the left with such a record.
    """
    forks: dict[ShardId, Fork] = {}
    by_replica: dict[ShardId, dict[ReplicaId, Fork]] = {}
    first_sources: dict[tuple[ShardId, LogIndex], NodeId] = {}
    for each in recoveries:
        for row in each.shards:
            is_repeated = first_sources.setdefault((row.shard, row.last_index), row.source) != row.source
            forks[row.shard] = Fork(row.shard, LogIndex(row.last_index + 1), each.at_ms, is_repeated)
            by_replica.setdefault(row.shard, {})[row.replica] = forks[row.shard]
    to_the_left: dict[ReplicaId, Fork] = {}
    for shard in sorted(shard_map.shards, key=lambda each: each.start):
        assigned = recovered_replica(max([place.replica for place in shard.replicas], default=ReplicaId(0)))
        if shard.shard not in forks and assigned in to_the_left:
            forks[shard.shard] = to_the_left[assigned]._replace(shard=shard.shard)
        if shard.shard != SYSTEM_SHARD:
            to_the_left |= by_replica.get(shard.shard, {})
    return tuple(forks.values())
