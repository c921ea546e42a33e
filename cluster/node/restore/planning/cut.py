"""Finds the newest consistent cut through the logs of all shards.

A cut keeps a prefix of each log. It is consistent if it includes every cause (`cluster.shard.model.causes`) of every entry that
it includes. Each shard reaches the archive at its own pace, so the ends of the archived logs rarely form such a cut:

                                          cut
    shard 1    10  11 send                 |                          12 send is not archived
    shard 2    40  41 deliver (11)  42     |  43 deliver (12)  44
    shard 3    70  71 link (41)            |  72 link (44)

The algorithm ends each log before its first entry with a missing cause, and repeats that until no log changes. It removes only
entries that causally follow a missing one, so every other consistent cut is contained in the result. It uses no clocks.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from cluster.foundation.session.operations import Cause
from cluster.ids import LogIndex, ShardId
from cluster.node.restore.catalog.source import LogSegment
from cluster.raft.lineage import Lineage
from cluster.shard.model.causes import UNKNOWN

ReadCauses = Callable[[LogSegment], Iterable[tuple[LogIndex, Sequence[Cause]]]]
"""A function that returns the index and causes of each entry in a log segment, in order."""


class Log(NamedTuple):
    """One shard's archived log, as input to choosing the last entry to restore for each shard.

    If the shard was created by a split, the log includes the entries that it inherited from its parent.

    start: the shard's first key hash.
    entries: the archived runs of consecutive entries, in order.
    floor: the lowest index at which the restored shard can end. For example, it cannot end before the last entry that its
    oldest usable base contains.
    last: the highest index at which the restored shard can end.
    """

    shard: ShardId
    start: int
    lineage: Lineage
    entries: Sequence[LogSegment]
    floor: LogIndex
    last: LogIndex


class Cut(NamedTuple):
    """A cut through the logs of all shards: the last entry to restore for each shard.

    ends: the last included entry of each shard.
    forced: for each shard, the first included entry that depends on an excluded entry of another shard. Such an entry is
    included only because the shard cannot end earlier (`Log.floor`). The cut is consistent if `forced` is empty.
    """

    ends: dict[ShardId, LogIndex]
    forced: dict[ShardId, LogIndex]


def newest_cut(logs: Iterable[Log], read: ReadCauses) -> Cut:
    """Return the newest consistent cut through logs that together cover all key hashes.

    Reads only the segments whose summary has a missing cause, and ignores unknown causes.
    """
    frontier = _Frontier(logs)
    moved = True
    while moved:
        moved = False
        for log in frontier.logs:
            index = _first_orphan(log.entries, log.floor, frontier.ends[log.shard], frontier, read)
            if index is not None:
                frontier.ends[log.shard] = LogIndex(index - 1)
                moved = True
    forced = {log.shard: _first_orphan(log.entries, 0, log.floor, frontier, read) for log in frontier.logs}
    return Cut(frontier.ends, {shard: index for shard, index in forced.items() if index is not None})


class _Frontier:
    """The candidate end of each shard's log, while `newest_cut` moves the ends back in search of a consistent cut."""

    def __init__(self, logs: Iterable[Log]) -> None:
        self.logs = sorted(logs, key=lambda log: log.start)
        self.ends = {log.shard: log.last for log in self.logs}
        self._starts = [log.start for log in self.logs]

    def includes(self, causes: Iterable[Cause]) -> bool:
        """Whether the cut includes every known cause in `causes`."""
        return all(cause == UNKNOWN or self._includes(cause) for cause in causes)

    def _includes(self, cause: Cause) -> bool:
        """Whether the cut includes a cause.

        A child continues the indexes of its parent, so the current owner of the hash decides. A later timeline counts as
        including all causes in earlier ones, because the running cluster had already lost the missing entries and continued
        without them.
        """
        owner = self.logs[bisect_right(self._starts, cause.start) - 1]
        end = self.ends[owner.shard]
        return (owner.lineage.until(end).timeline, end) >= (cause.line, cause.index)


def _first_orphan(
    entries: Sequence[LogSegment], after: int, last: int, frontier: _Frontier, read: ReadCauses
) -> LogIndex | None:
    """Return the first index with `after < index <= last` whose entry has a cause outside the cut."""
    for segment in entries:
        if segment.causes and segment.last > after and segment.first <= last and not frontier.includes(segment.causes):
            for index, causes in read(segment):
                if after < index <= last and not frontier.includes(causes):
                    return index
    return None
