"""Finds what one shard is restored from: a base, and all entries behind it.

A shard can have its beginning elsewhere. Then its log is continued backwards, until there is a base or the first entry:

    it was recovered without a majority    the line before has the entries up to there
    it was split off another shard         that one has the entries up to the split, under the same indexes

So a shard that has no base of its own yet loses nothing. Its replay skips the documents that it does not own, as that of every
shard that was split.

An earlier moment is restored in the same way, from another end of the log. `Cuts` say where that is.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import NamedTuple

from cluster.archive.bases import BaseEnd
from cluster.archive.logs import Piece
from cluster.archive.names import BaseName
from cluster.errors import ArchiveDamaged
from cluster.ids import LogIndex, ShardId
from cluster.raft.messages import Run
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


class Stretch(NamedTuple):
    """Consecutive entries of a line of a shard, which are in the object `name`. time_ms: of the last one that has a time."""

    first: LogIndex
    last: LogIndex
    name: str
    shard: ShardId
    line: int
    time_ms: int = 0

    def cut(self, pieces: list[Piece]) -> list[Run]:
        """These entries, out of everything that the object has."""
        found = []
        for part, runs in pieces:
            if (part.shard, part.line) == (self.shard, self.line) and part.first <= self.first and self.last <= part.last:
                for run in runs:
                    begin, end = max(0, self.first - run.first_index), self.last - run.first_index + 1
                    if begin < min(end, len(run.payloads)):
                        found.append(Run(LogIndex(run.first_index + begin), run.term, run.payloads[begin:end]))
                return found
        return found


class Division(NamedTuple):
    """How a shard began: entry `at` of another one split it off, with this interval of hashes."""

    shard: ShardId
    line: int
    at: LogIndex
    interval: Interval
    split: Split


@dataclass
class Line:
    """What an archive has of a shard since one recovery without a majority, or since its beginning: see `cluster.archive.logs`.

    recovered: the entries at which it was recovered until then. newest_ms: the time of the newest entry or base.
    """

    recovered: tuple[LogIndex, ...]
    bases: list[Base] = field(default_factory=list)
    stretches: list[Stretch] = field(default_factory=list)
    newest_ms: int = 0

    def chains(self) -> list[list[Stretch]]:
        """The entries without doubles. Between two chains, some are missing."""
        chains: list[list[Stretch]] = []
        for each in sorted(self.stretches):
            reached = chains[-1][-1].last if chains else LogIndex(-1)
            if each.first > reached + 1:
                chains.append([each])
            elif each.last > reached:
                chains[-1].append(each._replace(first=LogIndex(reached + 1)))
        return chains

    def doubles(self) -> Iterator[tuple[Stretch, Stretch]]:
        """Pairs of stretches that share entries, the first one begins earlier."""
        longest: Stretch | None = None
        for each in sorted(self.stretches):
            if longest is not None and each.first <= longest.last:
                yield longest, each
            if longest is None or each.last > longest.last:
                longest = each

    def later_than(self, time_ms: float) -> Stretch | None:
        """The first entries of which some are later."""
        return next((each for each in sorted(self.stretches) if each.time_ms > time_ms), None)

    def chain(self, until: LogIndex | None) -> list[Stretch]:
        """The consecutive entries that end with `until`, or with the newest one. Empty if it is not there."""
        chains = self.chains()
        if until is None:
            return chains[-1] if chains else []
        for chain in chains:
            if chain[0].first <= until <= chain[-1].last:
                return [each._replace(last=min(each.last, until)) for each in chain if each.first <= until]
        return []

    def base(self, begins: LogIndex | None, until: LogIndex | None, interval: Interval | None, at_ms: float) -> Base | None:
        """The newest base behind which no entry is missing, if there are entries from `begins` on.

        until: it must not contain later ones. at_ms: nor later commands; what is left of the entries may not show these.
        """
        fitting = [
            each
            for each in self.bases
            if (begins is None or each.name.point >= begins - 1)
            and (until is None or each.end.through <= until)
            and each.end.now_ms <= at_ms
            and each.covers(interval)
        ]
        return max(fitting, key=lambda each: each.name.point, default=None)


class Past(NamedTuple):
    """What a shard is restored from.

    base: None if the entries begin with the first one. entries: all behind the base, in order. recovered: see `Line`. last: no
    record and no entry is newer than this. later: how often the shard was recovered after that.
    """

    base: Base | None
    entries: list[Stretch]
    recovered: tuple[LogIndex, ...]
    last: LogIndex
    later: int = 0

    @property
    def point(self) -> LogIndex:
        """Replay begins behind this entry."""
        return LogIndex(0) if self.base is None else self.base.name.point

    def restored(self, number: int) -> tuple[LogIndex, ...]:
        """The recoveries when the cluster is restored for the `number`th time. Each restore counts once more than the last one,
        so that no two give a document the same epoch, nor one that it had in the lost cluster.
        """
        return (*self.recovered, *[LogIndex(self.last + each) for each in range(1, self.later + number + 1)])

    def recovered_by(self, index: LogIndex) -> tuple[LogIndex, ...]:
        """The recoveries up to this entry."""
        return tuple([each for each in self.recovered if each <= index])


_NOTHING = Line(())


def past_of(
    lines: Mapping[tuple[ShardId, int], Line],
    divisions: Mapping[ShardId, Division],
    shard: ShardId,
    cuts: Cuts = NO_CUTS,
    at_ms: float = math.inf,
    interval: Interval | None = None,
) -> Past:
    """at_ms: the moment of the cuts. interval: what the base must have, if that is more than the shard had in the end.

    Raises ArchiveDamaged if entries of the shard are missing, or if there was no such shard yet.
    """
    owner, number = shard, max([line for each, line in lines if each == shard], default=-1)
    while (
        number > 0
        and cuts.get((shard, number), INDEX_MAX) < lines[shard, number].recovered[-1]
        and (shard, number - 1) in lines
    ):
        number -= 1  # that recovery came later
    until = cuts.get((shard, number))
    division = divisions.get(shard)
    if comes_later(divisions, shard, cuts):
        raise ArchiveDamaged(f"shard {shard} was not split off yet", object=f"shard {shard}")
    if number < 0:
        if division is None:
            raise ArchiveDamaged(f"nothing of shard {shard} is in the archive", object=f"shard {shard}")
        owner, number, until, interval, _ = division
    recovered = tuple([index for index in lines[owner, number].recovered if until is None or index <= until])
    later = max([line for each, line in lines if each == owner]) - len(recovered)
    entries: list[Stretch] = []
    while True:
        line = lines.get((owner, number), _NOTHING)
        chain = line.chain(until)
        entries = chain + entries
        begins = chain[0].first if chain else None if until is None else LogIndex(until + 1)
        base = line.base(begins, until, interval, at_ms)
        if base is not None or begins == 1:
            break
        if begins is None:
            raise ArchiveDamaged(f"nothing of shard {shard} can be used", object=f"shard {shard}")
        until = LogIndex(begins - 1)
        division = divisions.get(owner)
        if division is not None and division.at == until:
            owner, number, interval = division.shard, division.line, interval or division.interval
        elif number:
            number -= 1
        else:
            raise ArchiveDamaged(f"shard {shard} lacks {_missing(line, until)}", object=f"shard {shard}")
    point = LogIndex(0) if base is None else base.name.point
    behind = [each._replace(first=max(each.first, LogIndex(point + 1))) for each in entries if each.last > point]
    newest = [each.last for each in behind[-1:]] + [point if base is None else base.end.through, *recovered]
    return Past(base, behind, recovered, max(newest), later)


def comes_later(divisions: Mapping[ShardId, Division], shard: ShardId, cuts: Cuts) -> bool:
    """Whether a shard was split off behind the cuts, or one from which it stems."""
    while (division := divisions.get(shard)) is not None:
        if cuts.get((division.shard, division.line), INDEX_MAX) < division.at:
            return True
        shard = division.shard
    return False


def _missing(line: Line, until: LogIndex) -> str:
    """Which entries up to `until` are missing."""
    known = [chain[-1].last for chain in line.chains()] + [base.name.point for base in line.bases]
    return f"the entries {max([each for each in known if each < until], default=0) + 1} to {until}"
