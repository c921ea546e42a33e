"""Finds what one shard is restored from: a base, and all entries behind it.

A shard can have its beginning elsewhere. Then its log is continued backwards, until there is a base or the first entry:

    it was recovered without a majority    the parent line has the entries before the fork, and no later one
    it was split off another shard         that one has the entries up to the split, under the same indexes

So a shard that has no base of its own yet loses nothing. Its replay skips the documents that it does not own, as that of every
shard that was split.

An earlier moment is restored in the same way, from another end of the log. `Cuts` say where that is.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import NamedTuple

from cluster.archive.bases import BaseEnd
from cluster.archive.logs import Piece
from cluster.archive.names import BaseName
from cluster.errors import ArchiveDamaged
from cluster.ids import LogIndex, ShardId, Term
from cluster.raft.lineage import Lineage
from cluster.raft.messages import Run
from cluster.restore.replayed import Erasure
from cluster.session.operations import Cause
from cluster.shardmap.hashing import Interval
from cluster.shardmap.map import Split
from cluster.storage.keys import INDEX_MAX

Cuts = Mapping[tuple[ShardId, int], LogIndex]
"""By shard and line, the last entry that is restored. Empty for the newest moment."""
NO_CUTS: Cuts = MappingProxyType({})


class Base(NamedTuple):
    """A complete base."""

    name: BaseName
    end: BaseEnd

    def covers(self, interval: Interval | None) -> bool:
        """Whether it has the records of all documents there; None stands for those of its shard."""
        return interval is None or (self.end.start <= interval[0] and interval[1] <= self.end.end)


class LogSegment(NamedTuple):
    """Consecutive entries of a line of a shard, which are in the object `name`. time_ms: of the last one that has a time.

    causes: the newest in each shard of all these entries, also after the stretch is shortened (`cluster.shard.model.causes`).
    erasures: likewise those of all entries.
    """

    first: LogIndex
    last: LogIndex
    name: str
    shard: ShardId
    line: int
    time_ms: int = 0
    causes: tuple[Cause, ...] = ()
    erasures: tuple[Erasure, ...] = ()

    def cut(self, pieces: list[Piece]) -> list[Run]:
        """These entries, out of everything that the object has."""
        found = []
        for part, runs in pieces:
            # A later line may have shipped them (`cluster.restore.reshipped`).
            is_of_line = part.shard == self.shard and part.lineage.includes(self.line, self.first)
            if is_of_line and part.first <= self.first and self.last <= part.last:
                for run in runs:
                    begin, end = max(0, self.first - run.first_index), self.last - run.first_index + 1
                    if begin < min(end, len(run.payloads)):
                        found.append(Run(LogIndex(run.first_index + begin), run.term, run.payloads[begin:end]))
                return found
        return found


class Division(NamedTuple):
    """A split: entry `at` of `shard` gave up this interval of hashes.

    lineage: of the line that has the entry. born: the lineage with which the child begins there. It is older if a survivor
    shipped the entry again, and None if the entry only narrows `shard`, because the child has a history of its own.
    """

    shard: ShardId
    lineage: Lineage
    at: LogIndex
    interval: Interval
    split: Split
    born: Lineage | None

    @property
    def line(self) -> int:
        """The line of `shard` that has the entry."""
        return self.lineage.line


Divisions = Mapping[ShardId, Sequence[Division]]
"""By child. After a recovery has lost a split, a later line can split off the same child again."""


@dataclass
class LogLineage:
    """What an archive has of one line of a shard (`cluster.raft.lineage`). newest_ms: the time of the newest entry or base.

    terms: the first and the last archived entry of each term. excluded: the bases with which no past may begin.
    """

    lineage: Lineage
    bases: list[Base] = field(default_factory=list)
    segments: list[LogSegment] = field(default_factory=list)
    newest_ms: int = 0
    terms: dict[Term, tuple[LogIndex, LogIndex]] = field(default_factory=dict)
    excluded: set[BaseName] = field(default_factory=set)

    @property
    def sources(self) -> list[Base]:
        """The bases that are not excluded."""
        return [each for each in self.bases if each.name not in self.excluded]

    @property
    def logged(self) -> LogIndex:
        """The last entry that a log object has or reports; 0 if there is none."""
        return max([each.last for each in self.segments], default=LogIndex(0))

    @property
    def ends_before_fork(self) -> bool:
        """Whether it has entries, but only those of earlier lines, which a survivor has shipped again."""
        return bool(self.segments) and self.logged < self.lineage.fork

    @property
    def has_begun(self) -> bool:
        """Whether the archive has a state from the fork on."""
        return bool(self.bases) or not self.ends_before_fork

    def term_of(self, index: LogIndex) -> Term | None:
        """The term of an entry; None if no object tells it."""
        logged = [term for term, (first, last) in self.terms.items() if first <= index <= last]
        return max(logged + [each.end.term for each in self.bases if each.name.point == index], default=None)

    def chains(self) -> list[list[LogSegment]]:
        """The entries without doubles. Between two chains, some are missing."""
        chains: list[list[LogSegment]] = []
        for each in sorted(self.segments):
            reached = chains[-1][-1].last if chains else LogIndex(-1)
            if each.first > reached + 1:
                chains.append([each])
            elif each.last > reached:
                chains[-1].append(each._replace(first=LogIndex(reached + 1)))
        return chains

    def doubles(self) -> Iterator[tuple[LogSegment, LogSegment]]:
        """Pairs of stretches that share entries, the first one begins earlier."""
        longest: LogSegment | None = None
        for each in sorted(self.segments):
            if longest is not None and each.first <= longest.last:
                yield longest, each
            if longest is None or each.last > longest.last:
                longest = each

    def later_than(self, time_ms: float) -> LogSegment | None:
        """The first entries of which some are later."""
        return next((each for each in sorted(self.segments) if each.time_ms > time_ms), None)

    def chain(self, until: LogIndex | None) -> list[LogSegment]:
        """The consecutive entries that end with `until`, or with the newest one. Empty if it is not there."""
        chains = self.chains()
        if until is None:
            return chains[-1] if chains else []
        for chain in chains:
            if chain[0].first <= until <= chain[-1].last:
                return [each._replace(last=min(each.last, until)) for each in chain if each.first <= until]
        return []

    def usable_bases(
        self, begins: LogIndex | None, until: LogIndex | None, interval: Interval | None, at_ms: float
    ) -> list[Base]:
        """The bases after which no entry is missing, if there are entries from `begins` on.

        until: they must not contain later ones. at_ms: nor later commands; what is left of the entries may not show these.
        """
        return [
            each
            for each in self.sources
            if (begins is None or each.name.point >= begins - 1)
            and (until is None or each.end.through <= until)
            and each.end.now_ms <= at_ms
            and each.covers(interval)
        ]


class LogLineages(Mapping[tuple[ShardId, int], LogLineage]):
    """All lines of an archive, by shard and number. highest: the highest number, also of a line that was removed."""

    def __init__(self) -> None:
        self._by_shard: dict[ShardId, dict[int, LogLineage]] = {}
        self.highest = 0

    def __getitem__(self, key: tuple[ShardId, int]) -> LogLineage:
        return self._by_shard[key[0]][key[1]]

    def __iter__(self) -> Iterator[tuple[ShardId, int]]:
        return ((shard, number) for shard, lines in self._by_shard.items() for number in lines)

    def __len__(self) -> int:
        return sum(map(len, self._by_shard.values()))

    def of(self, shard: ShardId) -> Mapping[int, LogLineage]:
        """The lines of one shard, by number."""
        return self._by_shard.get(shard, {})

    def add(self, shard: ShardId, lineage: Lineage) -> LogLineage:
        """The line in which this history of a shard ends. It is created if it is new."""
        self.highest = max(self.highest, lineage.line)
        return self._by_shard.setdefault(shard, {}).setdefault(lineage.line, LogLineage(lineage))

    def remove(self, shard: ShardId, number: int) -> None:
        """Forget a line."""
        del self._by_shard[shard][number]


class RestoreSource(NamedTuple):
    """What a shard is restored from.

    base: None if the entries begin with the first one. entries: all after the base, in order. lineage: of the history that they
    belong to. last: no record and no entry is newer than this.
    """

    base: Base | None
    entries: list[LogSegment]
    lineage: Lineage
    last: LogIndex

    @property
    def point(self) -> LogIndex:
        """Replay begins behind this entry."""
        return LogIndex(0) if self.base is None else self.base.name.point

    @property
    def is_torn(self) -> bool:
        """Whether the base has records of different moments, and the entries end before the last of them.

        Only releases up to 0.3 complete a base before these entries have arrived, but a store can also lose them.
        """
        return self.base is not None and self.base.end.through > (self.entries[-1].last if self.entries else self.point)

    @property
    def time_ms(self) -> int:
        """The time of its newest entry, or of its base; 0 if it has neither."""
        return max([each.time_ms for each in self.entries] + [0 if self.base is None else self.base.end.now_ms])

    def restored(self, line: int) -> Lineage:
        """The lineage of the restored shard, which continues in this line."""
        return self.lineage.forked(LogIndex(self.last + 1), line)


def past_of(
    lines: LogLineages,
    divisions: Divisions,
    shard: ShardId,
    cuts: Cuts = NO_CUTS,
    at_ms: float = math.inf,
    interval: Interval | None = None,
) -> RestoreSource:
    """at_ms: the moment of the cuts. interval: what the base must have, if that is more than the shard had in the end.

    Raises ArchiveDamaged if entries of the shard are missing, or if there was no such shard yet.
    """
    return _past(lines, divisions, shard, *_end_of(lines, divisions, shard, cuts), at_ms, interval)


def earlier_pasts(lines: LogLineages, divisions: Divisions, shard: ShardId) -> Iterator[RestoreSource]:
    """The pasts of a shard that end where some part of it ends in the archive: with a base, before a gap, with a line, or with
    the split that created it.
    """
    ends = [(each.born, each.at) for each in divisions.get(shard, ()) if each.born is not None]
    for line in lines.of(shard).values():
        chains = line.chains()
        ends += [(line.lineage, chain[-1].last) for chain in chains]
        for base in line.sources:
            if not any(chain[0].first <= base.name.point + 1 and base.end.through <= chain[-1].last for chain in chains):
                yield _ending(base, [], line.lineage, base.end.through)
    for lineage, until in ends:
        with suppress(ArchiveDamaged):
            yield _past(lines, divisions, shard, lineage, until, math.inf, None)


def older_pasts(lines: LogLineages, divisions: Divisions, past: RestoreSource) -> Iterator[RestoreSource]:
    """The pasts with the same end and documents that begin with an older base or the first entry, the shortest first."""
    if past.base is None:
        return
    name, end = past.base
    entries = past.entries
    with suppress(ArchiveDamaged):
        for chain, bases in _walk_back(lines, divisions, name.shard, end.lineage, name.point, math.inf, (end.start, end.end)):
            entries = chain + entries
            for base in sorted(bases, reverse=True):
                if base != past.base:
                    yield past._replace(base=base, entries=entries_after(entries, base.name.point))
        yield past._replace(base=None, entries=entries_after(entries, 0))


def entries_after(entries: Iterable[LogSegment], index: int) -> list[LogSegment]:
    """The part of these entries that follows an index."""
    return [each._replace(first=max(each.first, LogIndex(index + 1))) for each in entries if each.last > index]


def _past(
    lines: LogLineages,
    divisions: Divisions,
    shard: ShardId,
    lineage: Lineage,
    until: LogIndex | None,
    at_ms: float,
    interval: Interval | None,
) -> RestoreSource:
    entries: list[LogSegment] = []
    for chain, bases in _walk_back(lines, divisions, shard, lineage, until, at_ms, interval):
        entries = chain + entries
        base = max(bases, key=lambda each: each.name.point, default=None)
        if base is not None:
            break
    point = LogIndex(0) if base is None else base.name.point
    behind = entries_after(entries, point)
    newest = [each.last for each in behind[-1:]] + [point if base is None else base.end.through]
    return _ending(base, behind, lineage, max(newest))


def _ending(base: Base | None, entries: list[LogSegment], lineage: Lineage, last: LogIndex) -> RestoreSource:
    """A past is in the line of its last entry, whichever line has shipped that."""
    return RestoreSource(base, entries, lineage.until(last), last)


class Trail(NamedTuple):
    """The last entries of a shard, as far back as the archive has them without a gap, and also if a base contains them.

    last: where they end. floor: the shard can be restored to any entry from here on. It is 0 if they begin with the first
    entry. floor_ms: the time of the base that decides the floor.
    """

    entries: list[LogSegment]
    last: LogIndex
    floor: LogIndex
    floor_ms: int


def trail_of(lines: LogLineages, divisions: Divisions, shard: ShardId, cuts: Cuts, at_ms: float, interval: Interval) -> Trail:
    """The trail of a shard that `past_of` can restore with the same arguments."""
    lineage, until = _end_of(lines, divisions, shard, cuts)
    if until is None and not lines[shard, lineage.line].segments:
        until = next((each.at for each in origins(divisions, shard, lineage) if each.born == lineage), None)
    entries: list[LogSegment] = []
    floors: list[tuple[LogIndex, int]] = []
    with suppress(ArchiveDamaged):
        for chain, bases in _walk_back(lines, divisions, shard, lineage, until, at_ms, interval):
            entries = chain + entries
            floors += [(each.end.through, each.end.now_ms) for each in bases]
        floors.append((LogIndex(0), 0))
    last = until if until is not None else entries[-1].last if entries else LogIndex(0)
    floor, floor_ms = min(floors, default=(LogIndex(INDEX_MAX), 0))
    return Trail(entries, last, floor, floor_ms)


def _end_of(lines: LogLineages, divisions: Divisions, shard: ShardId, cuts: Cuts) -> tuple[Lineage, LogIndex | None]:
    """The line in which a shard ends, and the entry; None for the newest state. Raises ArchiveDamaged."""
    lineage = lineage_at(lines, divisions, shard, cuts)
    if lineage is None:
        known = any(each.born is not None for each in divisions.get(shard, ()))
        why = f"shard {shard} was not split off yet" if known else f"nothing of shard {shard} is in the archive"
        raise ArchiveDamaged(why, object=f"shard {shard}")
    if (shard, lineage.line) not in lines:
        return lineage, origins(divisions, shard, lineage)[0].at
    return lineage, cuts.get((shard, lineage.line))


def _walk_back(
    lines: LogLineages,
    divisions: Divisions,
    shard: ShardId,
    lineage: Lineage,
    until: LogIndex | None,
    at_ms: float,
    interval: Interval | None,
) -> Iterator[tuple[list[LogSegment], list[Base]]]:
    """Follow a history backwards to its first entry. Yields the entries and the usable bases of each line on the way, and
    raises ArchiveDamaged at a gap. Before that it yields the bases of earlier lines that end among the entries so far.
    """
    owner, history = shard, lineage
    walked: list[LogSegment] = []
    passed: set[Base] = set()
    while True:
        line = lines.get((owner, lineage.line)) or LogLineage(lineage)
        chain = line.chain(until)
        walked = chain + walked
        begins = chain[0].first if chain else None if until is None else LogIndex(until + 1)
        yield chain, line.usable_bases(begins, until, interval, at_ms)
        passed.update(*[each.usable_bases(begins, None, interval, at_ms) for each in lines.of(owner).values()])
        if begins == 1:
            return
        if begins is None:
            raise ArchiveDamaged(f"nothing of shard {shard} can be used", object=f"shard {shard}")
        until = LogIndex(begins - 1)
        # A child that a recovery has loaded from its parent's past ships entries from before the split again.
        division = next((each for each in origins(divisions, owner, lineage) if each.at >= until), None)
        if division is not None:
            owner, lineage, interval = division.shard, division.lineage, interval or division.interval
        elif is_inherited(lineage, until):
            lineage = lineage.parent
        else:
            yield [], [each for each in sorted(passed) if _is_shared(lines, history, walked, each)]
            raise ArchiveDamaged(f"shard {shard} lacks {_missing(line, until)}", object=f"shard {shard}")


def _is_shared(lines: LogLineages, history: Lineage, entries: Iterable[LogSegment], base: Base) -> bool:
    """Whether a base of an earlier line ends with one of these entries, which a later line has shipped again.

    A survivor's log can begin before the oldest entry and base that the archive has of the earlier line.
    """
    name, index = base.name, base.end.through
    term = lines[name.shard, name.line].term_of(index)
    again = [
        each for each in entries if each.shard == name.shard and each.line > name.line and each.first <= index <= each.last
    ]
    agrees = term is not None and any(lines[each.shard, each.line].term_of(index) == term for each in again)
    return agrees and history.until(index).line == name.line


def is_inherited(lineage: Lineage, index: LogIndex) -> bool:
    """Whether a line has an entry from its parent. What the parent has from the fork on was abandoned."""
    return index < lineage.fork


def lineage_at(lines: LogLineages, divisions: Divisions, shard: ShardId, cuts: Cuts) -> Lineage | None:
    """The lineage of the newest line that a shard had begun at the cuts. None if there was no such shard yet."""
    own = {number: line.lineage for number, line in lines.of(shard).items()}
    born = {each.born.line: each.born for each in divisions.get(shard, ()) if each.born is not None}
    for number, lineage in sorted((born | own).items(), reverse=True):
        cut = cuts.get((shard, number), INDEX_MAX)
        # A survivor ships entries from before its fork again. They stand in for an earlier line that the archive lacks.
        began_later = cut < lineage.fork and any(lineage.until(cut).line <= earlier < number for earlier in own)
        if not began_later and not _is_split_off_later(divisions, shard, lineage, cuts):
            return lineage
    return None


def origins(divisions: Divisions, shard: ShardId, lineage: Lineage) -> list[Division]:
    """The splits with which this history of a shard can have begun, the newest first."""
    found = [
        (each.born.line, each.line, each)
        for each in divisions.get(shard, ())
        if each.born is not None and lineage.includes(each.born.line, each.at)
    ]
    return [each for *_, each in sorted(found, key=lambda each: each[:2], reverse=True)]


def has_happened(lines: LogLineages, divisions: Divisions, division: Division, cuts: Cuts) -> bool:
    """Whether a split is in the history that its shard has at the cuts. A recovery may have lost it."""
    shard, at = division.shard, division.at
    lineage = lineage_at(lines, divisions, shard, cuts)
    if lineage is None or not lineage.includes(division.line, at) or cuts.get((shard, lineage.line), INDEX_MAX) < at:
        return False
    # A later line that has this index decides: its survivor may have had another entry there, which was not committed.
    later = [lines[shard, number] for number in lineage.numbers if number > division.line and (shard, number) in lines]
    is_logged = any(each.first <= at <= each.last for line in later for each in line.segments)
    return not is_logged and not _is_refuted(lines, division, lineage)


def _is_refuted(lines: LogLineages, division: Division, lineage: Lineage) -> bool:
    """Whether a base shows that the later lines of this lineage never had a split. Their log may lack its index, after a gap or
    retention. The base has the first hash of the child, and belongs to the parent, or to a shard split off it in such a line.
    """
    later = {lineage.until(fork) for fork in lineage.forks if fork > division.at}
    return bool(later) and any(
        base.name.point >= division.at and base.end.start <= division.split.at < base.end.end
        for (shard, _), line in lines.items()
        if shard != division.split.child and line.lineage in later
        for base in line.bases
    )


def _is_split_off_later(divisions: Divisions, shard: ShardId, lineage: Lineage, cuts: Cuts) -> bool:
    """Whether this history of a shard began after the cuts, or that of a shard from which it stems."""
    while found := origins(divisions, shard, lineage):
        shard, lineage = found[0].shard, found[0].lineage
        if cuts.get((shard, lineage.line), INDEX_MAX) < found[0].at:
            return True
    return False


def _missing(line: LogLineage, until: LogIndex) -> str:
    """Which entries up to `until` are missing."""
    known = [chain[-1].last for chain in line.chains()] + [base.name.point for base in line.bases]
    return f"the entries {max([each for each in known if each < until], default=0) + 1} to {until}"
