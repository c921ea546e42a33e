"""Says what of an archive is needed to reach every moment of the last days. The rest may be deleted.

A moment is reached from a base that has nothing newer, and the entries behind it. So each shard keeps the newest base that is
old enough, what follows it, and the entries behind it.

A pack is kept while a base that is kept needs it. So are packs that shards may have begun to use behind the oldest of these
bases.

A large file is kept while a base names it that is still there, and for a while after it was stored or named again: a document
may have named it only between two bases. If a shard has had no base for long, that lasts as long as the log of those days is
needed.

Everything is kept while those bases lack documents. A shard that was split off or recovered without a majority has its past in
older objects, some of them of other shards, until it has a base that is old enough itself. A shard whose split was lost in a
recovery stands in for no other: its bases belong to an abandoned history.

Invariant: what is kept follows from what is kept. So it does not matter how much of the rest is there still, or whether several
nodes delete it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from datetime import date, timedelta
from itertools import takewhile
from typing import Final, NamedTuple

from cluster.archive.bases import BaseEnd
from cluster.archive.files import FileName
from cluster.archive.history import HistoryName
from cluster.archive.logs import LogPart
from cluster.archive.names import DAY_MS, PACKS, BaseName, day_of
from cluster.ids import SYSTEM_SHARD, LogIndex, ShardId
from cluster.raft.lineage import Lineage
from cluster.shardmap.hashing import HASH_SPACE

CLEAR_AFTER_DAYS: Final = 5
"""Something that was erased is outdated this long after `archive_days` at the latest: behind it are two bases, written within
a day each, outdated objects are deleted once a day, and large files a day after the last base that names them. If nothing at
all is written to the cluster, or a shard that changes gets no base, it takes longer."""


CLOCKS_DIFFER_MS = 60_000
"""The clocks of two shards are assumed to differ by less."""


class Fork(NamedTuple):
    """A recovery of a shard. entry: the first entry of its line. at_ms: when it was recorded, Unix milliseconds.

    is_repeated: whether a recorded recovery from another source has forked at the same entry.
    """

    shard: ShardId
    entry: LogIndex
    at_ms: int
    is_repeated: bool = False

    def is_after(self, end: BaseEnd) -> bool:
        """Whether a base of the shard is of an earlier line. A restore may begin a later one that lacks the fork too.

        A recovery from a reserve often repeats the fork of the line that it abandons, and may have lost the record of that
        line. Then only the time tells their bases apart.
        """
        is_older = 0 < end.began_ms < self.at_ms - (0 if self.is_repeated else CLOCKS_DIFFER_MS)
        return (is_older or self.entry not in end.lineage.forks) and end.lineage.line * 1000 <= self.at_ms


class Needed(NamedTuple):
    """oldest: the first base of each shard that is needed. A shard without one needs everything. day: nothing that was shipped
    on this day or later is outdated. packs: those that bases name. packs_day: packs of this day or later are needed. files_day:
    the same for large files.
    """

    oldest: dict[ShardId, BaseName]
    day: str
    packs: frozenset[str]
    packs_day: str
    files_day: str

    def has_base(self, base: BaseName) -> bool:
        """Whether a base is needed. One that was never finished is not, as soon as others of its age are not."""
        oldest = self.oldest.get(base.shard)
        return oldest is None or (base.line, base.point) >= (oldest.line, oldest.point)

    def has_log(self, parts: Iterable[LogPart]) -> bool:
        """Whether an object with these parts is needed."""
        return any(part.first <= part.last and self._has_entry(part.shard, part.line, part.last) for part in parts)

    def has_pack(self, name: str) -> bool:
        """Whether a pack is needed."""
        return name in self.packs or name >= PACKS + self.packs_day

    def has_history(self, name: HistoryName) -> bool:
        """Whether old commands are needed."""
        return name.day >= self.day

    def has_file(self, name: FileName, named: Collection[str]) -> bool:
        """Whether a piece of a large file is needed. named: the hashes that the bases name, also those that are outdated: a
        document that named a file until then may have given it to another one, which is in no base yet.
        """
        return name.hash in named or name.day >= self.files_day

    def with_log_of(self, day: str) -> Needed:
        """Entries that were shipped on this day are needed. So are the files that they may name, which no base may know of."""
        before = date.fromisoformat(day) - timedelta(days=1)
        return self._replace(files_day=min(self.files_day, before.isoformat()))

    def _has_entry(self, shard: ShardId, line: int, index: LogIndex) -> bool:
        oldest = self.oldest.get(shard)
        return oldest is None or (line, index) > (oldest.line, oldest.point)


def needed_for(
    days: int, bases: Mapping[BaseName, BaseEnd], now_ms: int, recovered_ms: int = 0, forks: Iterable[Fork] = ()
) -> Needed | None:
    """What the last so many days need; None if that is everything. bases: all that are complete.

    now_ms: Unix milliseconds. The days end with the newest base if that is older. So neither a clock that is wrong nor a long
    pause of the cluster makes anything outdated.

    recovered_ms: the time of the last recovery. No base shows it until its line has one, and its fork may be before the bases
    that would be kept. forks: the last one of each shard. A line that gets no base needs the older bases for longer.
    """
    since_ms = min([now_ms, max([end.now_ms for end in bases.values()], default=0)]) - days * DAY_MS
    oldest = _oldest_needed(bases, since_ms)
    for fork in forks:
        if fork.shard in oldest and fork.is_after(bases[oldest[fork.shard]]):
            del oldest[fork.shard]
    owned = sorted([(bases[base].start, bases[base].end) for shard, base in oldest.items() if shard != SYSTEM_SHARD])
    starts, ends = [start for start, _ in owned], [end for _, end in owned]
    complete = all(start <= end for start, end in zip([*starts, HASH_SPACE], [0, *ends], strict=True))
    if not complete or SYSTEM_SHARD not in oldest or recovered_ms > since_ms:
        return None
    needed = Needed(oldest, day_of(since_ms - DAY_MS), frozenset(), "", day_of(since_ms - 2 * DAY_MS))
    packs = frozenset([pack for base, end in bases.items() if needed.has_base(base) for pack in end.packs])
    settled_ms = min([bases[base].now_ms for shard, base in oldest.items() if shard != SYSTEM_SHARD])
    return needed._replace(packs=packs, packs_day=day_of(settled_ms - 2 * DAY_MS))


def _oldest_needed(bases: Mapping[BaseName, BaseEnd], since_ms: int) -> dict[ShardId, BaseName]:
    """By shard, the newest base from which all moments since then can be reached, if there is one."""
    newest = {base.shard: base for base in sorted(bases)}
    old = sorted(base for base, end in bases.items() if base.line == newest[base.shard].line and _time_ms(end) <= since_ms)
    reached = {base.shard: base.point for base in old}
    oldest: dict[ShardId, BaseName] = {}
    for base in old:
        # A consistent cut may end before the newest base. The previous one cannot stay for ever: it may have erased documents.
        needs_previous = base == newest[base.shard] and base.shard in oldest and bases[base].now_ms > since_ms - DAY_MS
        if bases[base].through <= reached[base.shard] and not needs_previous:
            oldest[base.shard] = base
    kept = {
        (end.lineage, end.start, end.end)
        for base, end in bases.items()
        if base.shard != SYSTEM_SHARD and base.line and base >= oldest.get(base.shard, base)
    }
    forked = sorted(kept, key=lambda each: -each[0].line)
    return {shard: base for shard, base in oldest.items() if shard == SYSTEM_SHARD or not _is_abandoned(bases[base], forked)}


def _time_ms(end: BaseEnd) -> int:
    """The earliest moment that a base can serve. A recovery has no time in the log, but the number of its line is one."""
    return max(end.now_ms, end.lineage.line * 1000)


def _is_abandoned(end: BaseEnd, forked: Sequence[tuple[Lineage, int, int]]) -> bool:
    """Whether a later line has some of the key hashes of a base, and does not descend from it. forked: lineage and interval of
    the bases that are kept, the latest line first.
    """
    line = end.lineage.line
    later = takewhile(lambda each: each[0].line > line, forked)
    return any(
        start < end.end and end.start < stop and not lineage.includes(line, end.through) for lineage, start, stop in later
    )
