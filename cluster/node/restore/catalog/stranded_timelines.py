"""Interprets the entries of a *stranded* timeline, whose archived log ends before its fork.

The source of a recovery ships its log again under the number of the new timeline, starting at its oldest entry. If the source
is lost before the fork is archived, these entries are only a copy of an earlier timeline, and usually a shorter one:

    timeline 0            1 ─────────────── 407
    timeline 1780000000   1 ──── 92                 the fork is at 408

The catalog therefore removes them from the new timeline. They extend the earlier timeline if they agree with it and reach
further. Otherwise they are ignored, as if they had never been archived.

They still extend it after another recovery, because a restore falls back on them if that recovery is only partly archived
(`cluster.node.restore.planning.gaps`). They may never have been committed, so they fill that recovery's gaps only if the terms
match. For the same reason, they still extend it once their own timeline or a descendant continues after a gap.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from cluster.ids import LogIndex, ShardId, Term
from cluster.node.restore.catalog.source import ArchivedSplits, LogLineage, LogLineages, may_overwrite, origins
from cluster.raft.lineage import Lineage


def is_stranded(timelines: LogLineages, shard: ShardId, timeline: LogLineage) -> bool:
    """Whether a timeline's log ends before its fork, and no descendant timeline's log may need it to fill a gap."""
    return timeline.ends_before_fork and not any(
        other.logged >= other.lineage.fork and timeline.lineage.timeline in other.lineage.numbers
        for other in timelines.of(shard).values()
    )


def detached_prefix(timelines: LogLineages, shard: ShardId, timeline: LogLineage) -> LogLineage | None:
    """Return a timeline with only the entries that a gap separates from its fork.

    Returns None if there are no such entries, or if they may contradict the earlier timeline.
    """
    segments = [each for chain in timeline.chains() if chain[-1].last < timeline.lineage.fork for each in chain]
    if not segments:
        return None
    earlier = timelines.get((shard, timeline.lineage.until(segments[-1].last).timeline))
    return None if earlier is not None and may_overwrite(timeline, earlier) else replace(timeline, segments=segments)


def first_to_adopt(
    timelines: LogLineages, divisions: ArchivedSplits, shard: ShardId, timeline: LogLineage, is_of_ancestor: Callable[[], bool]
) -> LogIndex | None:
    """Return the first index of a stranded timeline that extends the earlier timeline, or None if no entry does.

    is_of_ancestor: whether another shard has the timeline's last entry. A child that was loaded from its parent's restore
    source ships the parent's entries too.
    """
    earlier = timeline.lineage.until(timeline.logged)
    end = _end_of(timelines, divisions, shard, earlier)
    first = max(min(timeline.segments).first, 1 if end is None else end[0] + 1)
    if any(number > earlier.timeline and _supersedes(other, timeline, first) for number, other in timelines.of(shard).items()):
        return None
    if end is None:
        return None if is_of_ancestor() else LogIndex(1)
    index, term = end
    # The earlier timeline has only committed entries. A log that differs from it was left behind by a deposed leader.
    agrees = timeline.term_of(index) in (None, term)
    return LogIndex(index + 1) if agrees and timeline.logged > index else None


def continues(timeline: LogLineage, earlier: LogLineage, last: LogIndex) -> bool:
    """Whether a timeline's entries up to `last` agree with the log and the bases of an earlier timeline."""
    is_committed = timeline.inherited is not None and last <= timeline.inherited
    ahead = [each for each in earlier.bases if each.name.point > earlier.logged]
    agrees = is_committed or all(timeline.term_of(each.name.point) == each.end.term for each in ahead)
    return agrees and not may_overwrite(timeline, earlier)


def _supersedes(other: LogLineage, stranded: LogLineage, first: int) -> bool:
    """Whether another timeline began before a stranded one, or repeats or contradicts its entries from index `first` on."""
    if other.lineage.timeline < stranded.lineage.timeline:
        return other.has_begun
    fork = other.lineage.fork
    shared = LogIndex(fork - 1)
    if fork <= stranded.logged and (fork <= first or other.term_of(shared) == stranded.term_of(shared)):
        return False  # that recovery abandoned the entries from its fork on, but a restore to an earlier time needs them
    return any(chain[0].first <= first and fork <= chain[-1].last for chain in other.chains())


def _end_of(
    timelines: LogLineages, divisions: ArchivedSplits, shard: ShardId, lineage: Lineage
) -> tuple[LogIndex, Term | None] | None:
    """Return the last archived index of a history and its term, if known. Returns None if the history is not archived."""
    timeline = timelines.get((shard, lineage.timeline))
    if timeline is not None:
        index = max([timeline.logged, *[each.name.point for each in timeline.bases]])
        return index, timeline.term_of(index)
    for division in origins(divisions, shard, lineage):
        if division.born == lineage:
            return division.at, timelines[division.shard, division.timeline].term_of(division.at)
    return None
