"""The last resort of `--before-gaps`: restores each hash from its newest complete source, whichever shard that belongs to.

The regular planner (`cluster.node.restore.planning.layout`) first decides which shards exist, and uses only their sources. A
partly archived recovery can leave it without a source for some range, although an abandoned child or timeline has one. This
planner ignores which shards exist. Its ranges may stem from different histories, so they form no consistent cut.

Invariant: there is a layout if every hash is covered by some complete source up to the target time.
"""

from __future__ import annotations

from collections.abc import Iterator
from heapq import heappop, heappush
from itertools import count, pairwise
from typing import NamedTuple

from cluster.ids import SYSTEM_SHARD, LogIndex, ShardId
from cluster.node.restore.catalog.catalog import Archive, Catalog
from cluster.node.restore.catalog.overlaps import Overlaps
from cluster.node.restore.catalog.source import RestoreSource
from cluster.node.restore.planning.consistency import restored_ms_at
from cluster.node.restore.planning.layout import Layout, map_of
from cluster.node.restore.planning.metadata import SystemDocument
from cluster.node.restore.planning.ownership import ProvenRanges
from cluster.node.restore.planning.sources import ArchivedRanges
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.map.map import Shard
from cluster.shard.recovery.surveys import ArchivedHistory


class _Candidate(NamedTuple):
    """A source for the hashes from `start` to `end`, which has their commands up to the index `last`."""

    start: int
    end: int
    last: int
    history: ArchivedHistory
    source: RestoreSource

    @property
    def timeline(self) -> int:
        return self.source.lineage.until(self.last).timeline

    @property
    def rank(self) -> tuple[int, ...]:
        """Higher is newer. Within a timeline, a descendant has everything that its ancestors had of its range."""
        return self.timeline, self.history.start, self.last, -self.history.timeline, self.source.point


def salvage(archive: Archive, catalog: Catalog, system: SystemDocument) -> tuple[Catalog, Layout] | None:
    """Return a catalog whose `before_gaps` has the ranges that may end early, and a layout. None if a hash has no source.

    The cuts of the catalog must reflect only the target time. Raises ArchiveDamaged.
    """
    complete = dict(ArchivedRanges(catalog, system.ranges).complete(catalog.cuts))
    chosen = _newest_by_start(list(_candidates(archive, ProvenRanges(catalog), complete)))
    if chosen is None:
        return None

    decided = system.metadata.shard_map
    newest = catalog.sources()[0]
    assert decided is not None, "replay_metadata has found one"
    unused = map(ShardId, count(max([*catalog.shards, *system.ranges]) + 1))
    highest_timeline = max([each.history.timeline for each in chosen.values()])
    shards = []
    sources = {SYSTEM_SHARD: newest[SYSTEM_SHARD]}
    histories = {}
    end_positions = {}
    ends_ms = {}

    for start, end in pairwise([*chosen, HASH_SPACE]):
        each = chosen[start]
        shard = each.history.shard if each.history.start == start and each.history.shard not in sources else next(unused)
        shards.append(Shard(shard, start, end, 1, decided.shards[0].replicas))
        sources[shard] = each.source
        histories[shard] = each.history
        end_positions[shard] = (each.timeline, each.last)
        if shard not in newest or newest[shard].place != end_positions[shard] or each.timeline < highest_timeline:
            ends_ms[shard] = restored_ms_at(archive, each.source, each.last)

    return catalog.with_early_ends(ends_ms), Layout(map_of(decided, shards), sources, histories, end_positions)


def _candidates(archive: Archive, proven: ProvenRanges, sources: dict[ArchivedHistory, RestoreSource]) -> Iterator[_Candidate]:
    """Yield the range of each source.

    A part that may be stale (`cluster.node.restore.catalog.overlaps`) counts only up to the fork.
    """
    overlaps = Overlaps({(each.start, each.timeline): each for each in sources}.values())
    for history, source in sources.items():
        end = history.end
        if forks := [fork for fork in source.lineage.forks if fork >= source.point]:
            _, widest = proven.widest(history.shard, history.timeline, LogIndex(source.last + 1))
            end = min(widest, overlaps.without_stale_range(archive, history, source).end)
            yield _Candidate(end, history.end, forks[0] - 1, history, source)
        yield _Candidate(history.start, end, source.last, history, source)


def _newest_by_start(candidates: list[_Candidate]) -> dict[int, _Candidate] | None:
    """Divide the hash space among the newest candidates, in hash order. Returns None if they do not cover it."""
    ranked = sorted(candidates, key=lambda each: each.rank, reverse=True)
    waiting = sorted([(each.start, rank) for rank, each in enumerate(ranked)], reverse=True)
    begun: list[int] = []
    chosen: dict[int, _Candidate] = {}
    for at in sorted({0, *[bound for each in ranked for bound in (each.start, each.end)]} - {HASH_SPACE}):
        while waiting and waiting[-1][0] <= at:
            heappush(begun, waiting.pop()[1])
        while begun and ranked[begun[0]].end <= at:
            heappop(begun)
        if not begun:
            return None
        if ranked[begun[0]] is not next(reversed(chosen.values()), None):
            chosen[at] = ranked[begun[0]]
    return chosen
