"""Decides what the entries of a line mean while its archived log ends before its fork.

The source of a recovery ships its log again under the number of the new line, from the oldest entry that it has. If it is lost
before the fork arrives, these entries are only a copy of an earlier line, and usually a shorter one:

    line 0            1 ─────────────── 407
    line 1780000000   1 ──── 92                 the fork is at 408

So the catalog does not keep them in the new line. They continue the line that they stem from if they reach further and agree
with it. Otherwise they are ignored, and the archive is what it was before they arrived.
"""

from __future__ import annotations

from collections.abc import Callable

from cluster.ids import LogIndex, ShardId, Term
from cluster.raft.lineage import Lineage
from cluster.restore.restore_source import Divisions, LogLineage, LogLineages, origins


def is_stranded(lines: LogLineages, shard: ShardId, line: LogLineage) -> bool:
    """Whether the log of a line ends before its fork, and no descendant that has begun may need it to fill a gap."""
    return line.ends_before_fork and not any(
        other is not line and other.has_begun and line.lineage.line in other.lineage.numbers
        for other in lines.of(shard).values()
    )


def first_to_adopt(
    lines: LogLineages, divisions: Divisions, shard: ShardId, line: LogLineage, is_of_ancestor: Callable[[], bool]
) -> LogIndex | None:
    """The first entry of a stranded line that continues the earlier line; None if none does.

    is_of_ancestor: whether another shard has its last entry. A child that was loaded from its parent's past ships that too.
    """
    earlier = line.lineage.until(line.logged)
    if any(number > earlier.line and other is not line and other.has_begun for number, other in lines.of(shard).items()):
        return None  # that history would fill its gaps with entries that may never have been committed
    end = _end_of(lines, divisions, shard, earlier)
    if end is None:
        return None if is_of_ancestor() else LogIndex(1)
    index, term = end
    # The earlier line has only committed entries. A log with another one there was left behind by a deposed leader.
    agrees = line.term_of(index) in (None, term)
    return LogIndex(index + 1) if agrees and line.logged > index else None


def _end_of(lines: LogLineages, divisions: Divisions, shard: ShardId, lineage: Lineage) -> tuple[LogIndex, Term | None] | None:
    """The last archived entry of a history, and its term if an object tells it. None if the archive has no such history."""
    line = lines.get((shard, lineage.line))
    if line is not None:
        index = max([line.logged, *[each.name.point for each in line.bases]])
        return index, line.term_of(index)
    for division in origins(divisions, shard, lineage):
        if division.born == lineage:
            return division.at, lines[division.shard, division.line].term_of(division.at)
    return None
