"""Finds out what an archive has of each shard: its bases, the entries behind them, and which objects are wrong.

Objects are read from the newest day back, until every shard was met and has a past without a gap
(`cluster.restore.restore_source`). An
archive grows by thousands of objects a day, and what is older than the newest bases is not needed for the newest moment. Where
clocks were wrong, the numbers of a node's objects show that an older day has newer entries.

Invariant: what is in the catalog was read, and its digest fits. An object that is missing, damaged or of another cluster is
named in `problems`, and nothing of it is used. Nodes may delete outdated objects meanwhile (`cluster.archive.retention`): that
is no problem.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache, partial
from itertools import groupby, pairwise, zip_longest
from typing import Any, NamedTuple, TypeVar

from cluster.archive.bases import BaseEnd, LastRow, Records, decode_code, decode_end, decode_files, decode_with_rows
from cluster.archive.files import decode_piece, parse_file_name
from cluster.archive.logs import LogPart, Piece, decode_log, part_of
from cluster.archive.names import BASES, CODE, DAY_MS, LOGS, BaseName, day_of, parse_base_name, parse_log_name
from cluster.archive.objects import ObjectGone, Objects, semantics_of
from cluster.archive.packs import Pack, decode_pack
from cluster.config import SHARDS_MAX
from cluster.errors import ArchiveDamaged
from cluster.ids import SYSTEM_SHARD, LogIndex, ShardId
from cluster.raft.lineage import Lineage
from cluster.raft.messages import Run
from cluster.restore.abandoned import AbandonedRun, abandoned_runs, is_same_entry
from cluster.restore.replayed import Heal, erasures_in, heals_in
from cluster.restore.reshipped import first_to_adopt, is_stranded
from cluster.restore.restore_source import (
    Base,
    Division,
    LogLineage,
    LogLineages,
    LogSegment,
    RestoreSource,
    entries_after,
    has_happened,
    lineage_at,
    past_of,
)
from cluster.shard.model.causes import causes_in, newest
from cluster.shard.model.entries import SEMANTICS, SPLIT_MARK, Isolation, decode_split, entry_time_ms
from cluster.storage.bundles import bundle_hash

Mapped = Callable[[Callable[[str], Any], Iterable[str]], Iterable[Any]]
"""`map`, or a function like it that works ahead in threads: most of the time goes by until a store answers."""
LOGS_KEPT = 8
"""Objects with log entries that stay in memory. Each has those of many shards, which are asked for one after the other."""
Content = TypeVar("Content")
_CODE_NAME = re.compile(r"code/[0-9a-f]{64}")


class StoredPiece(NamedTuple):
    """A piece of a large file. size: of the whole file. here: bytes of this piece."""

    hash: str
    number: int
    size: int
    here: int


class Archive:
    """The folder of one cluster in an object store. cluster: its id."""

    def __init__(self, objects: Objects, cluster: str, mapped: Mapped = map) -> None:
        self.cluster = cluster
        self.names = objects.names
        self._objects = objects
        self._mapped = mapped
        self._log = lru_cache(LOGS_KEPT)(lambda name: self.read(name, self._decode_log))

    def read(self, name: str, decode: Callable[[str, bytes], Content]) -> Content:
        """The content of an object. Raises ArchiveDamaged, also if this release is too old for it, and Unavailable."""
        body = self._objects.read(name)
        content = decode(name, body)
        if semantics_of(body) > SEMANTICS:
            raise ArchiveDamaged(f"{name} was written by a newer release of Moot, and needs that one", object=name)
        return content

    def each(
        self, names: Iterable[str], decode: Callable[[str, bytes], Content]
    ) -> Iterator[tuple[str, Content | ArchiveDamaged]]:
        """The names and contents of these objects, in this order. An error stands for an object that is missing or damaged."""

        def content(name: str) -> tuple[str, Content | ArchiveDamaged]:
            try:
                return name, self.read(name, decode)
            except ArchiveDamaged as error:
                return name, error

        return iter(self._mapped(content, names))

    def logs(self, names: Iterable[str]) -> Iterator[tuple[str, list[Piece] | ArchiveDamaged]]:
        """Objects with log entries, as `each` gives them."""
        return self.each(names, self._decode_log)

    def entries(self, segment: LogSegment) -> list[Run]:
        """The entries of a stretch. Raises ArchiveDamaged."""
        return segment.cut(self._log(segment.name))

    def records(self, base: Base) -> Iterator[tuple[str, Records | ArchiveDamaged]]:
        """The objects of a base, as `each` gives them."""
        for name, content in self.with_rows(base):
            yield name, content if isinstance(content, ArchiveDamaged) else content[0]

    def with_rows(self, base: Base) -> Iterator[tuple[str, tuple[Records, list[LastRow]] | ArchiveDamaged]]:
        """The same with the last commands of the documents."""
        numbers = {base.name.records(number): number for number in range(base.end.objects)}
        return self.each(numbers, lambda name, body: decode_with_rows(body, self.cluster, base.name, numbers[name]))

    def packs(self, names: Iterable[str]) -> Iterator[tuple[str, Pack | ArchiveDamaged]]:
        """Documents that nobody used, as `each` gives them."""
        return self.each(names, lambda name, body: decode_pack(name, body, self.cluster))

    def files(self, names: Iterable[str]) -> Iterator[tuple[str, StoredPiece | ArchiveDamaged]]:
        """What there is of large files, as `each` gives it."""
        return self.each(names, self._decode_file)

    def named_files(self, base: Base) -> set[str]:
        """The hashes of the large files that the documents of a base name. Raises ArchiveDamaged."""
        return self.read(base.name.end, lambda name, body: decode_files(body, self.cluster, base.name))

    @property
    def codes(self) -> set[bytes]:
        """The hashes of all code in the archive."""
        return {bytes.fromhex(name.removeprefix(CODE)) for name in self.names(CODE) if _CODE_NAME.fullmatch(name)}

    def bundles(self, names: Iterable[str]) -> Iterator[tuple[str, bytes | ArchiveDamaged]]:
        """Code, as `each` gives it. It has the hash that its name says."""
        return self.each(names, self._decode_bundle)

    def _decode_log(self, name: str, body: bytes) -> list[Piece]:
        return decode_log(name, body, self.cluster)

    def _decode_file(self, name: str, body: bytes) -> StoredPiece:
        file = parse_file_name(name)
        if file is None:
            raise ArchiveDamaged(f"{name} is no name that a node gives", object=name)
        piece = decode_piece(name, body, self.cluster, file.hash, file.number)
        return StoredPiece(file.hash, file.number, piece.size, sum(map(len, piece.parts)))

    def _decode_bundle(self, name: str, body: bytes) -> bytes:
        if not _CODE_NAME.fullmatch(name):
            raise ArchiveDamaged(f"{name} is no name that a node gives", object=name)
        code_hash = bytes.fromhex(name.removeprefix(CODE))
        bundle = decode_code(body, self.cluster, code_hash)
        if bundle_hash(bundle) != code_hash:
            raise ArchiveDamaged(f"{name} has other code than its name says", object=name)
        return bundle


def sound(contents: Iterable[tuple[str, Content | ArchiveDamaged]]) -> Iterator[tuple[str, Content]]:
    """What `Archive.each` gives, if there is nothing wrong with it. Raises ArchiveDamaged at the first error."""
    for name, content in contents:
        if isinstance(content, ArchiveDamaged):
            raise content
        yield name, content


@dataclass
class Catalog:
    """lines: what there is, by shard and line. divisions: all splits in any line, by their child. problems: what is
    wrong with an object, by its name. since: log objects were read from this day on. whole: there are no older ones.

    files, file_bytes: how many large files are complete, if all objects were read.

    at_ms: the moment that is to be restored, Unix milliseconds; infinite for the newest one. cuts: where each line ends then.
    mapped: the shards of that moment, when a plan has found them.
    """

    lines: LogLineages = field(default_factory=LogLineages)
    divisions: dict[ShardId, list[Division]] = field(default_factory=dict)
    problems: dict[str, str] = field(default_factory=dict)
    since: str = ""
    whole: bool = True
    files: int = 0
    file_bytes: int = 0
    at_ms: float = math.inf
    cuts: dict[tuple[ShardId, int], LogIndex] = field(default_factory=dict)
    mapped: list[ShardId] = field(default_factory=list)
    files_unarchived: int = 0
    """How many files the replayed commands bring that the archive lacks, once a plan was checked."""
    heals: dict[tuple[ShardId, int], set[Heal]] = field(default_factory=dict)
    """By shard and line."""
    abandoned: dict[ShardId, list[AbandonedRun]] = field(default_factory=dict)
    """By shard, the runs that were abandoned until `at_ms`."""
    before_gaps: dict[ShardId, int] = field(default_factory=dict)
    """The shards that end earlier because of a gap (`cluster.restore.gaps`), each with the time of its last command."""
    disregarded: dict[ShardId, list[Division]] = field(default_factory=dict)
    """All splits of the children of which `divisions` lacks some, until the cuts are reset."""

    @property
    def shards(self) -> Sequence[int]:
        """All shards of the cluster. Without a plan that is a guess: none ever ends, and their ids rise one by one, except for
        a jump after a recovery. But an earlier moment lacks later ones, and a restore may have left out a split.
        """
        if self.mapped:
            return self.mapped
        known = sorted({shard for shard, _ in self.lines} | self.divisions.keys())
        steps = pairwise([-1, *known])
        return [each for low, high in steps for each in range(low + 1 if high - low <= SHARDS_MAX else high, high + 1)]

    @property
    def highest_line(self) -> int:
        """The highest line of any shard, also if it began after the moment that is restored."""
        return self.lines.highest

    def pasts(self) -> tuple[dict[ShardId, RestoreSource], dict[ShardId, str]]:
        """What each shard is restored from; and of the others, why they cannot be."""
        found, missing = {}, {}
        for shard in map(ShardId, self.shards):
            try:
                found[shard] = past_of(self.lines, self.divisions, shard, self.cuts, self.at_ms)
            except ArchiveDamaged as error:
                missing[shard] = error.message
        return found, missing

    @property
    def splits(self) -> dict[ShardId, Division]:
        """By child, the splits that the restored histories have: none that a recovery has lost, and none after the cuts."""
        return {
            child: each
            for child, divisions in self.divisions.items()
            for each in sorted(divisions, key=lambda each: each.line)
            if has_happened(self.lines, self.divisions, each, self.cuts)
        }

    @property
    def gaps(self) -> list[str]:
        """Which entries are missing between others. A newer base may make up for them.

        What is older than all bases of its shard is outdated, and may be deleted in part.
        """
        found = []
        bases = [base.name for line in self.lines.values() for base in line.bases]
        oldest = {base.shard: (base.line, base.point) for base in sorted(bases, reverse=True)}
        for (shard, number), line in sorted(self.lines.items()):
            for before, after in pairwise(line.chains()):
                if (number, after[0].first - 1) > oldest.get(shard, (0, 0)):
                    found.append(f"shard {shard} lacks the entries {before[-1].last + 1} to {after[0].first - 1}")
        return found

    @property
    def newest_ms(self) -> int:
        """The time of the newest command that is restored, Unix milliseconds; 0 if there is none."""
        return int(min(self.at_ms, max([line.newest_ms for line in self.lines.values()], default=0)))

    @property
    def begins_ms(self) -> int:
        """From this time on every shard can be restored from its bases, Unix milliseconds; 0 if there are none."""
        bases: dict[ShardId, list[Base]] = {}
        for _, line in sorted(self.lines.items()):
            for base in sorted(line.bases):
                bases.setdefault(base.name.shard, []).append(base)
        return max([_reached_ms(each) for each in bases.values()], default=0)

    def inherited_isolations(self, shard: ShardId, past: RestoreSource) -> list[Isolation]:
        """The unsafe isolations of commands that a shard's past has from its ancestors. An ancestor may have logged them after
        the split. Those that a recovery of the ancestor has lost do not count.
        """
        found = []
        for segment in past.entries:
            for each in self.abandoned.get(segment.shard, ()) if segment.shard != shard else ():
                index, kept = each.isolation.index, lineage_at(self.lines, self.divisions, each.shard, self.cuts)
                if segment.first <= index <= segment.last and kept is not None and kept.includes(each.line, each.until):
                    logged_in = self.lines[segment.shard, segment.line].lineage.until(index).line
                    if kept.includes(logged_in, index):
                        found.append(each.isolation)
        return found

    def cuts_to_end(self, shard: ShardId, lineage: Lineage, end: LogIndex) -> dict[tuple[ShardId, int], LogIndex]:
        """The cuts that make a shard end with this entry of this history, unless it already ends earlier."""
        cuts, first = {}, lineage.until(end).line
        for number, line in self.lines.of(shard).items():
            if number >= first:
                abandoned = number not in (0, *lineage.numbers)
                is_base = any(each.name.point == each.end.through == end for each in line.sources)  # it needs no log
                archived = end if is_base else max([each.last for each in line.segments], default=end)
                cut = LogIndex(0) if abandoned else min(end, archived)
                cuts[shard, number] = min(cut, self.cuts.get((shard, number), cut))
        return cuts

    def disregard_cut_splits(self, child: ShardId) -> None:
        """Treat the splits of a child that lie after the cuts as if they had not arrived. No past contains their entries."""
        known = self.divisions[child]
        kept = [
            each
            for each in known
            if each.at <= self.cuts.get((each.shard, each.line), each.at)
            and lineage_at(self.lines, self.divisions, each.shard, self.cuts) is not None
        ]
        self.disregarded = {child: known} | self.disregarded
        self.divisions = {shard: splits for shard, splits in (self.divisions | {child: kept}).items() if splits}

    def note_later_recovery(self, shard: ShardId, last: LogIndex) -> None:
        """After the moment that is restored, a shard went on from a log that ended with `last`. If the line before has more
        than that log, or commands after the moment, the shard ends in that line.
        """
        lines = {(shard, number): line for number, line in sorted(self.lines.of(shard).items())}
        later = {key: line for key, line in lines.items() if line.lineage.fork > last and not self._has_begun(line.lineage)}
        before = [line for key, line in lines.items() if key not in later]
        if before and any(each.last > last or each.time_ms > self.at_ms for each in before[-1].segments):
            for key, line in later.items():
                self.cuts[key] = min(self.cuts.get(key, last), LogIndex(line.lineage.fork - 1))

    def _has_begun(self, lineage: Lineage) -> bool:
        """Whether the number of a line shows that it began before the moment. An abandoned line can have a later fork than the
        one that replaced it.
        """
        return len(lineage.lines) == len(lineage.forks) and (lineage.line + 1) * 1000 <= self.at_ms

    def exclude(self, base: Base) -> None:
        """Let no later plan begin with this base (`cluster.restore.fallback`)."""
        self.lines[base.name.shard, base.name.line].excluded.add(base.name)

    def note_wrong(self, name: str, error: ArchiveDamaged) -> None:
        """An object cannot be used. If it is gone since it was listed, it was outdated."""
        if not isinstance(error, ObjectGone):
            self.problems[name] = error.message


def _reached_ms(bases: list[Base]) -> int:
    """When a shard had all entries that its first base has: at the latest when another base was begun behind them."""
    through = (bases[0].name.line, bases[0].end.through)
    return next((each.end.now_ms for each in bases if (each.name.line, each.name.point) >= through), bases[-1].end.now_ms)


def read_catalog(archive: Archive, *, whole: bool = False, at_ms: float = math.inf) -> Catalog:
    """Read what is needed to restore the newest moment, or the one at `at_ms`. whole: read all log entries.

    Raises ArchiveDamaged if an object changes meanwhile, and Unavailable.
    """
    catalog = Catalog(at_ms=at_ms)
    _read_bases(archive, catalog)
    names = [name for name in archive.names(LOGS) if _is_log(name, catalog)]
    _note_missing(names, catalog)
    enough = False
    for day, named in reversed([(day, list(named)) for day, named in groupby(names, _day_of)]):
        if enough and not whole and not _hides_newer(names, day):
            catalog.whole = False
            break
        enough = _is_enough(catalog)  # one day more: the clocks of two nodes differ at midnight
        for name, pieces in archive.logs(named):
            if isinstance(pieces, ArchiveDamaged):
                catalog.note_wrong(name, pieces)
            else:
                _note_log(catalog, name, pieces)
        catalog.since = day
    _compare_doubles(archive, catalog)
    _settle_reshipped(archive, catalog)
    reset_cuts(archive, catalog)
    return catalog


def reset_cuts(archive: Archive, catalog: Catalog) -> None:
    """End each line at the catalog's moment, and forget what an earlier plan has decided. Raises ArchiveDamaged."""
    catalog.cuts, catalog.mapped, catalog.before_gaps = {}, [], {}
    catalog.divisions, catalog.disregarded = catalog.divisions | catalog.disregarded, {}
    _cut(catalog, lambda later: _last_until(archive.entries(later), catalog.at_ms))


def _is_log(name: str, catalog: Catalog) -> bool:
    if parse_log_name(name) is None:
        catalog.problems[name] = f"{name} is no name that a node gives"
        return False
    return True


def _note_missing(names: list[str], catalog: Catalog) -> None:
    """A node numbers its objects without a gap. So a missing one is noticed even if nothing follows its entries.

    That is so for those since the day before the newest base, which are never outdated. What is missing before shows in the
    entries, because leaders have told since then how far each shard is.
    """
    based_ms = max([base.end.now_ms for line in catalog.lines.values() for base in line.bases], default=0)
    recent = day_of(based_ms - DAY_MS)
    known = [(found, name) for name in names if (found := parse_log_name(name)) and found.day >= recent]
    numbered = sorted([(found.node, found.boot, found.number, name) for found, name in known])
    for (*writer, before, _), (*other, number, name) in pairwise(numbered):
        if writer == other and number > before + 1:
            catalog.problems[name] = f"{name} follows number {before}: what was between them is missing"


def _day_of(name: str) -> str:
    return name.split("/")[1]


def _hides_newer(names: list[str], day: str) -> bool:
    """Whether some node wrote an object up to this day after one of a later day, because clocks were wrong."""
    written = sorted([(found.node, found.boot, found.number, found.day) for name in names if (found := parse_log_name(name))])
    return any(one[0] == other[0] and other[-1] <= day < one[-1] for one, other in pairwise(written))


def _is_enough(catalog: Catalog) -> bool:
    """Whether every shard has a past, up to the last entry that its leader has told, and no older entry can be too late."""
    if catalog.at_ms < math.inf and catalog.since >= day_of(catalog.at_ms):
        return False
    if catalog.at_ms < math.inf and not all(line.segments for line in catalog.lines.values()):
        return False  # the moment may be in a line that ended days ago
    if any(line.ends_before_fork for line in catalog.lines.values()):
        return False  # the earlier line may have more, and have ended days ago
    met = {shard for (shard, _), line in catalog.lines.items() if line.segments}
    _cut(catalog, lambda later: LogIndex(later.first - 1))  # the exact place does not matter here
    return bool(met) and met.issuperset(catalog.shards) and not catalog.pasts()[1]


def _cut(catalog: Catalog, last_in: Callable[[LogSegment], LogIndex]) -> None:
    """Note where each line ends at the moment that is to be restored. last_in: looks for that in entries of which some are
    later.
    """
    if catalog.at_ms == math.inf:
        return
    for key, line in catalog.lines.items():
        later = line.later_than(catalog.at_ms)
        if line.segments:
            catalog.cuts[key] = max([each.last for each in line.segments]) if later is None else last_in(later)


# -- bases -------------------------------------------------------------------------------------------------------------------


def _read_bases(archive: Archive, catalog: Catalog) -> None:
    """Note the complete bases. Those without an end were never finished."""
    stored: dict[BaseName, set[str]] = {}
    for name in archive.names(BASES):
        base = parse_base_name(name)
        if base is None:
            catalog.problems[name] = f"{name} is no name that a node gives"
        else:
            stored.setdefault(base, set()).add(name)
    ends = {base.end: base for base, names in stored.items() if base.end in names}
    for name, end in archive.each(ends, lambda name, body: _complete(body, archive.cluster, ends[name], stored[ends[name]])):
        if isinstance(end, ArchiveDamaged):
            catalog.note_wrong(name, end)
        else:
            line = catalog.lines.add(ends[name].shard, end.lineage)
            line.bases.append(Base(ends[name], end))
            line.newest_ms = max(line.newest_ms, end.now_ms)


def _complete(body: bytes, cluster: str, base: BaseName, names: set[str]) -> BaseEnd:
    """The end of a base. Raises ArchiveDamaged if something of it is missing."""
    end = decode_end(body, cluster, base)
    if end.lineage.line != base.line:
        raise ArchiveDamaged(f"{base.end} is of line {end.lineage.line}", object=base.end)
    for number in range(end.objects):
        if base.records(number) not in names:
            raise ArchiveDamaged(f"{base.records(number)} is missing", object=base.records(number))
    return end


# -- entries -----------------------------------------------------------------------------------------------------------------


def _note_log(catalog: Catalog, name: str, pieces: list[Piece]) -> None:
    for part, runs in pieces:
        line = catalog.lines.add(part.shard, part.lineage)
        time_ms = _time_ms(runs)
        causes = newest([cause for run in runs for payload in run.payloads for cause in causes_in(payload)])
        erasures = tuple([each for run in runs for each in erasures_in(run)])
        line.segments.append(LogSegment(part.first, part.last, name, part.shard, part.line, time_ms, tuple(causes), erasures))
        line.newest_ms = max(line.newest_ms, time_ms)
        for run in runs:
            first, last = line.terms.get(run.term, (run.first_index, run.last_index))
            line.terms[run.term] = min(first, run.first_index), max(last, run.last_index)
            _note_divisions(catalog, part, run)
            _note_abandoned(catalog, part, run)
            for heal in heals_in(run):
                catalog.heals.setdefault((part.shard, part.line), set()).add(heal)


def _note_abandoned(catalog: Catalog, part: LogPart, run: Run) -> None:
    for abandoned in abandoned_runs(part, run):
        if abandoned.time_ms <= catalog.at_ms:
            catalog.abandoned.setdefault(part.shard, []).append(abandoned)
            for line in catalog.lines.values():
                line.bases = [base for base in line.bases if not abandoned.taints(*base)]


def _time_ms(runs: list[Run]) -> int:
    """The time of the last entry that has one; 0 if none has."""
    for run in reversed(runs):
        for payload in reversed(run.payloads):
            if payload and payload[0] != SPLIT_MARK:
                return entry_time_ms(payload)
    return 0


def _last_until(runs: list[Run], at_ms: float) -> LogIndex:
    """The last of these entries that is not later. If all are, the one before them."""
    for run in runs:
        for place, payload in enumerate(run.payloads):
            if payload and payload[0] != SPLIT_MARK and entry_time_ms(payload) > at_ms:
                return LogIndex(run.first_index + place - 1)
    raise AssertionError("the last one is later")


def _note_divisions(catalog: Catalog, part: LogPart, run: Run) -> None:
    if min(run.payloads)[:1] > bytes([SPLIT_MARK]):
        return  # the common case: one comparison per entry, in C
    for place, payload in enumerate(run.payloads):
        if payload and payload[0] == SPLIT_MARK:
            entry = decode_split(payload)
            if entry.split.shard != part.shard:
                continue  # this shard was restored from the log of the one that was split
            at, interval = LogIndex(run.first_index + place), (entry.split.at, entry.end)
            born = entry.configuration.lineage if entry.configuration.voters else None
            found = Division(part.shard, part.lineage, at, interval, entry.split, born)
            known = catalog.divisions.setdefault(entry.split.child, [])
            if found not in known:
                known.append(found)


def _compare_doubles(archive: Archive, catalog: Catalog) -> None:
    """A new leader ships some entries again. If they are others, two clusters wrote here, and neither object is used."""
    for line in catalog.lines.values():
        for one, other in line.doubles():
            first, last = other.first, min(one.last, other.last)
            with suppress(ObjectGone):
                pairs = zip_longest(_each(archive, one, first, last), _each(archive, other, first, last), fillvalue=(0, b""))
                if not all(left[0] == right[0] and is_same_entry(left[1], right[1]) for left, right in pairs):
                    what = f"{one.name} and {other.name} have different entries {first} to {last} of shard {one.shard}"
                    catalog.problems[one.name] = catalog.problems[other.name] = what
                    line.segments = [each for each in line.segments if each not in (one, other)]


def _settle_reshipped(archive: Archive, catalog: Catalog) -> None:
    """Take the entries out of each line whose log ends before its fork, and give the earlier line those that continue it."""
    lines = catalog.lines
    for shard, number in sorted(lines, key=lambda key: (key[1], key[0])):
        line = lines[shard, number]
        if not is_stranded(lines, shard, line):
            continue
        first = first_to_adopt(lines, catalog.divisions, shard, line, partial(_is_of_ancestor, archive, lines, shard, line))
        earlier, adopted = line.lineage.until(line.logged), [] if first is None else entries_after(line.segments, first - 1)
        _forget_entries(catalog, shard, line)
        for each in adopted:
            with suppress(ObjectGone):
                _note_log(catalog, each.name, [(part_of(shard, earlier, each.first, each.last), archive.entries(each))])


def _is_of_ancestor(archive: Archive, lines: LogLineages, shard: ShardId, line: LogLineage) -> bool:
    """Whether an older shard has the same entry as the last one of a line."""
    index = line.logged

    def entries(of: LogLineage) -> Iterator[tuple[int, bytes]]:
        for segment in [each for each in of.segments if each.first <= index <= each.last][:1]:
            with suppress(ObjectGone):
                yield from _each(archive, segment, index, index)

    others = [entry for (older, _), other in lines.items() if SYSTEM_SHARD < older < shard for entry in entries(other)]
    return any(own[0] == term and is_same_entry(own[1], payload) for own in entries(line) for term, payload in others)


def _forget_entries(catalog: Catalog, shard: ShardId, line: LogLineage) -> None:
    """Undo `_note_log` for a line. Its isolations stay: they are noted in the lines of their entries."""
    key = shard, line.lineage.line
    line.segments, line.terms = [], {}
    line.newest_ms = max([each.end.now_ms for each in line.bases], default=0)
    if not line.bases:
        catalog.lines.remove(*key)
    catalog.heals.pop(key, None)
    kept = {child: [each for each in known if (each.shard, each.line) != key] for child, known in catalog.divisions.items()}
    catalog.divisions = {child: known for child, known in kept.items() if known}


def _each(archive: Archive, segment: LogSegment, first: LogIndex, last: LogIndex) -> Iterator[tuple[int, bytes]]:
    for run in archive.entries(segment._replace(first=first, last=last)):
        for payload in run.payloads:
            yield run.term, payload
