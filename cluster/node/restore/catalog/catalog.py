"""Builds the catalog of an archive: each shard's bases and log entries, and the objects that are unusable.

An archive grows by thousands of objects a day, and the latest state needs nothing older than the newest bases. Log objects are
therefore read backwards, a day at a time, until every shard has a restore source without a gap
(`cluster.node.restore.catalog.source`). If clocks were wrong, the sequence numbers of a node's objects, or the contents of the
last unread one, reveal that an older day contains newer entries.

Invariant: everything in the catalog has been read and matches its digest. An object that is missing, corrupt or from another
cluster is listed in `problems` and is not used. An object that retention deletes concurrently
(`cluster.shard.archive.retention`) does not count as a problem.
"""

from __future__ import annotations

import math
import re
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import lru_cache, partial
from itertools import groupby, pairwise, zip_longest
from typing import Any, NamedTuple, TypeVar

from cluster.errors import ArchiveDamaged
from cluster.foundation.config import SHARDS_MAX
from cluster.ids import SYSTEM_SHARD, LogIndex, NodeId, ShardId
from cluster.node.restore.catalog.abandoned import AbandonedRun, abandoned_runs, is_same_entry
from cluster.node.restore.catalog.log_dates import misdated_nodes
from cluster.node.restore.catalog.replayed import Heal, erasures_in, heals_in
from cluster.node.restore.catalog.source import (
    ArchivedSplit,
    ArchivedSplits,
    Base,
    Cuts,
    LogLineage,
    LogLineages,
    LogSegment,
    RestoreSource,
    entries_after,
    forks_before_split,
    has_happened,
    lineage_at,
    may_overwrite,
    source_of,
)
from cluster.node.restore.catalog.stranded_timelines import continues, detached_prefix, first_to_adopt, is_stranded
from cluster.raft.lineage import Lineage
from cluster.raft.messages import Run
from cluster.shard.archive.bases import BaseEnd, LastRow, Records, decode_code, decode_end, decode_files, decode_with_rows
from cluster.shard.archive.files import decode_piece, parse_file_name
from cluster.shard.archive.logs import LogPart, Piece, decode_log, part_of
from cluster.shard.archive.names import BASES, CODE, DAY_MS, FILES, LOGS, BaseName, day_of, parse_base_name, parse_log_name
from cluster.shard.archive.objects import ObjectGone, ObjectReader, semantics_of
from cluster.shard.archive.packs import Pack, decode_pack
from cluster.shard.model.causes import causes_in, newest
from cluster.shard.model.entries import SEMANTICS, SPLIT_MARK, Isolation, decode_split, entry_time_ms
from cluster.shard.storage.bundles import bundle_hash

MapFunction = Callable[[Callable[[str], Any], Iterable[str]], Iterable[Any]]
"""`map`, or an equivalent that prefetches in threads to hide the latency of the store."""
LOGS_KEPT = 8
"""The number of decoded log objects to cache. Each holds entries of many shards, which are requested sequentially."""
Content = TypeVar("Content")
_CODE_NAME = re.compile(r"code/[0-9a-f]{64}")


class StoredPiece(NamedTuple):
    """A summary of one archived piece of a large file.

    size: the size of the whole file.
    here: the size of this piece.
    """

    hash: str
    number: int
    size: int
    here: int


class Archive:
    """A reader that fetches, validates and decodes the archived objects of one cluster.

    cluster: the id of the cluster.
    """

    def __init__(self, objects: ObjectReader, cluster: str, mapped: MapFunction = map) -> None:
        self.cluster = cluster
        self.names = objects.names
        self._objects = objects
        self._mapped = mapped
        archive = weakref.proxy(self)  # a reference cycle would keep the cached logs in memory
        self._log: Callable[[str], list[Piece]] = lru_cache(LOGS_KEPT)(lambda name: archive.read(name, archive._decode_log))

    def read(self, name: str, decode: Callable[[str, bytes], Content]) -> Content:
        """Read and decode an object. Raises Unavailable, and ArchiveDamaged if it is unusable or needs a newer release."""
        body = self._objects.read(name)
        content = decode(name, body)
        if semantics_of(body) > SEMANTICS:
            raise ArchiveDamaged(
                f"{name} was written by a newer release of Moot and can be read only with that release", object=name
            )
        return content

    def each(
        self, names: Iterable[str], decode: Callable[[str, bytes], Content]
    ) -> Iterator[tuple[str, Content | ArchiveDamaged]]:
        """Yield the name and content of each object, in order. A missing or corrupt object yields an error as its content."""

        def content(name: str) -> tuple[str, Content | ArchiveDamaged]:
            try:
                return name, self.read(name, decode)
            except ArchiveDamaged as error:
                return name, error

        return iter(self._mapped(content, names))

    def logs(self, names: Iterable[str]) -> Iterator[tuple[str, list[Piece] | ArchiveDamaged]]:
        """Read log objects, like `each`."""
        return self.each(names, self._decode_log)

    def entries(self, segment: LogSegment) -> list[Run]:
        """Return the entries of a log segment. Raises ArchiveDamaged."""
        return segment.cut(self._log(segment.name))

    def records(self, base: Base) -> Iterator[tuple[str, Records | ArchiveDamaged]]:
        """Read the checkpoint objects of a base, like `each`."""
        for name, content in self.with_rows(base):
            yield name, content if isinstance(content, ArchiveDamaged) else content[0]

    def with_rows(self, base: Base) -> Iterator[tuple[str, tuple[Records, list[LastRow]] | ArchiveDamaged]]:
        """Like `records`, but include the last history row of each document."""
        numbers = {base.name.records(number): number for number in range(base.end.objects)}
        return self.each(numbers, lambda name, body: decode_with_rows(body, self.cluster, base.name, numbers[name]))

    def packs(self, names: Iterable[str]) -> Iterator[tuple[str, Pack | ArchiveDamaged]]:
        """Read packs of cold documents, like `each`."""
        return self.each(names, lambda name, body: decode_pack(name, body, self.cluster))

    def files(self, names: Iterable[str]) -> Iterator[tuple[str, StoredPiece | ArchiveDamaged]]:
        """Read and summarize pieces of large files, like `each`."""
        return self.each(names, self._decode_file)

    def file_sizes(self) -> dict[str, int]:
        """List the pieces of all large files, each with its stored size. Raises Unavailable."""
        return self._objects.sizes(FILES)

    def named_files(self, base: Base) -> set[str]:
        """Return the hashes of the large files that the documents of a base reference. Raises ArchiveDamaged."""
        return self.read(base.name.end, lambda name, body: decode_files(body, self.cluster, base.name))

    @property
    def codes(self) -> set[bytes]:
        """The hashes of all bundles in the archive."""
        return {bytes.fromhex(name.removeprefix(CODE)) for name in self.names(CODE) if _CODE_NAME.fullmatch(name)}

    def bundles(self, names: Iterable[str]) -> Iterator[tuple[str, bytes | ArchiveDamaged]]:
        """Read bundles, like `each`, and verify each against the hash in its name."""
        return self.each(names, self._decode_bundle)

    def _decode_log(self, name: str, body: bytes) -> list[Piece]:
        return decode_log(name, body, self.cluster)

    def _decode_file(self, name: str, body: bytes) -> StoredPiece:
        file = parse_file_name(name)
        if file is None:
            raise ArchiveDamaged(f"{name} is not a valid name for an archive object", object=name)
        piece = decode_piece(name, body, self.cluster, file.hash, file.number)
        return StoredPiece(file.hash, file.number, piece.size, sum(map(len, piece.parts)))

    def _decode_bundle(self, name: str, body: bytes) -> bytes:
        if not _CODE_NAME.fullmatch(name):
            raise ArchiveDamaged(f"{name} is not a valid name for an archive object", object=name)
        code_hash = bytes.fromhex(name.removeprefix(CODE))
        bundle = decode_code(body, self.cluster, code_hash)
        if bundle_hash(bundle) != code_hash:
            raise ArchiveDamaged(f"{name} does not match the code hash in its name", object=name)
        return bundle


def sound(contents: Iterable[tuple[str, Content | ArchiveDamaged]]) -> Iterator[tuple[str, Content]]:
    """Pass through the results of `Archive.each`, but raise ArchiveDamaged at the first error."""
    for name, content in contents:
        if isinstance(content, ArchiveDamaged):
            raise content
        yield name, content


def errors_in(contents: Iterable[tuple[str, object]]) -> dict[str, ArchiveDamaged]:
    """Return the errors among the results of `Archive.each`, by object name."""
    return {name: content for name, content in contents if isinstance(content, ArchiveDamaged)}


def describe_misnamed(names: Iterable[str]) -> dict[str, str]:
    """Return the problem of each of these objects, whose names are invalid."""
    return {name: f"{name} is not a valid name for an archive object" for name in names}


@dataclass(frozen=True)
class Catalog:
    """An index of an archive's contents, together with the last entry to restore for each shard.

    A catalog is immutable. Each pass of the planner returns a new one, so the planner backtracks by using an earlier one.

    timelines: the archived bases and entries, by shard and timeline.
    divisions: the shard splits in all timelines, by child shard.
    problems: a description of the fault of each unusable object, by object name.
    since: the oldest day whose log objects were read.
    whole: whether all log objects were read.
    files, file_bytes: the number and total size of the complete large files. Set only when all objects were read.
    at_ms: the target time of the restore in Unix milliseconds, or infinity for the latest state.
    cuts: the last entry to restore in each timeline.
    mapped: the shards that exist at the target time. Empty until a restore plan has determined them.
    """

    timelines: LogLineages = field(default_factory=LogLineages)
    divisions: ArchivedSplits = field(default_factory=dict)
    problems: Mapping[str, str] = field(default_factory=dict)
    since: str = ""
    whole: bool = True
    files: int = 0
    file_bytes: int = 0
    at_ms: float = math.inf
    cuts: Cuts = field(default_factory=dict)
    mapped: Sequence[ShardId] = ()
    files_unarchived: int = 0
    """The number of files that replayed commands upload and that are not in the archive. Set when a plan is checked."""
    base_timelines: Set[tuple[ShardId, int]] = frozenset()
    """The shard and timeline of each listed base, even an unfinished or unreadable one."""
    disputed: Set[str] = frozenset()
    """The log objects that disagree with another on a shard's entries. Their entries of other shards are still used."""
    after_gaps: Set[str] = frozenset()
    """The readable log objects that are in `problems` because their predecessors are missing."""
    misdated: Set[NodeId] = frozenset()
    """The nodes whose log objects may be newer than their dates. Set only if reading the catalog found problems."""
    vanished: Set[str] = frozenset()
    """The objects that were listed, but not found when they were read."""
    heals: Mapping[tuple[ShardId, int], Set[Heal]] = field(default_factory=dict)
    """The archived heals, by shard and timeline."""
    abandoned: Mapping[ShardId, Sequence[AbandonedRun]] = field(default_factory=dict)
    """By shard, the log ranges that unsafe isolations abandoned up to `at_ms`."""
    before_gaps: Mapping[ShardId, int] = field(default_factory=dict)
    """The shards that end early because of a gap (`cluster.node.restore.planning.gaps`), each with the time of its last
    command.
    """
    disregarded: ArchivedSplits = field(default_factory=dict)
    """The original splits of each child for which some were removed from `divisions`."""
    before_splits: Sequence[tuple[ShardId, RestoreSource]] = ()
    """Earlier sources of shards, from which the current plan restores only ranges that were split off in a gap."""

    @property
    def shards(self) -> Sequence[int]:
        """All shards of the cluster.

        Without a plan this is an estimate, based on the fact that shards are never removed and have consecutive ids, except for
        a jump after a recovery. It can be wrong because a shard may be newer than the target time, or an earlier restore may
        have undone a split.
        """
        if self.mapped:
            return self.mapped
        known = sorted({shard for shard, _ in self.timelines} | self.divisions.keys())
        steps = pairwise([-1, *known])
        return [each for low, high in steps for each in range(low + 1 if high - low <= SHARDS_MAX else high, high + 1)]

    @property
    def highest_timeline(self) -> int:
        """The highest timeline number of any shard, including timelines that began after the target time."""
        return self.timelines.highest

    def sources(self) -> tuple[dict[ShardId, RestoreSource], dict[ShardId, str]]:
        """Return the restore source of each restorable shard, and the reason why each other shard has none."""
        found = {}
        missing = {}
        for shard in map(ShardId, self.shards):
            try:
                found[shard] = source_of(self.timelines, self.divisions, shard, self.cuts, self.at_ms)
            except ArchiveDamaged as error:
                missing[shard] = error.message
        return found, missing

    @property
    def splits(self) -> dict[ShardId, ArchivedSplit]:
        """The splits in the restored histories, by child. Excludes splits that a recovery lost or that follow the cuts."""
        return {
            child: each
            for child, divisions in self.divisions.items()
            for each in sorted(divisions, key=lambda each: each.timeline)
            if has_happened(self.timelines, self.divisions, each, self.cuts)
        }

    @property
    def gaps(self) -> list[str]:
        """Descriptions of the gaps in the archived logs. A newer base may make a gap harmless.

        Gaps before a shard's oldest base are not reported, because retention may have deleted those entries.
        """
        found = []
        bases = [base.name for timeline in self.timelines.values() for base in timeline.bases]
        oldest = {base.shard: (base.timeline, base.point) for base in sorted(bases, reverse=True)}
        for (shard, number), timeline in sorted(self.timelines.items()):
            for before, after in pairwise(timeline.chains()):
                if (number, after[0].first - 1) > oldest.get(shard, (0, 0)):
                    found.append(f"shard {shard} is missing entries {before[-1].last + 1} to {after[0].first - 1}")
        return found

    @property
    def newest_ms(self) -> int:
        """The time of the newest restored command in Unix milliseconds, or 0 if there is none."""
        return int(min(self.at_ms, max([timeline.newest_ms for timeline in self.timelines.values()], default=0)))

    @property
    def begins_ms(self) -> int:
        """The earliest time to which every shard can be restored from its bases, in Unix milliseconds; 0 without bases."""
        bases: dict[ShardId, list[Base]] = {}
        for _, timeline in sorted(self.timelines.items()):
            for base in sorted(timeline.bases):
                bases.setdefault(base.name.shard, []).append(base)
        return max([_reached_ms(each) for each in bases.values()], default=0)

    def inherited_isolations(self, shard: ShardId, source: RestoreSource) -> list[Isolation]:
        """Return the unsafe isolations of commands that a shard's restore source inherits from its ancestors.

        An ancestor may have logged them after the split. Isolations that a recovery of the ancestor lost are excluded.
        """
        found = []
        for segment in source.entries:
            if segment.shard == shard:
                continue
            for each in self.abandoned.get(segment.shard, ()):
                index = each.isolation.index
                kept = lineage_at(self.timelines, self.divisions, each.shard, self.cuts)
                if segment.first <= index <= segment.last and kept is not None and kept.includes(each.timeline, each.until):
                    logged_in = self.timelines[segment.shard, segment.timeline].lineage.until(index).timeline
                    if kept.includes(logged_in, index):
                        found.append(each.isolation)
        return found

    def cuts_to_end(self, shard: ShardId, lineage: Lineage, end: LogIndex) -> dict[tuple[ShardId, int], LogIndex]:
        """Return the cuts that end a shard at index `end` of `lineage`, unless it already ends earlier."""
        cuts = {}
        first = lineage.until(end).timeline
        for number, timeline in self.timelines.of(shard).items():
            if number >= first:
                abandoned = number not in (0, *lineage.numbers)
                # A base that ends exactly there needs no log.
                is_base = any(each.name.point == each.end.through == end for each in timeline.usable_bases)
                archived = end if is_base else max([each.last for each in timeline.segments], default=end)
                cut = LogIndex(0) if abandoned else min(end, archived)
                cuts[shard, number] = min(cut, self.cuts.get((shard, number), cut))
        return cuts

    def with_cuts(self, *lower: Cuts) -> Catalog:
        """Return a catalog in which each timeline ends at the lowest of its current cut and these cuts."""
        cuts = dict(self.cuts)
        for each in lower:
            cuts |= {key: min(cut, cuts.get(key, cut)) for key, cut in each.items()}
        return replace(self, cuts=cuts)

    def without_timelines(self, timelines: Iterable[tuple[ShardId, int]]) -> Catalog:
        """Return a catalog that restores nothing of these timelines."""
        return self.with_cuts(dict.fromkeys(timelines, LogIndex(0)))

    def with_early_ends(self, ends_ms: Mapping[ShardId, int]) -> Catalog:
        """Return a catalog with these entries in `before_gaps`."""
        return replace(self, before_gaps={**self.before_gaps, **ends_ms})

    def without_cut_splits(self, children: Iterable[ShardId]) -> Catalog:
        """Return a catalog that disregards these children's splits after the cuts. No restore source contains them."""
        divisions = dict(self.divisions)
        disregarded = dict(self.disregarded)
        for child in sorted(children):  # a parent sorts before its children
            disregarded.setdefault(child, divisions[child])
            divisions[child] = [
                each
                for each in divisions[child]
                if each.at <= self.cuts.get((each.shard, each.timeline), each.at)
                and lineage_at(self.timelines, divisions, each.shard, self.cuts) is not None
            ]
            if not divisions[child]:
                del divisions[child]
        return replace(self, divisions=divisions, disregarded=disregarded)

    def before_recoveries(self, recoveries: Iterable[tuple[ShardId, LogIndex]]) -> Catalog:
        """Return a catalog that ends before recoveries after the target time, each given as a shard and the end of its log."""
        cuts = dict(self.cuts)
        for shard, last in recoveries:
            for key in self._begun_by_recovery(shard, last):
                cuts[key] = min(cuts.get(key, last), LogIndex(self.timelines[key].lineage.fork - 1))
        return replace(self, cuts=cuts)

    def _begun_by_recovery(self, shard: ShardId, last: LogIndex) -> list[tuple[ShardId, int]]:
        """Return the timelines to cut if a shard was recovered after the target time, from a log that ended at `last`.

        The shard then ends in the previous timeline, if that is longer than the log, may differ from it, or has commands after
        the target time. A child's previous timeline includes its parent's log up to the split.
        """
        timelines = {(shard, number): timeline for number, timeline in sorted(self.timelines.of(shard).items())}
        later = {
            key: timeline
            for key, timeline in timelines.items()
            if timeline.lineage.fork > last and not self._has_begun(timeline.lineage)
        }
        before = [timeline for key, timeline in timelines.items() if key not in later]
        if before and later:
            differs = may_overwrite(later[min(later)], before[-1])
            if differs or any(each.last > last or each.time_ms > self.at_ms for each in before[-1].segments):
                return list(later)
        return [key for key, timeline in later.items() if self._lost_split(shard, timeline.lineage, last)]

    def _lost_split(self, shard: ShardId, lineage: Lineage, last: LogIndex) -> bool:
        """Whether a timeline descends from a recovery at `last` that preceded the shard's split in the log."""
        return last + 1 in lineage.forks and forks_before_split(self.divisions, shard, lineage.until(LogIndex(last + 1)))

    def is_later_dead_end(self, shard: ShardId, lineage: Lineage) -> bool:
        """Whether a timeline began after the target time, and a newer one does not descend from it."""
        newer = [timeline.lineage for number, timeline in self.timelines.of(shard).items() if number > lineage.timeline]
        return (lineage.timeline + 1) * 1000 > self.at_ms and any(lineage.timeline not in (0, *each.numbers) for each in newer)

    def _has_begun(self, lineage: Lineage) -> bool:
        """Whether a timeline's number shows that it began before the target time.

        The fork index cannot show this, because an abandoned timeline can have a later fork than its replacement.
        """
        return len(lineage.timelines) == len(lineage.forks) and (lineage.timeline + 1) * 1000 <= self.at_ms

    def excluding(self, bases: Iterable[Base]) -> Catalog:
        """Return a catalog in which no restore source starts at one of these bases."""
        return replace(self, timelines=self.timelines.excluding(bases))

    def with_problems(self, problems: Mapping[str, str]) -> Catalog:
        """Return a catalog with these problems, which replace those of the same objects."""
        return replace(self, problems={**self.problems, **problems})

    def with_new_problems(self, problems: Mapping[str, str]) -> Catalog:
        """Like `with_problems`, but an object that already has a problem keeps it."""
        return self.with_problems({name: what for name, what in problems.items() if name not in self.problems})

    def with_errors(self, errors: Mapping[str, ArchiveDamaged]) -> Catalog:
        """Return a catalog that records failed reads. An object that has vanished may have expired: see `with_unexpired`."""
        gone = {name for name, error in errors.items() if isinstance(error, ObjectGone)}
        catalog = replace(self, after_gaps=self.after_gaps - errors.keys(), vanished=self.vanished | gone)
        return catalog.with_problems({name: error.message for name, error in errors.items() if name not in gone})

    def with_unexpired(self, archive: Archive) -> Catalog:
        """Return a catalog in which the vanished objects that the store still lists are problems. Raises Unavailable."""
        folders = sorted({name.partition("/")[0] for name in self.vanished})
        listed = sorted([name for folder in folders for name in archive.names(f"{folder}/") if name in self.vanished])
        return self.with_problems({name: f"{name} is listed, but the store cannot find it" for name in listed})


@dataclass(frozen=True)
class _Contents:
    """The parts of a catalog that grow while `read_catalog` runs. See `Catalog` for the fields."""

    at_ms: float
    timelines: LogLineages = field(default_factory=LogLineages)
    divisions: dict[ShardId, list[ArchivedSplit]] = field(default_factory=dict)
    heals: dict[tuple[ShardId, int], set[Heal]] = field(default_factory=dict)
    abandoned: dict[ShardId, list[AbandonedRun]] = field(default_factory=dict)

    def view(self) -> Catalog:
        """Return a catalog that shares these contents."""
        return Catalog(self.timelines, self.divisions, at_ms=self.at_ms, heals=self.heals, abandoned=self.abandoned)


def _reached_ms(bases: list[Base]) -> int:
    """Return a time by which the shard had reached the `through` of its first base, taken from a later base."""
    through = (bases[0].name.timeline, bases[0].end.through)
    return next((each.end.now_ms for each in bases if (each.name.timeline, each.name.point) >= through), bases[-1].end.now_ms)


def read_catalog(archive: Archive, *, whole: bool = False, at_ms: float = math.inf) -> Catalog:
    """Read enough of the archive to restore the state at `at_ms`, or the latest state. `whole` reads all log objects.

    Raises Unavailable, and ArchiveDamaged if an object changes while it is being read.
    """
    contents = _Contents(at_ms)
    catalog = _read_bases(archive, contents)

    listed = list(archive.names(LOGS))
    invalid = describe_misnamed(name for name in listed if parse_log_name(name) is None)
    names = [name for name in listed if name not in invalid]
    after_gaps = _after_gaps(names, catalog)
    catalog = replace(catalog.with_problems(invalid | after_gaps), after_gaps=frozenset(after_gaps))

    errors: dict[str, ArchiveDamaged] = {}
    enough = False
    for day, named in reversed([(day, list(named)) for day, named in groupby(names, _day_of)]):
        if enough and not whole and not _may_be_misdated(archive, catalog, names, day):
            catalog = replace(catalog, whole=False)
            break
        enough = _is_enough(catalog)  # read one extra day, because nodes' clocks disagree around midnight
        for name, pieces in archive.logs(named):
            if isinstance(pieces, ArchiveDamaged):
                errors[name] = pieces
            else:
                _note_log(contents, name, pieces)
        catalog = replace(catalog, since=day)

    catalog = catalog.with_errors(errors).with_unexpired(archive)
    disputed = _discard_disputed(archive, contents)
    catalog = replace(catalog.with_problems(disputed), disputed=frozenset(disputed))
    if catalog.problems:
        catalog = replace(catalog, misdated=misdated_nodes(catalog.timelines, catalog.problems))

    _settle_reshipped(archive, contents)
    _extend_to_target(archive, contents)
    return cut_at_target(archive, catalog)


def cut_at_target(archive: Archive, catalog: Catalog) -> Catalog:
    """Return a catalog in which each timeline ends at the target time. Raises ArchiveDamaged."""
    return _cut(catalog, lambda later: _last_until(archive.entries(later), catalog.at_ms))


def _after_gaps(names: list[str], catalog: Catalog) -> dict[str, str]:
    """Describe the gaps in each node's sequence numbers. They reveal a missing log object even if no later entries exist.

    This covers only objects since the day before the newest base, which retention never deletes. An older missing object shows
    as a gap in the entries, because leaders have reported each shard's last index since then.
    """
    based_ms = max([base.end.now_ms for timeline in catalog.timelines.values() for base in timeline.bases], default=0)
    recent = day_of(based_ms - DAY_MS)
    known = [(found, name) for name in names if (found := parse_log_name(name))]
    listed = {(found.node, found.boot, found.number) for found, _ in known}  # a slow clock puts recent objects in older days
    numbered = sorted([(found.node, found.boot, found.number, name) for found, name in known if found.day >= recent])
    problems = {}
    for (node_before, boot_before, before, _), (node, boot, number, name) in pairwise(numbered):
        first, what = (before + 1, f"sequence number {before}") if boot == boot_before else (1, "a restart of its node")
        if node == node_before and any((node, boot, each) not in listed for each in range(first, number)):
            problems[name] = f"{name} follows {what}: the log objects in between are missing"
    return problems


def _day_of(name: str) -> str:
    return name.split("/")[1]


def _may_be_misdated(archive: Archive, catalog: Catalog, names: list[str], day: str) -> bool:
    """Whether objects that are dated `day` or earlier may be newer than those in the catalog.

    After a recovery, no other voter corrects the survivor's clock. The timeline number, from the operator's clock, shows
    whether that may have happened on the days that were read.
    """
    recovered_ms = 1000 * max([number for _, number in catalog.timelines], default=0)
    return day_of(recovered_ms) >= catalog.since or _hides_newer(names, day) or _has_later_writer(archive, catalog, names, day)


def _hides_newer(names: list[str], day: str) -> bool:
    """Whether clock errors made a node write an object dated `day` or earlier after one with a later date."""
    written = sorted([(found.node, found.boot, found.number, found.day) for name in names if (found := parse_log_name(name))])
    return any(one[0] == other[0] and other[-1] <= day < one[-1] for one, other in pairwise(written))


def _has_later_writer(archive: Archive, catalog: Catalog, names: list[str], day: str) -> bool:
    """Whether some node's objects that are dated `day` or earlier may be newer than any in the catalog.

    A shard's only voter dates its objects by its own clock, so this compares log positions instead of dates. If the last of
    those objects precedes the catalog in every shard's log, the node wrote it and all its predecessors earlier. That holds only
    for shards that appear on the oldest day that was read: a younger shard's log may begin after another shard's has ended.
    """
    written = sorted([(found.node, found.boot, found.number, name) for name in names if (found := parse_log_name(name))])
    last = {node: name for node, _, _, name in written if _day_of(name) <= day}
    segments = (each for timeline in catalog.timelines.values() for each in timeline.segments)
    comparable = {each.shard for each in segments if _day_of(each.name) == catalog.since}
    oldest = {
        shard: (number, min(each.last for each in timeline.segments))
        for (shard, number), timeline in sorted(catalog.timelines.items(), reverse=True)
        if timeline.segments and shard in comparable
    }
    return any(
        isinstance(pieces, ArchiveDamaged)
        or any((part.timeline, part.last) > oldest.get(part.shard, (0, 0)) for part, _ in pieces)
        for _, pieces in archive.logs(last.values())
    )


def _is_enough(catalog: Catalog) -> bool:
    """Whether older days can be skipped.

    That is so if every shard has a restore source up to the last index that its leader reported, and no older object can hold
    an entry after the target time.
    """
    if catalog.at_ms < math.inf and catalog.since >= day_of(catalog.at_ms):
        return False
    if catalog.at_ms < math.inf and not all(timeline.segments for timeline in catalog.timelines.values()):
        return False  # the target time may fall in a timeline that ended days ago
    if any(timeline.ends_before_fork for timeline in catalog.timelines.values()):
        return False  # the previous timeline may be longer, and may have ended days ago
    if any(timeline.has_unconfirmed_erasure for timeline in catalog.timelines.values()):
        return False  # see `LogLineages.committed_in`
    newest = {shard: timeline for (shard, _), timeline in sorted(catalog.timelines.items())}
    met = {shard for shard, timeline in newest.items() if timeline.segments}
    catalog = _cut(catalog, lambda later: LogIndex(later.first - 1))  # the exact index does not matter here
    return bool(met) and met.issuperset(catalog.shards) and not catalog.sources()[1]


def _cut(catalog: Catalog, last_in: Callable[[LogSegment], LogIndex]) -> Catalog:
    """Return a catalog in which each timeline ends at the target time.

    last_in: finds the last index to keep, given the first segment that extends beyond the target time.
    """
    if catalog.at_ms == math.inf:
        return catalog
    cuts = {}
    for key, timeline in catalog.timelines.items():
        later = timeline.later_than(catalog.at_ms)
        if later is not None:
            cuts[key] = last_in(later)
        elif timeline.segments and not _has_base_beyond_log(timeline, catalog.at_ms):
            cuts[key] = timeline.logged
    return replace(catalog, cuts=cuts)


def _has_base_beyond_log(timeline: LogLineage, at_ms: float) -> bool:
    """Whether a base from before the target time has entries after the archived log. A cut would hide that base."""
    logged = timeline.logged
    return any(each.end.through > logged and each.end.now_ms <= at_ms for each in timeline.usable_bases)


# -- bases -------------------------------------------------------------------------------------------------------------------


def _read_bases(archive: Archive, contents: _Contents) -> Catalog:
    """Add the complete bases to `contents`, and return their catalog. A base without an `end` object was never finished."""
    stored: dict[BaseName, set[str]] = {}
    invalid = []
    errors = {}
    for name in archive.names(BASES):
        base = parse_base_name(name)
        if base is None:
            invalid.append(name)
        else:
            stored.setdefault(base, set()).add(name)

    ends = {base.end: base for base, names in stored.items() if base.end in names}
    for name, end in archive.each(ends, lambda name, body: _complete(body, archive.cluster, ends[name], stored[ends[name]])):
        if isinstance(end, ArchiveDamaged):
            errors[name] = end
        else:
            timeline = contents.timelines.add(ends[name].shard, end.lineage)
            timeline.bases.append(Base(ends[name], end))
            timeline.newest_ms = max(timeline.newest_ms, end.now_ms)

    catalog = replace(contents.view(), base_timelines={(base.shard, base.timeline) for base in stored})
    return catalog.with_problems(describe_misnamed(invalid)).with_errors(errors)


def _complete(body: bytes, cluster: str, base: BaseName, names: set[str]) -> BaseEnd:
    """Decode the `end` object of a base. Raises ArchiveDamaged if any object of the base is missing."""
    end = decode_end(body, cluster, base)
    if end.lineage.timeline != base.timeline:
        raise ArchiveDamaged(
            f"{base.end} belongs to timeline {end.lineage.timeline}, which differs from the timeline in its name",
            object=base.end,
        )
    for number in range(end.objects):
        if base.records(number) not in names:
            raise ArchiveDamaged(f"{base.records(number)} is missing", object=base.records(number))
    return end


# -- entries -----------------------------------------------------------------------------------------------------------------


def _note_log(contents: _Contents, name: str, pieces: list[Piece]) -> None:
    for part, runs in pieces:
        timeline = contents.timelines.add(part.shard, part.lineage)
        timeline.inherited = timeline.inherited if part.inherited is None else part.inherited
        time_ms = _time_ms(runs)
        causes = newest([cause for run in runs for payload in run.payloads for cause in causes_in(payload)])
        erasures = tuple([each for run in runs for each in erasures_in(run)])
        timeline.segments.append(
            LogSegment(part.first, part.last, name, part.shard, part.timeline, time_ms, tuple(causes), erasures)
        )
        timeline.newest_ms = max(timeline.newest_ms, time_ms)
        for run in runs:
            first, last = timeline.terms.get(run.term, (run.first_index, run.last_index))
            timeline.terms[run.term] = min(first, run.first_index), max(last, run.last_index)
            _note_divisions(contents, part, run)
            _note_abandoned(contents, part, run)
            for heal in heals_in(run):
                contents.heals.setdefault((part.shard, part.timeline), set()).add(heal)


def _note_abandoned(contents: _Contents, part: LogPart, run: Run) -> None:
    for abandoned in abandoned_runs(part, run):
        if abandoned.time_ms <= contents.at_ms:
            contents.abandoned.setdefault(part.shard, []).append(abandoned)
            for timeline in contents.timelines.values():
                timeline.bases = [base for base in timeline.bases if not abandoned.taints(*base)]


def _time_ms(runs: list[Run]) -> int:
    """Return the time of the last entry that has a timestamp, or 0 if none has."""
    for run in reversed(runs):
        for payload in reversed(run.payloads):
            if payload and payload[0] != SPLIT_MARK:
                return entry_time_ms(payload)
    return 0


def _last_until(runs: list[Run], at_ms: float) -> LogIndex:
    """Return the index just before the first entry that is later than `at_ms`."""
    for run in runs:
        for offset, payload in enumerate(run.payloads):
            if payload and payload[0] != SPLIT_MARK and entry_time_ms(payload) > at_ms:
                return LogIndex(run.first_index + offset - 1)
    raise AssertionError("the last one is later")


def _note_divisions(contents: _Contents, part: LogPart, run: Run) -> None:
    if min(run.payloads)[:1] > bytes([SPLIT_MARK]):
        return  # fast path: one comparison per entry, in C
    for offset, payload in enumerate(run.payloads):
        if payload and payload[0] == SPLIT_MARK:
            entry = decode_split(payload)
            if entry.split.shard != part.shard:
                continue  # inherited: this shard was restored from the log of the shard that split
            at = LogIndex(run.first_index + offset)
            interval = (entry.split.at, entry.end)
            born = entry.configuration.lineage if entry.configuration.voters else None
            found = ArchivedSplit(part.shard, part.lineage, at, interval, entry.split, born)
            known = contents.divisions.setdefault(entry.split.child, [])
            if found not in known:
                known.append(found)


def _discard_disputed(archive: Archive, contents: _Contents) -> dict[str, str]:
    """Compare the entries that a new leader shipped again. If they differ, two clusters wrote here: discard both objects.

    Returns the problem of each such object.
    """
    problems: dict[str, str] = {}
    for timeline in contents.timelines.values():
        for one, other in timeline.doubles():
            first = other.first
            last = min(one.last, other.last)
            with suppress(ObjectGone):
                pairs = zip_longest(_each(archive, one, first, last), _each(archive, other, first, last), fillvalue=(0, b""))
                if not all(left[0] == right[0] and is_same_entry(left[1], right[1]) for left, right in pairs):
                    what = f"{one.name} and {other.name} disagree on entries {first} to {last} of shard {one.shard}"
                    problems[one.name] = problems[other.name] = what
                    timeline.segments = [each for each in timeline.segments if each not in (one, other)]
    return problems


def _settle_reshipped(archive: Archive, contents: _Contents) -> None:
    """Extend earlier timelines with the entries that do not reach their own timeline's fork, and empty stranded timelines."""
    timelines = contents.timelines
    for shard, number in sorted(timelines, key=lambda key: (key[1], key[0])):
        timeline = timelines[shard, number]
        stranded = is_stranded(timelines, shard, timeline)
        copy = timeline if stranded else detached_prefix(timelines, shard, timeline)
        if copy is None:
            continue
        first = first_to_adopt(
            timelines, contents.divisions, shard, copy, partial(_is_of_ancestor, archive, timelines, shard, copy)
        )
        earlier = copy.lineage.until(copy.logged)
        adopted = [] if first is None else entries_after(copy.segments, first - 1)
        if stranded:
            _forget_entries(contents, shard, timeline)
        _adopt(archive, contents, earlier, adopted)


def _extend_to_target(archive: Archive, contents: _Contents) -> None:
    """Extend the timeline of the target time with the entries that were first archived after a later recovery.

    The first entry after the target time is included, because it shows that no earlier one is missing.
    """
    for (shard, _), timeline in sorted(contents.timelines.items()):
        later = timeline.later_than(contents.at_ms)
        last = fork = timeline.lineage.fork
        if later is not None and later.first < fork:
            last = LogIndex(_last_until(archive.entries(later), contents.at_ms) + 1)
        if last >= fork:
            if not contents.view().is_later_dead_end(shard, timeline.lineage):
                continue  # the restore can follow this timeline itself
            last = LogIndex(fork - 1)
        earlier = contents.timelines.get((shard, timeline.lineage.until(last).timeline))
        if earlier is not None and earlier.later_than(contents.at_ms) is None and continues(timeline, earlier, last):
            entries = [each._replace(last=min(each.last, last)) for each in timeline.segments if each.first <= last]
            _adopt(archive, contents, earlier.lineage, entries_after(entries, earlier.logged))


def _adopt(archive: Archive, contents: _Contents, earlier: Lineage, segments: list[LogSegment]) -> None:
    """Add segments of a later timeline to an earlier one."""
    for each in sorted(segments):
        with suppress(ObjectGone):
            _note_log(contents, each.name, [(part_of(each.shard, earlier, each.first, each.last), archive.entries(each))])
            contents.timelines[each.shard, earlier.timeline].adopted.setdefault(each.timeline, each.first)


def _is_of_ancestor(archive: Archive, timelines: LogLineages, shard: ShardId, timeline: LogLineage) -> bool:
    """Whether an older shard has an entry identical to the last entry of this timeline."""
    index = timeline.logged

    def entries(of: LogLineage) -> Iterator[tuple[int, bytes]]:
        for segment in [each for each in of.segments if each.first <= index <= each.last][:1]:
            with suppress(ObjectGone):
                yield from _each(archive, segment, index, index)

    others = [entry for (older, _), other in timelines.items() if SYSTEM_SHARD < older < shard for entry in entries(other)]
    return any(own[0] == term and is_same_entry(own[1], payload) for own in entries(timeline) for term, payload in others)


def _forget_entries(contents: _Contents, shard: ShardId, timeline: LogLineage) -> None:
    """Undo `_note_log` for a timeline. Its isolations remain, because each is recorded under the timeline of its entry."""
    key = shard, timeline.lineage.timeline
    timeline.stranded = timeline.stranded + timeline.segments
    timeline.segments = []
    timeline.terms = {}
    timeline.newest_ms = max([each.end.now_ms for each in timeline.bases], default=0)
    if not timeline.bases:
        contents.timelines.remove(*key)
    contents.heals.pop(key, None)
    for child, known in list(contents.divisions.items()):
        contents.divisions[child] = [each for each in known if (each.shard, each.timeline) != key]
        if not contents.divisions[child]:
            del contents.divisions[child]


def _each(archive: Archive, segment: LogSegment, first: LogIndex, last: LogIndex) -> Iterator[tuple[int, bytes]]:
    for run in archive.entries(segment._replace(first=first, last=last)):
        for payload in run.payloads:
            yield run.term, payload
