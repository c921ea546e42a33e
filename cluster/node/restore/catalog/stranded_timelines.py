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


def is_stranded(lines: LogLineages, shard: ShardId, line: LogLineage) -> bool:
    """Whether a timeline's log ends before its fork, and no descendant timeline's log may need it to fill a gap."""
    return line.ends_before_fork and not any(
        other.logged >= other.lineage.fork and line.lineage.line in other.lineage.numbers for other in lines.of(shard).values()
    )


def detached_prefix(lines: LogLineages, shard: ShardId, line: LogLineage) -> LogLineage | None:
    """Return a timeline with only the entries that a gap separates from its fork.

    Returns None if there are no such entries, or if they may contradict the earlier timeline.
    """
    segments = [each for chain in line.chains() if chain[-1].last < line.lineage.fork for each in chain]
    if not segments:
        return None
    earlier = lines.get((shard, line.lineage.until(segments[-1].last).line))
    return None if earlier is not None and may_overwrite(line, earlier) else replace(line, segments=segments)


def first_to_adopt(
    lines: LogLineages, divisions: ArchivedSplits, shard: ShardId, line: LogLineage, is_of_ancestor: Callable[[], bool]
) -> LogIndex | None:
    """Return the first index of a stranded timeline that extends the earlier timeline, or None if no entry does.

    is_of_ancestor: whether another shard has the timeline's last entry. A child that was loaded from its parent's restore
    source ships the parent's entries too.
    """
    earlier = line.lineage.until(line.logged)
    end = _end_of(lines, divisions, shard, earlier)
    first = max(min(line.segments).first, 1 if end is None else end[0] + 1)
    if any(number > earlier.line and _supersedes(other, line, first) for number, other in lines.of(shard).items()):
        return None
    if end is None:
        return None if is_of_ancestor() else LogIndex(1)
    index, term = end
    # The earlier timeline has only committed entries. A log that differs from it was left behind by a deposed leader.
    agrees = line.term_of(index) in (None, term)
    return LogIndex(index + 1) if agrees and line.logged > index else None


def continues(line: LogLineage, earlier: LogLineage, last: LogIndex) -> bool:
    """Whether a timeline's entries up to `last` agree with the log and the bases of an earlier timeline."""
    is_committed = line.inherited is not None and last <= line.inherited
    ahead = [each for each in earlier.bases if each.name.point > earlier.logged]
    agrees = is_committed or all(line.term_of(each.name.point) == each.end.term for each in ahead)
    return agrees and not may_overwrite(line, earlier)


def _supersedes(other: LogLineage, stranded: LogLineage, first: int) -> bool:
    """Whether another timeline began before a stranded one, or repeats or contradicts its entries from index `first` on."""
    if other.lineage.line < stranded.lineage.line:
        return other.has_begun
    fork = other.lineage.fork
    shared = LogIndex(fork - 1)
    if fork <= stranded.logged and (fork <= first or other.term_of(shared) == stranded.term_of(shared)):
        return False  # that recovery abandoned the entries from its fork on, but a restore to an earlier time needs them
    return any(chain[0].first <= first and fork <= chain[-1].last for chain in other.chains())


def _end_of(
    lines: LogLineages, divisions: ArchivedSplits, shard: ShardId, lineage: Lineage
) -> tuple[LogIndex, Term | None] | None:
    """Return the last archived index of a history and its term, if known. Returns None if the history is not archived."""
    line = lines.get((shard, lineage.line))
    if line is not None:
        index = max([line.logged, *[each.name.point for each in line.bases]])
        return index, line.term_of(index)
    for division in origins(divisions, shard, lineage):
        if division.born == lineage:
            return division.at, lines[division.shard, division.line].term_of(division.at)
    return None
