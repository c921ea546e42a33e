"""Finds a shard's restore source: a base and all log entries after it.

A shard's history can begin in another timeline or shard. The search follows it backwards to a base or to the first entry:

    after a quorum recovery    the parent timeline supplies the entries before the fork, and no later ones
    after a split              the parent shard supplies the entries up to the split, under the same indexes

A shard that has no base of its own yet therefore loses nothing. As after any split, its replay skips the documents that it does
not own.

A restore to an earlier time works the same way, but ends each log earlier, at the index given in `Cuts`.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import copy
from dataclasses import dataclass, field, replace
from types import MappingProxyType
from typing import NamedTuple

from cluster.errors import ArchiveDamaged
from cluster.foundation.session.operations import Cause
from cluster.ids import LogIndex, ShardId, Term
from cluster.node.restore.catalog.replayed import Erasure
from cluster.raft.lineage import Lineage
from cluster.raft.messages import Run
from cluster.shard.archive.bases import BaseEnd
from cluster.shard.archive.logs import Piece
from cluster.shard.archive.names import BaseName
from cluster.shard.map.hashing import Interval
from cluster.shard.map.map import Split
from cluster.shard.storage.keys import INDEX_MAX

Cuts = Mapping[tuple[ShardId, int], LogIndex]
"""The last entry to restore, by shard and timeline. Empty for the latest state."""
NO_CUTS: Cuts = MappingProxyType({})


class SourceMissing(ArchiveDamaged):
    """The catalog has no complete source for a shard. Unlike a failed read, this depends on the cuts and the layout."""

    reason = ArchiveDamaged.reason

    @classmethod
    def of(cls, shard: ShardId, why: str) -> SourceMissing:
        return cls(why, object=f"shard {shard}")


class Base(NamedTuple):
    """A complete base backup of one shard: its name and its decoded manifest (the object named `end`)."""

    name: BaseName
    end: BaseEnd

    def covers(self, interval: Interval | None) -> bool:
        """Whether the base has the checkpoints of all documents in a hash range. None means its own shard's range."""
        return interval is None or (self.end.start <= interval[0] and interval[1] <= self.end.end)


class LogSegment(NamedTuple):
    """A summary of consecutive entries of one shard and timeline that are stored in one log object.

    name: the name of the object.
    time_ms: the time of the last entry that has a timestamp.
    causes: for each shard on which these entries causally depend, the newest entry that they depend on
    (`cluster.shard.model.causes`).
    erasures: the erasures in the entries. If entries are later trimmed from this summary, `erasures` and `causes` still cover
    the original entries.
    """

    first: LogIndex
    last: LogIndex
    name: str
    shard: ShardId
    timeline: int
    time_ms: int = 0
    causes: tuple[Cause, ...] = ()
    erasures: tuple[Erasure, ...] = ()

    def cut(self, pieces: list[Piece]) -> list[Run]:
        """Extract this segment's entries from the decoded content of its object."""
        found = []
        for part, runs in pieces:
            # A later timeline may have shipped them (`cluster.node.restore.catalog.stranded_timelines`).
            is_of_timeline = part.shard == self.shard and part.lineage.includes(self.timeline, self.first)
            if is_of_timeline and part.first <= self.first and self.last <= part.last:
                for run in runs:
                    begin = max(0, self.first - run.first_index)
                    end = self.last - run.first_index + 1
                    if begin < min(end, len(run.payloads)):
                        found.append(Run(LogIndex(run.first_index + begin), run.term, run.payloads[begin:end]))
                return found
        return found


class ArchivedSplit(NamedTuple):
    """An archived shard split: entry `at` of `shard` gave the hash range `interval` to a child.

    lineage: the lineage of the timeline that contains the entry.
    born: the child's initial lineage. It is older than `lineage` if a replica that survived a recovery archived the entry again
    in the new timeline. It is None if the child already has a log of its own, in which case the entry only narrows the range of
    `shard`.
    """

    shard: ShardId
    lineage: Lineage
    at: LogIndex
    interval: Interval
    split: Split
    born: Lineage | None

    @property
    def timeline(self) -> int:
        """The timeline of `shard` that contains the entry."""
        return self.lineage.timeline


ArchivedSplits = Mapping[ShardId, Sequence[ArchivedSplit]]
"""The splits that created each child. If a recovery loses a split, a later timeline can split off the same child again."""


@dataclass
class LogLineage:
    """The archived bases and entries of one timeline of a shard (`cluster.raft.lineage`).

    newest_ms: the time of the newest entry or base.
    terms: the first and last archived index of each term.
    excluded: the bases from which the shard must not be restored.
    inherited: see `LogPart`.
    adopted: the first index that each later timeline has added, by its number
        (`cluster.node.restore.catalog.stranded_timelines`).
    stranded: the segments that were removed because they end before the fork. Their erasure markers remain in the archive.
    """

    lineage: Lineage
    bases: list[Base] = field(default_factory=list)
    segments: list[LogSegment] = field(default_factory=list)
    newest_ms: int = 0
    terms: dict[Term, tuple[LogIndex, LogIndex]] = field(default_factory=dict)
    excluded: frozenset[BaseName] = frozenset()
    inherited: LogIndex | None = None
    adopted: dict[int, LogIndex] = field(default_factory=dict)
    stranded: list[LogSegment] = field(default_factory=list)

    @property
    def usable_bases(self) -> list[Base]:
        """The bases that are not excluded."""
        return [each for each in self.bases if each.name not in self.excluded]

    @property
    def logged(self) -> LogIndex:
        """The last index that a log object contains or reports, or 0 if there is none."""
        return max([each.last for each in self.segments], default=LogIndex(0))

    @property
    def ends_before_fork(self) -> bool:
        """Whether the timeline has entries, but only ones from earlier timelines that a survivor shipped again."""
        return bool(self.segments) and self.logged < self.lineage.fork

    @property
    def has_unconfirmed_erasure(self) -> bool:
        """Whether a survivor has shipped an erasure from before the fork, without knowing that it was committed."""
        return any((self.inherited or 0) < each.entry < self.lineage.fork for part in self.segments for each in part.erasures)

    @property
    def has_begun(self) -> bool:
        """Whether the archive has any state from the fork onward."""
        return bool(self.bases) or not self.ends_before_fork

    def term_of(self, index: LogIndex) -> Term | None:
        """Return the term of an entry, or None if no object records it."""
        logged = [term for term, (first, last) in self.terms.items() if first <= index <= last]
        return max(logged + [each.end.term for each in self.bases if each.name.point == index], default=None)

    def chains(self) -> list[list[LogSegment]]:
        """Return the segments without duplicate entries, grouped into contiguous chains that are separated by gaps."""
        chains: list[list[LogSegment]] = []
        for each in sorted(self.segments):
            reached = chains[-1][-1].last if chains else LogIndex(-1)
            if each.first > reached + 1:
                chains.append([each])
            elif each.last > reached:
                chains[-1].append(each._replace(first=LogIndex(reached + 1)))
        return chains

    def doubles(self) -> Iterator[tuple[LogSegment, LogSegment]]:
        """Yield the pairs of overlapping segments, the one that starts earlier first."""
        longest: LogSegment | None = None
        for each in sorted(self.segments):
            if longest is not None and each.first <= longest.last:
                yield longest, each
            if longest is None or each.last > longest.last:
                longest = each

    def later_than(self, time_ms: float) -> LogSegment | None:
        """Return the first segment that contains an entry later than `time_ms`."""
        return next((each for each in sorted(self.segments) if each.time_ms > time_ms), None)

    def chain(self, until: LogIndex | None) -> list[LogSegment]:
        """Return the contiguous segments that end at `until`, or at the newest entry. Empty if `until` is not archived."""
        chains = self.chains()
        if until is None:
            return chains[-1] if chains else []
        for chain in chains:
            if chain[0].first <= until <= chain[-1].last:
                return [each._replace(last=min(each.last, until)) for each in chain if each.first <= until]
        return []

    def connecting_bases(
        self, begins: LogIndex | None, until: LogIndex | None, interval: Interval | None, at_ms: float
    ) -> list[Base]:
        """Return the bases that connect to a log that starts at index `begins`.

        until: a base must not contain later entries.
        at_ms: a base's point must not be later. The remaining log entries may not reveal that it is.
        """
        return [
            each
            for each in self.usable_bases
            if (begins is None or each.name.point >= begins - 1)
            and (until is None or each.end.through <= until)
            and each.end.now_ms <= at_ms
            and each.covers(interval)
        ]


class LogLineages(Mapping[tuple[ShardId, int], LogLineage]):
    """All timelines in an archive, keyed by shard and timeline number. They change only while the archive is being read.

    highest: the highest timeline number, including timelines that were removed.
    """

    def __init__(self) -> None:
        self._by_shard: dict[ShardId, dict[int, LogLineage]] = {}
        self._removed: dict[tuple[ShardId, int], LogLineage] = {}
        self.highest = 0

    def __getitem__(self, key: tuple[ShardId, int]) -> LogLineage:
        return self._by_shard[key[0]][key[1]]

    def __iter__(self) -> Iterator[tuple[ShardId, int]]:
        return ((shard, number) for shard, timelines in self._by_shard.items() for number in timelines)

    def __len__(self) -> int:
        return sum(map(len, self._by_shard.values()))

    def of(self, shard: ShardId) -> Mapping[int, LogLineage]:
        """Return the timelines of one shard, by number."""
        return self._by_shard.get(shard, {})

    def add(self, shard: ShardId, lineage: Lineage) -> LogLineage:
        """Return the shard's timeline in which `lineage` ends, creating it if necessary."""
        self.highest = max(self.highest, lineage.timeline)
        return self._by_shard.setdefault(shard, {}).setdefault(lineage.timeline, LogLineage(lineage))

    def remove(self, shard: ShardId, number: int) -> None:
        """Remove a timeline."""
        self._removed[shard, number] = self._by_shard[shard].pop(number)

    def excluding(self, bases: Iterable[Base]) -> LogLineages:
        """Return a copy in which these bases are excluded."""
        result = copy(self)
        result._by_shard = dict(self._by_shard)
        for name, _ in bases:
            timeline = result[name.shard, name.timeline]
            changed = replace(timeline, excluded=timeline.excluded | {name})
            result._by_shard[name.shard] = {**result.of(name.shard), name.timeline: changed}
        return result

    def reshipped_erasures(self) -> Iterator[tuple[int, Erasure]]:
        """Yield the erasures that were shipped again after a recovery, each with the timeline in which it was first logged."""
        for timeline in (*self.values(), *self._removed.values()):
            for each in [each for part in (*timeline.segments, *timeline.stranded) for each in part.erasures]:
                if each.entry < timeline.lineage.fork:
                    yield timeline.lineage.until(each.entry).timeline, each

    def committed_in(self, shard: ShardId, number: int, index: LogIndex) -> int:
        """Return the earlier timeline that had committed an entry which timeline `number` shipped, or `number`.

        A survivor may not know which of its entries were committed, for example after a restart. Such an entry counts as
        committed if the earlier timeline's log has expired or has a gap there. Otherwise that log speaks for itself.
        """
        shipped = self.get((shard, number)) or self._removed.get((shard, number))
        if shipped is None or not any(other < number for other in self.of(shard)):
            return number
        earlier = shipped.lineage.until(index).timeline
        segments = self[shard, earlier].segments if (shard, earlier) in self else []
        is_logged = any(each.first <= index <= each.last for each in segments)
        return number if index > (shipped.inherited or 0) and is_logged else earlier


class RestoreSource(NamedTuple):
    """The data from which one shard is restored: a base and the log entries after it.

    base: the base backup, or None if the entries start at index 1.
    entries: all archived runs of consecutive entries after the base, in order.
    lineage: the lineage of the log to which the entries belong.
    last: the highest index in any checkpoint or entry.
    """

    base: Base | None
    entries: list[LogSegment]
    lineage: Lineage
    last: LogIndex

    @property
    def point(self) -> LogIndex:
        """The index after which replay starts."""
        return LogIndex(0) if self.base is None else self.base.name.point

    @property
    def place(self) -> tuple[int, int]:
        """The timeline and index at which the source ends, by which the sources of one range are ordered."""
        return self.lineage.timeline, self.last

    @property
    def is_torn(self) -> bool:
        """Whether the base has checkpoints from different indexes, and the entries end before the newest of them.

        Only releases up to 0.3 complete a base before those entries are archived, but a store can also lose them.
        """
        return self.base is not None and self.base.end.through > (self.entries[-1].last if self.entries else self.point)

    @property
    def time_ms(self) -> int:
        """The time of the newest entry or of the base, or 0. If the source ends within a log object, an upper bound."""
        return max([each.time_ms for each in self.entries] + [0 if self.base is None else self.base.end.now_ms])

    def segment_at(self, index: int) -> LogSegment | None:
        """Return the segment from which an entry is replayed, or None if it is not replayed."""
        position = bisect_left(self.entries, index, key=lambda each: each.last)
        return self.entries[position] if self.point < index and position < len(self.entries) else None

    def restored_lineage(self, timeline: int) -> Lineage:
        """Return the lineage of the restored shard, which continues in `timeline`."""
        return self.lineage.with_fork(LogIndex(self.last + 1), timeline)


def source_of(
    timelines: LogLineages,
    divisions: ArchivedSplits,
    shard: ShardId,
    cuts: Cuts = NO_CUTS,
    at_ms: float = math.inf,
    interval: Interval | None = None,
) -> RestoreSource:
    """Return a shard's restore source at the given cuts.

    at_ms: the time to which the cuts correspond.
    interval: the hash range that the base must cover, if that is wider than the shard's final range.

    Raises ArchiveDamaged if entries of the shard are missing, or if the shard did not exist yet.
    """
    return _source(timelines, divisions, shard, *_end_of(timelines, divisions, shard, cuts), at_ms, interval)


def earlier_sources(timelines: LogLineages, divisions: ArchivedSplits, shard: ShardId) -> Iterator[RestoreSource]:
    """Yield a shard's restore sources that end at a natural boundary.

    The boundaries are a base, a gap, the end of a timeline, and the split that created the shard.
    """
    ends = [(each.born, each.at) for each in divisions.get(shard, ()) if each.born is not None]
    for timeline in timelines.of(shard).values():
        chains = timeline.chains()
        ends += [(timeline.lineage, chain[-1].last) for chain in chains]
        for base in timeline.usable_bases:
            if not any(chain[0].first <= base.name.point + 1 and base.end.through <= chain[-1].last for chain in chains):
                yield _ending(base, [], timeline.lineage, base.end.through)
    for lineage, until in ends:
        with suppress(ArchiveDamaged):
            yield _source(timelines, divisions, shard, lineage, until, math.inf, None)


def reshipped_sources(timelines: LogLineages, divisions: ArchivedSplits, shard: ShardId) -> Iterator[RestoreSource]:
    """Yield a shard's restore sources that end just before a fork, with entries that a later timeline has shipped."""
    for timeline in timelines.of(shard).values():
        for last in [LogIndex(fork - 1) for fork in timeline.lineage.forks]:
            if timeline.chain(last):
                with suppress(ArchiveDamaged):
                    yield _source(timelines, divisions, shard, timeline.lineage, last, math.inf, None)


def complete_sources(
    timelines: LogLineages, divisions: ArchivedSplits, cuts: Cuts, at_ms: float
) -> Iterator[tuple[ShardId, RestoreSource]]:
    """Yield the restore sources of all shards and timelines that end at a cut, a gap, a split or a base.

    Any other source within the cuts is a prefix of one of these that covers the same hashes.
    """

    def cut(shard: ShardId, timeline: int) -> int:
        return cuts.get((shard, timeline), INDEX_MAX)

    ends: list[tuple[ShardId, Lineage, int]] = []
    found: list[tuple[ShardId, RestoreSource]] = []
    for (shard, number), timeline in timelines.items():
        ends += [(shard, timeline.lineage, min(chain[-1].last, cut(shard, number))) for chain in timeline.chains()]
        found += [(shard, _ending(base, [], timeline.lineage, base.end.through)) for base in timeline.usable_bases]
    for child, known in divisions.items():
        ends += [(each.shard, each.lineage, each.at - 1) for each in known]
        ends += [(child, each.born, each.at) for each in known if each.born is not None]
    for shard, lineage, until in ends:
        with suppress(ArchiveDamaged):
            source = _source(timelines, divisions, shard, lineage, LogIndex(until), at_ms, None)
            found += [(shard, each) for each in (source, *older_sources(timelines, divisions, source))]
    for shard, source in found:
        base = source.base
        is_late = base is not None and (base.end.now_ms > at_ms or base.end.through > cut(base.name.shard, base.name.timeline))
        if not is_late and all(each.last <= cut(each.shard, each.timeline) for each in source.entries):
            yield shard, source


def older_sources(timelines: LogLineages, divisions: ArchivedSplits, source: RestoreSource) -> Iterator[RestoreSource]:
    """Yield the equivalent restore sources that start at an older base or at the first entry, the shortest first."""
    if source.base is None:
        return
    name, end = source.base
    entries = source.entries
    with suppress(ArchiveDamaged):
        for chain, bases in _walk_back(
            timelines, divisions, name.shard, end.lineage, name.point, math.inf, (end.start, end.end)
        ):
            entries = chain + entries
            for base in sorted(bases, reverse=True):
                if base != source.base:
                    yield source._replace(base=base, entries=entries_after(entries, base.name.point))
        yield source._replace(base=None, entries=entries_after(entries, 0))


def last_unlogged(timelines: LogLineages, divisions: ArchivedSplits, base: Base) -> int:
    """Return the index of the last entry that a base contains and that is missing from the archived log, or 0."""
    index: int = base.end.through
    with suppress(ArchiveDamaged):
        for chain, _ in _walk_back(timelines, divisions, base.name.shard, base.end.lineage, base.end.through, math.inf, None):
            index = chain[0].first - 1 if chain else index
    return index


def entries_after(entries: Iterable[LogSegment], index: int) -> list[LogSegment]:
    """Return the segments trimmed to the entries after `index`."""
    return [each._replace(first=max(each.first, LogIndex(index + 1))) for each in entries if each.last > index]


def _source(
    timelines: LogLineages,
    divisions: ArchivedSplits,
    shard: ShardId,
    lineage: Lineage,
    until: LogIndex | None,
    at_ms: float,
    interval: Interval | None,
) -> RestoreSource:
    entries: list[LogSegment] = []
    for chain, bases in _walk_back(timelines, divisions, shard, lineage, until, at_ms, interval):
        entries = chain + entries
        base = max(bases, key=lambda each: each.name.point, default=None)
        if base is not None:
            break
    point = LogIndex(0) if base is None else base.name.point
    behind = entries_after(entries, point)
    newest = [each.last for each in behind[-1:]] + [point if base is None else base.end.through]
    return _ending(base, behind, lineage, max(newest))


def _ending(base: Base | None, entries: list[LogSegment], lineage: Lineage, last: LogIndex) -> RestoreSource:
    """Build a restore source. It belongs to the timeline of its last entry, whichever timeline shipped that entry."""
    return RestoreSource(base, entries, lineage.until(last), last)


class ContiguousLog(NamedTuple):
    """The longest gap-free suffix of a shard's archived log, including entries that a base already contains.

    last: the last index.
    floor: the lowest index to which the shard can be restored; 0 if the entries start at index 1.
    floor_ms: the time of the base that determines the floor.
    """

    entries: list[LogSegment]
    last: LogIndex
    floor: LogIndex
    floor_ms: int


def trail_of(
    timelines: LogLineages, divisions: ArchivedSplits, shard: ShardId, cuts: Cuts, at_ms: float, interval: Interval
) -> ContiguousLog:
    """Return the `ContiguousLog` of a shard that `source_of` can restore with the same arguments."""
    lineage, until = _end_of(timelines, divisions, shard, cuts)
    if until is None and not timelines[shard, lineage.timeline].segments:
        until = next((each.at for each in origins(divisions, shard, lineage) if each.born == lineage), None)
    entries: list[LogSegment] = []
    floors: list[tuple[LogIndex, int]] = []
    with suppress(ArchiveDamaged):
        for chain, bases in _walk_back(timelines, divisions, shard, lineage, until, at_ms, interval):
            entries = chain + entries
            floors += [(each.end.through, each.end.now_ms) for each in bases]
        floors.append((LogIndex(0), 0))
    last = until if until is not None else entries[-1].last if entries else LogIndex(0)
    floor, floor_ms = min(floors, default=(LogIndex(INDEX_MAX), 0))
    return ContiguousLog(entries, last, floor, floor_ms)


def _end_of(timelines: LogLineages, divisions: ArchivedSplits, shard: ShardId, cuts: Cuts) -> tuple[Lineage, LogIndex | None]:
    """Return the lineage and index at which a shard ends. The index is None for the latest state. Raises ArchiveDamaged."""
    lineage = lineage_at(timelines, divisions, shard, cuts)
    if lineage is None:
        known = any(each.born is not None for each in divisions.get(shard, ()))
        why = f"shard {shard} had not been split off yet" if known else f"the archive has no data for shard {shard}"
        raise SourceMissing.of(shard, why)
    if (shard, lineage.timeline) not in timelines:
        return lineage, origins(divisions, shard, lineage)[0].at
    return lineage, cuts.get((shard, lineage.timeline))


def _walk_back(
    timelines: LogLineages,
    divisions: ArchivedSplits,
    shard: ShardId,
    lineage: Lineage,
    until: LogIndex | None,
    at_ms: float,
    interval: Interval | None,
) -> Iterator[tuple[list[LogSegment], list[Base]]]:
    """Follow a history backwards to its first entry, yielding the entries and usable bases of each timeline.

    At a gap, yields the bases of earlier timelines that end within the entries so far, and then raises ArchiveDamaged.
    """
    owner = shard
    history = lineage
    walked: list[LogSegment] = []
    passed: set[Base] = set()
    while True:
        timeline = timelines.get((owner, lineage.timeline)) or LogLineage(lineage)
        chain = timeline.chain(until)
        walked = chain + walked
        begins = chain[0].first if chain else None if until is None else LogIndex(until + 1)
        yield chain, timeline.connecting_bases(begins, until, interval, at_ms)
        passed.update(*[each.connecting_bases(begins, None, interval, at_ms) for each in timelines.of(owner).values()])
        if begins == 1:
            return
        if begins is None:
            raise SourceMissing.of(shard, f"the archive has no usable data for shard {shard}")
        until = LogIndex(begins - 1)
        # A child that a recovery loaded from its parent's restore source ships entries from before the split again.
        division = next((each for each in origins(divisions, owner, lineage) if each.at >= until), None)
        if division is not None:
            owner = division.shard
            lineage = division.lineage
            interval = interval or division.interval
        elif is_inherited(lineage, until) and not _may_differ(timeline, timelines.get((owner, lineage.parent.timeline)), until):
            lineage = lineage.parent
        else:
            yield [], [each for each in sorted(passed) if _is_shared(timelines, history, walked, each)]
            raise SourceMissing.of(shard, f"shard {shard} is missing {_missing(timeline, until)}")


def _is_shared(timelines: LogLineages, history: Lineage, entries: Iterable[LogSegment], base: Base) -> bool:
    """Whether a base of an earlier timeline ends at one of these entries, which a later timeline shipped again.

    A survivor's log can start before the oldest archived entry and base of the earlier timeline.
    """
    name = base.name
    index = base.end.through
    term = timelines[name.shard, name.timeline].term_of(index)
    again = [
        each
        for each in entries
        if each.shard == name.shard and each.timeline > name.timeline and each.first <= index <= each.last
    ]
    agrees = term is not None and any(timelines[each.shard, each.timeline].term_of(index) == term for each in again)
    return agrees and history.until(index).timeline == name.timeline


def _may_differ(timeline: LogLineage, parent: LogLineage | None, index: LogIndex) -> bool:
    """Whether an entry before a fork may differ from the parent timeline's, because either is a survivor's uncommitted one.

    The logs are equal up to `index` if both have entries of one term at or after it, because one leader wrote those.
    """
    shippers = [] if parent is None else [number for number, first in parent.adopted.items() if first <= index]
    is_of_sibling = bool(shippers) and max(shippers) != timeline.lineage.timeline
    if not is_of_sibling and (timeline.inherited is None or not timeline.inherited < index < timeline.lineage.fork):
        return False
    return parent is None or not any(
        term in parent.terms and min(last, parent.terms[term][1]) >= index for term, (_, last) in timeline.terms.items()
    )


def may_overwrite(timeline: LogLineage, earlier: LogLineage) -> bool:
    """Whether a timeline may have a survivor's uncommitted entries in place of an earlier timeline's committed ones."""
    logged = max([last for _, last in earlier.terms.values()], default=0)
    index = LogIndex(min([logged, *[first - 1 for first in earlier.adopted.values()]]))
    term = earlier.term_of(index)
    own = timeline.term_of(index)
    if term is None or term == own:
        return False
    return own is not None or not timeline.terms or _may_differ(timeline, earlier, index)


def is_inherited(lineage: Lineage, index: LogIndex) -> bool:
    """Whether a timeline inherits an index from its parent. The parent's entries from the fork onward were abandoned."""
    return index < lineage.fork


def lineage_at(timelines: LogLineages, divisions: ArchivedSplits, shard: ShardId, cuts: Cuts) -> Lineage | None:
    """Return the lineage of a shard's newest timeline at the cuts, or None if the shard did not exist yet."""
    own = {number: timeline.lineage for number, timeline in timelines.of(shard).items()}
    born = {each.born.timeline: each.born for each in divisions.get(shard, ()) if each.born is not None}
    for number, lineage in sorted((born | own).items(), reverse=True):
        cut = cuts.get((shard, number), INDEX_MAX)
        # A survivor ships entries from before its fork again. They substitute for an earlier timeline that is not archived.
        # If the cut leaves none of them, the shard's split is enough of an earlier timeline.
        known = own if cut else born | own
        began_later = cut < lineage.fork and (
            any(lineage.until(cut).timeline <= earlier < number for earlier in known)
            or forks_before_split(divisions, shard, lineage)
        )
        if not began_later and not _is_split_off_later(divisions, shard, lineage, cuts):
            return lineage
    return None


def forks_before_split(divisions: ArchivedSplits, shard: ShardId, lineage: Lineage) -> bool:
    """Whether a recovery continued a child from an ancestor's log that ended before the child's archived split."""
    return not origins(divisions, shard, lineage) and any(
        each.born is not None and each.born.timeline < lineage.timeline and lineage.fork <= each.at
        for each in divisions.get(shard, ())
    )


def origins(divisions: ArchivedSplits, shard: ShardId, lineage: Lineage) -> list[ArchivedSplit]:
    """Return the splits from which this history of a shard can have started, the newest first."""
    found = [
        (each.born.timeline, each.timeline, each)
        for each in divisions.get(shard, ())
        if each.born is not None and lineage.includes(each.born.timeline, each.at)
    ]
    return [each for *_, each in sorted(found, key=lambda each: each[:2], reverse=True)]


def has_happened(timelines: LogLineages, divisions: ArchivedSplits, division: ArchivedSplit, cuts: Cuts) -> bool:
    """Whether a split is part of its shard's history at the cuts. A recovery may have lost it."""
    shard = division.shard
    at = division.at
    lineage = lineage_at(timelines, divisions, shard, cuts)
    if lineage is None or not lineage.includes(division.timeline, at) or cuts.get((shard, lineage.timeline), INDEX_MAX) < at:
        return False
    # A later timeline that has this index takes precedence: its survivor may have had a different, uncommitted entry there.
    later = [
        timelines[shard, number] for number in lineage.numbers if number > division.timeline and (shard, number) in timelines
    ]
    is_logged = any(each.first <= at <= each.last for timeline in later for each in timeline.segments)
    return not is_logged and not _is_refuted(timelines, division, lineage)


def _is_refuted(timelines: LogLineages, division: ArchivedSplit, lineage: Lineage) -> bool:
    """Whether a base proves that the later timelines of `lineage` never had a split.

    Their log may not include the split's index, because of a gap or retention. The proof is a base that covers the child's
    first hash and belongs to the parent, or to a shard that was split off the parent in such a timeline.
    """
    later = {lineage.until(fork) for fork in lineage.forks if fork > division.at}
    return bool(later) and any(
        base.name.point >= division.at and base.end.start <= division.split.at < base.end.end
        for (shard, _), timeline in timelines.items()
        if shard != division.split.child and timeline.lineage in later
        for base in timeline.bases
    )


def _is_split_off_later(divisions: ArchivedSplits, shard: ShardId, lineage: Lineage, cuts: Cuts) -> bool:
    """Whether this history of a shard, or of one of its ancestors, began after the cuts."""
    while found := origins(divisions, shard, lineage):
        # A survivor ships the split again, so a fallback to the earlier timeline cuts only that copy.
        copies = [each for each in found if each._replace(lineage=found[0].lineage) == found[0]]
        kept = next((each for each in copies if each.at <= cuts.get((each.shard, each.timeline), INDEX_MAX)), None)
        if kept is None:
            return True
        shard = kept.shard
        lineage = kept.lineage
    return False


def _missing(timeline: LogLineage, until: LogIndex) -> str:
    """Describe the missing entries that end at `until`."""
    known = [chain[-1].last for chain in timeline.chains()] + [base.name.point for base in timeline.bases]
    return f"entries {max([each for each in known if each < until], default=0) + 1} to {until}"
