"""Decides which shard owns the hashes that a recovered shard's source shares with a shard of an earlier timeline.

    shard 1, recovered    |------------ a base from before the split ------------|
    shard 2                                          |------- timeline 0 --------|

If the recovery abandoned the split, shard 1 has the newest state of the upper half. If it loaded shard 1 with only the lower
half, the upper half of the source is stale, despite the later timeline. No entry records which of the two happened, and the
archived shard map may predate the recovery. Only a base or a command of the new timeline proves that shard 1 took over.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Mapping
from dataclasses import replace
from itertools import chain

from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.catalog.source import RestoreSource, entries_after
from cluster.shard.map.hashing import key_hash
from cluster.shard.model.entries import SPLIT_MARK, decode_entry
from cluster.shard.recovery.plan import ShardRecovery
from cluster.shard.recovery.surveys import ArchivedHistory


class Overlaps:
    """An index of the archived histories of the shards that are believed to exist."""

    def __init__(self, histories: Iterable[ArchivedHistory]) -> None:
        self._histories = sorted(histories, key=lambda each: each.start)
        self._starts = [each.start for each in self._histories]

    def within(self, history: ArchivedHistory) -> list[ArchivedHistory]:
        """Return the histories of earlier timelines that start inside the range of `history`, in hash order."""
        inside = self._histories[bisect_right(self._starts, history.start) : bisect_left(self._starts, history.end)]
        return [each for each in inside if each.timeline < history.timeline]

    def without_stale_range(self, archive: Archive, history: ArchivedHistory, source: RestoreSource) -> ArchivedHistory:
        """End the range of `history` at the first shard that it has not taken over. Raises ArchiveDamaged."""
        starts = (each.start for each in self.within(history) if not has_taken_over(archive, source, each))
        return replace(history, end=next(starts, history.end))

    def nearest_source(self, order: ShardRecovery) -> ArchivedHistory | None:
        """Return the planned source of a range, unless a nearer ancestor has the range in an earlier timeline."""
        if order.archived is None or order.archived.shard == order.shard:
            return order.archived
        nearer = [each for each in self.within(order.archived) if each.start < order.start and order.end <= each.end]
        return max(nearer, key=lambda each: (each.start, each.recency), default=order.archived)


def successors_of(
    archive: Archive, sources: Mapping[ArchivedHistory, RestoreSource], surviving: Iterable[ArchivedHistory]
) -> dict[ArchivedHistory, ArchivedHistory]:
    """Return, for each history that another shard has taken over, the newest one that did. Raises ArchiveDamaged.

    surviving: the histories of the surviving replicas, whose shards may have no source in the archive.
    """
    overlaps = Overlaps([*sources, *surviving])
    return {
        other: history
        for history in sorted(sources, key=lambda each: each.recency)
        for other in overlaps.within(history)
        if has_taken_over(archive, sources[history], other)
    }


def supersedes(source: RestoreSource, other: RestoreSource | None) -> bool:
    """Whether a source's base proves that it owned its range in a later timeline than `other`, or than timeline 0 if None."""
    based = source.lineage.until(source.point - 1)
    # Counted timelines are not comparable.
    return bool(based.timelines) and (other is None or other.lineage.timeline < based.timeline)


def may_have_survived(timeline: int, source: RestoreSource) -> bool:
    """Whether a child in this timeline may have survived a recovery that a source replays. Such a child keeps its timeline."""
    return source.lineage.until(source.point - 1).timeline <= timeline < source.lineage.timeline


def has_taken_over(archive: Archive, source: RestoreSource, other: ArchivedHistory) -> bool:
    """Whether a source's shard owned the first hash of a history within it in a later timeline. Raises ArchiveDamaged."""
    fork = next(fork for fork in source.lineage.forks if source.lineage.until(fork).timeline > other.timeline)
    return source.point > fork or any(
        command.key and key_hash(command.space, command.key) >= other.start
        for run in chain.from_iterable(map(archive.entries, entries_after(source.entries, fork)))
        for payload in run.payloads
        if payload and payload[0] != SPLIT_MARK
        for command in decode_entry(payload).commands
    )
