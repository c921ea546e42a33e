"""The shards and timelines that a cluster's metadata accounts for.

If an archive contains others, either it holds a different history or the node's metadata is stale.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Set
from typing import NamedTuple

from cluster.ids import SYSTEM_SHARD, ShardId
from cluster.shard.archive.names import DAY_MS, day_of
from cluster.shard.map.map import MapState
from cluster.shard.model.cluster_metadata import ClusterMetadata


class KnownHistory(NamedTuple):
    """The bounds on the shard ids and timelines that this cluster can have written to its archive.

    highest_shard: the highest shard id that the cluster has allocated.
    timelines: the current timeline of each shard in the shard map. Empty unless every shard's leader has confirmed that the
    archive can restore the shard. Records of recoveries cannot replace this, because a later recovery may lose them.
    recovered_ms: the time of the last quorum recovery, or 0 if there was none.
    ids_lost_until: the day of the last recovery, if that recovery may have lost track of shard ids above `highest_shard`.
    Otherwise empty. Only recoveries before release 0.4 could lose track of ids.
    planned: the children of the planned splits, which write to the archive before they enter the shard map.
    """

    highest_shard: int
    timelines: Mapping[ShardId, int]
    recovered_ms: int = 0
    ids_lost_until: str = ""
    planned: frozenset[ShardId] = frozenset()

    @classmethod
    def of(cls, shard_map: MapState, metadata: ClusterMetadata, restorable: Iterable[tuple[ShardId, int]] = ()) -> KnownHistory:
        """Derive the bounds from a node's shard map and cluster metadata.

        restorable: the shards that their leaders have confirmed (`Archiver.restorable`), each with its timeline.
        """
        mapped = {SYSTEM_SHARD, *[each.shard for each in shard_map.shards]}
        planned = frozenset(each.child for each in shard_map.splits)
        highest = max(*mapped, *planned, metadata.next_shard - 1)
        recovered_ms = max([each.at_ms for each in metadata.recoveries], default=0)
        ids_lost_until = day_of(recovered_ms) if recovered_ms and not metadata.next_shard else ""
        return cls(highest, _confirmed_timelines(mapped, restorable), recovered_ms, ids_lost_until, planned)

    def has_shard(self, shard: ShardId, day: str) -> bool:
        """Whether a shard that was archived on `day` is in the map, is being split off, or was abandoned by a recovery."""
        return shard <= self.highest_shard or day <= self.ids_lost_until

    def has_timeline(self, timeline: int) -> bool:
        """Whether a recorded recovery may have begun a timeline. Its number is a timestamp from the operator's machine."""
        return not timeline or (self.recovered_ms > 0 and timeline * 1000 <= self.recovered_ms + DAY_MS)


def _confirmed_timelines(mapped: Set[ShardId], restorable: Iterable[tuple[ShardId, int]]) -> dict[ShardId, int]:
    confirmed = {(shard, timeline) for shard, timeline in restorable if shard in mapped}
    timelines = dict(confirmed)
    return timelines if len(confirmed) == len(timelines) == len(mapped) else {}
