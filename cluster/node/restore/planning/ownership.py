"""Derives from bases and logged splits which hashes a timeline owned, as evidence for
`cluster.node.restore.planning.omissions`.

Nothing else proves it. The record of a recovery has no hash ranges, the archived shard map may be outdated, and a restore
source can cover more hashes than its timeline owned (`cluster.node.restore.catalog.overlaps`).
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict

from cluster.ids import LogIndex, ShardId
from cluster.node.restore.catalog.catalog import Catalog
from cluster.raft.lineage import Lineage
from cluster.shard.map.hashing import HASH_SPACE, Interval


class ProvenRanges:
    """Lower and upper bounds on the hash ranges of the timelines in a catalog. They do not depend on any plan."""

    def __init__(self, catalog: Catalog) -> None:
        owned: dict[Lineage, list[Interval]] = defaultdict(list)
        self._limits: dict[tuple[ShardId, int], list[tuple[LogIndex, Interval]]] = defaultdict(list)
        """By shard and timeline, the ranges to which the shard was confined after an index."""
        self._ends: dict[tuple[ShardId, int], list[int]] = defaultdict(list)
        """By shard and timeline, the ends of the ranges that the shard itself has owned."""

        for key, timeline in catalog.timelines.items():
            for name, end in timeline.bases:
                self._limits[key].append((name.point, (end.start, end.end)))
                if name.point > end.lineage.fork:
                    owned[end.lineage].append((end.start, end.end))
                    self._ends[key].append(end.end)

        for child, divisions in {**catalog.divisions, **catalog.disregarded}.items():
            for each in divisions:
                self._limits[each.shard, each.timeline].append((each.at, (0, each.split.at)))
                if each.born is not None:
                    self._limits[child, each.born.timeline].append((each.at, each.interval))
                    owned[each.born].append(each.interval)
                    for shard in (each.shard, child):
                        self._ends[shard, each.born.timeline].append(each.interval[1])

        self._owned = {lineage: _union(intervals) for lineage, intervals in owned.items()}

    def has_owned(self, lineage: Lineage, start: int, end: int) -> bool:
        """Whether shards in the last timeline of a lineage certainly owned all of a range."""
        owned = self._owned.get(lineage, [])
        index = bisect_right(owned, (start, HASH_SPACE))
        return index > 0 and end <= owned[index - 1][1]

    def owned_end(self, shard: ShardId, timeline: int) -> int:
        """Return the hash up to which one shard's range certainly extended in a timeline, or 0.

        `has_owned` cannot show this, because the shards that a recovery loads from one log have the same lineage.
        """
        return max(self._ends.get((shard, timeline), ()), default=0)

    def widest(self, shard: ShardId, timeline: int, index: LogIndex) -> Interval:
        """Return a range outside of which a timeline's entries from `index` onward affect no document."""
        limits = [(0, HASH_SPACE), *[interval for after, interval in self._limits.get((shard, timeline), ()) if after < index]]
        return max([start for start, _ in limits]), min([end for _, end in limits])


def _union(intervals: list[Interval]) -> list[Interval]:
    merged: list[Interval] = []
    for start, end in sorted(intervals):
        if merged and start <= merged[-1][1]:
            merged[-1] = merged[-1][0], max(end, merged[-1][1])
        else:
            merged.append((start, end))
    return merged
