"""Audits a finished restore plan against the archive, so that a wrong choice of sources cannot omit commands silently.

The audit does not know how the plan was made. It looks up the restored shard of each command's document, and the restored
shards of each base's hash range.

Invariant: each command up to the target time in the log objects that were read, and each complete base up to that time, is
reported as omitted, unless one of these is proven for its hashes:

    restored     the source replays the same entry, or starts at a later base of the same history
    abandoned    the source continues in a later timeline, which began before the target time and owned those hashes
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from functools import cache, partial
from typing import NamedTuple

from cluster.ids import SYSTEM_SHARD, LogIndex, ShardId
from cluster.node.restore.catalog.abandoned import is_same_entry
from cluster.node.restore.catalog.catalog import Archive, Catalog
from cluster.node.restore.catalog.source import Base, LogLineages, LogSegment, RestoreSource, last_unlogged
from cluster.node.restore.catalog.timeline_order import abandoned_until_ms
from cluster.node.restore.planning.consistency import (
    OmittedEntries,
    RestorePoint,
    commands_of,
    newest_restored_ms,
    restored_ms_at,
)
from cluster.node.restore.planning.coverage import stale_ends
from cluster.node.restore.planning.layout import Layout
from cluster.node.restore.planning.ownership import ProvenRanges
from cluster.node.restore.planning.recorded import short_of_records
from cluster.raft.lineage import Lineage
from cluster.shard.map.hashing import key_hash
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.entries import decode_entry, entry_time_ms


def audit_omissions(
    archive: Archive, catalog: Catalog, ending: RestorePoint, metadata: ClusterMetadata
) -> list[OmittedEntries]:
    """Return the omissions that a plan reports, together with those that the audit finds. Raises ArchiveDamaged."""
    audit, latest = [_Audit(archive, catalog, layout, metadata) for layout in (ending.layout, ending.latest)]
    rows = [*ending.left_out, *_unreported_commands(audit, catalog, ending)]
    if renamed := {each.shard for each in ending.latest.histories.values()} - ending.latest.histories.keys():
        complete = renamed - latest.omitted_commands().keys()
        rows = [row._replace(in_latest=True) if row.shard in complete else row for row in rows]
    for base in sorted([base for timeline in catalog.timelines.values() for base in timeline.bases]):
        if found := list(audit.only_in(base)):
            in_latest = not any(latest.only_in(base))
            for row in found:
                _merge(rows, row._replace(in_latest=in_latest))
    return rows


def early_ends(archive: Archive, catalog: Catalog, ending: RestorePoint, metadata: ClusterMetadata) -> dict[ShardId, int]:
    """Return the shards that end before a gap, each with the time up to which it is complete. Raises ArchiveDamaged.

    A shard ends early if the plan has cut it, if it is restored from an ancestor's state before its split, if part of its range
    may be stale, if a recorded recovery or restore kept more of it, or if the target time falls between its archived log and a
    later base, which does not show when its commands ran. If the consistent cut undoes such a shard, the shard that takes over
    its range is included too.
    """
    # So far, the times are upper bounds.
    latest = ending.latest
    layout = ending.layout
    ends = dict(catalog.before_gaps)

    def lower(shard: ShardId, end_ms: int) -> None:
        ends[shard] = min(end_ms, ends.get(shard, end_ms))

    inheritors = {shard for shard, history in latest.histories.items() if history.shard != shard}
    for shard in sorted(
        inheritors | short_of_records(catalog, latest, metadata).keys() | (ends.keys() & latest.sources.keys())
    ):
        lower(shard, newest_restored_ms(archive, latest.sources[shard]))
    assert metadata.shard_map is not None, "the layout is derived from it"
    for shard, end_ms in stale_ends(archive, catalog, latest, metadata.shard_map):
        lower(shard, end_ms)
    audit = _Audit(archive, catalog, latest, metadata)
    for base in [base for timeline in catalog.timelines.values() for base in timeline.bases if base.end.now_ms > catalog.at_ms]:
        for shard, end_ms in audit.short_of(base):
            lower(shard, end_ms)
    shards = layout.shards
    for each in latest.shards:
        if each.shard in ends:
            owner = shards[bisect_right(shards, each.start, key=lambda shard: shard.start) - 1].shard
            lower(owner, min(ends[each.shard], newest_restored_ms(archive, layout.sources[owner])))
    return ends


def _merge(rows: list[OmittedEntries], based: OmittedEntries) -> None:
    """Add the summary of a base to its shard's row, which may count the same entries."""
    for index, row in enumerate(rows):
        if (row.shard, row.in_latest) == (based.shard, based.in_latest):
            since_ms = min(row.since_ms, based.since_ms) if row.commands or row.more_in_base else based.since_ms
            rows[index] = based._replace(entries=max(row.entries, based.entries), commands=row.commands, since_ms=since_ms)
            return
    rows.append(based)


def _unreported_commands(audit: _Audit, catalog: Catalog, ending: RestorePoint) -> Iterator[OmittedEntries]:
    """Summarize, by shard, the logged commands that a plan omits beyond those that it reports.

    A report covers no command from before the time that it states.
    """
    for shard, entries in sorted(audit.omitted_commands().items()):
        omitted = sorted([each for each in entries if each[0] < catalog.before_gaps.get(shard, math.inf)])
        reported = [row for row in ending.left_out if row.shard == shard and row.commands]
        since_ms = min([row.since_ms for row in reported], default=math.inf)
        earlier = sum([count for time_ms, count in omitted if time_ms < since_ms])
        commands = max(earlier, sum([count for _, count in omitted]) - sum([row.commands for row in reported]))
        if commands:
            yield OmittedEntries(shard, min(len(omitted), commands), commands, omitted[0][0], in_latest=False)


class _Range(NamedTuple):
    """Hashes that are restored from one source.

    shard: the restored shard.
    source_shard, source_start: the archived shard to which the source belongs, and its first hash.
    """

    shard: ShardId
    start: int
    end: int
    source_shard: ShardId
    source_start: int
    source: RestoreSource


class _Audit:
    """A comparison of the archived commands and bases with the sources of the restored shards."""

    def __init__(self, archive: Archive, catalog: Catalog, layout: Layout, metadata: ClusterMetadata) -> None:
        self._archive = archive
        self._catalog = catalog
        self._proven = ProvenRanges(catalog)
        self._abandoned_until_ms = cache(partial(abandoned_until_ms, catalog.timelines))
        self._starts = [each.start for each in layout.shards]
        self._ranges = [
            _Range(each.shard, each.start, each.end, history.shard, history.start, layout.sources[each.shard])
            for each in layout.shards
            for history in [layout.histories[each.shard]]
        ]
        self._system = _Range(SYSTEM_SHARD, 0, 0, SYSTEM_SHARD, 0, layout.sources[SYSTEM_SHARD])
        self._recovered_ms = max([each.at_ms for each in metadata.recoveries], default=0)
        self._recorded_ms = {row.last_index + 1: each.at_ms for each in metadata.recoveries for row in each.shards}
        """By fork, the time of the last recorded recovery."""

    def only_in(self, base: Base) -> Iterator[OmittedEntries]:
        """Summarize each restored shard that lacks unlogged entries of a base. `omitted_commands` covers logged ones."""
        if base.end.now_ms > self._catalog.at_ms:
            return
        for each in self._ranges_of(base):
            if (shared := self._lacks_after(base, each)) is not None:
                since_ms = newest_restored_ms(self._archive, each.source) if shared == each.source.last else 0
                yield OmittedEntries(base.name.shard, base.end.through - shared, 0, since_ms, more_in_base=True)

    def short_of(self, base: Base) -> Iterator[tuple[ShardId, int]]:
        """Yield the shards that lack unlogged entries of a later base, unless their log continues beyond the target time.

        Each comes with the time of the last command that it shares with the base.
        """
        branches = _branches(base.end.lineage)
        catalog = self._catalog
        for hashes in self._ranges_of(base):
            # One recovery gives all its timelines the same number. Only the fork shows whether the base descends from this one.
            timelines = [
                timeline
                for timeline in catalog.timelines.of(hashes.source_shard).values()
                if _branches(timeline.lineage) <= branches
            ]
            later = [timeline.later_than(catalog.at_ms) for timeline in timelines]
            continues = any(each is not None and each.first <= hashes.source.last + 1 for each in later)
            _, end = self._proven.widest(hashes.source_shard, hashes.source.lineage.timeline, LogIndex(hashes.source.last + 1))
            if (not continues or end < hashes.end) and (shared := self._lacks_after(base, hashes)) is not None:
                yield hashes.shard, restored_ms_at(self._archive, hashes.source, shared)

    def _lacks_after(self, base: Base, hashes: _Range) -> int | None:
        """Return the last index that a source shares with a base, or None if it lacks no unlogged entry of that base."""
        (name, end) = base
        source = hashes.source
        shared = _last_shared(source, end.lineage)
        if hashes.source_start < end.start:  # the logs part at a split, or at a recovery that loaded both shards from one log
            shared = min(shared, name.point - 1, *[fork for fork in source.lineage.forks if fork > source.point])
        if name.shard == hashes.source_shard:
            shared = _last_agreed(self._catalog.timelines, source, base, shared)
        if end.through <= shared or self._is_abandoned(name.shard, name.timeline, end.now_ms, hashes):
            return None
        unlogged = last_unlogged(self._catalog.timelines, self._catalog.divisions, base)
        while unlogged in end.lineage.forks:  # the entry of a recovery has no commands
            unlogged -= 1
        return shared if unlogged > shared else None

    def _ranges_of(self, base: Base) -> list[_Range]:
        return [self._system] if base.name.shard == SYSTEM_SHARD else list(self._within(base.end.start, base.end.end))

    def _within(self, start: int, end: int) -> Iterator[_Range]:
        """Divide a hash range by the sources from which it is restored."""
        for index in range(bisect_right(self._starts, start) - 1, bisect_left(self._starts, end)):
            each = self._ranges[index]
            yield each._replace(start=max(start, each.start), end=min(end, each.end))

    def omitted_commands(self) -> dict[ShardId, list[tuple[int, int]]]:
        """Return, by shard, the time of each entry that has omitted commands, and their number.

        An entry that was shipped again after a recovery counts once, for the shard that has it in the oldest timeline.
        """
        copies: dict[tuple[int, LogIndex, tuple[int, ...]], list[tuple[int, ShardId, int]]] = {}
        for segment in sorted(self._doubtful(), key=lambda each: each.name):  # many shards share each object
            for index, payload in commands_of(self._archive, segment):
                entry = decode_entry(payload)
                if entry.now_ms <= self._catalog.at_ms:
                    hashes = tuple([key_hash(each.space, each.key) for each in entry.commands if each.key])
                    if count := sum([self._is_omitted(segment, index, payload, at) for at in hashes]):
                        copies.setdefault((entry.now_ms, index, hashes), []).append((segment.timeline, segment.shard, count))

        found: dict[ShardId, list[tuple[int, int]]] = {}
        for (time_ms, *_), shipped in copies.items():
            _, shard, count = min(shipped)
            found.setdefault(shard, []).append((time_ms, count))
        return found

    def _doubtful(self) -> Iterator[LogSegment]:
        """Yield the segments that must be read, because some range that they may affect is not proven to contain them."""
        for timeline in self._catalog.timelines.values():
            for segment in [each for chain in timeline.chains() for each in chain if each.time_ms]:
                if self._is_doubtful(segment):
                    yield segment
                if segment.time_ms > self._catalog.at_ms:
                    break

    def _is_doubtful(self, segment: LogSegment) -> bool:
        if segment.shard == SYSTEM_SHARD:
            return self._outlives(segment.timeline, segment.time_ms, self._system)
        ranges = self._within(*self._proven.widest(segment.shard, segment.timeline, segment.first))
        return not all(self._contains(each.source, segment, segment.last) for each in ranges)

    def _outlives(self, timeline: int, time_ms: int, hashes: _Range) -> bool:
        """Whether a timeline's state at `time_ms` is newer than the source of these hashes, despite its lower number."""
        return time_ms > self._abandoned_until_ms(hashes.source_shard, hashes.source.lineage, timeline)

    def _contains(self, source: RestoreSource, segment: LogSegment, index: LogIndex) -> bool:
        """Whether a source replays a segment's log at an index, or starts at a later base of the same history."""
        if (replayed := source.segment_at(index)) is not None:
            return (replayed.shard, replayed.timeline) == (segment.shard, segment.timeline)
        return index <= source.point and source.lineage.until(index) == self._lineage_at(segment, index)

    def _replays_copy(self, source: RestoreSource, index: LogIndex, payload: bytes) -> bool:
        """Whether a source replays an equal entry. An index alone does not identify an entry across shards or timelines."""
        replayed = source.segment_at(index)
        copies = () if replayed is None else commands_of(self._archive, replayed._replace(first=index, last=index))
        return any(is_same_entry(payload, copy) for _, copy in copies)

    def _lineage_at(self, segment: LogSegment, index: LogIndex) -> Lineage:
        return self._catalog.timelines[segment.shard, segment.timeline].lineage.until(index)

    def _is_omitted(self, segment: LogSegment, index: LogIndex, payload: bytes, at: int) -> bool:
        """Whether an entry's command for the hash `at` may have run, and is neither restored nor abandoned."""
        if segment.shard == SYSTEM_SHARD:
            return self._outlives(segment.timeline, entry_time_ms(payload), self._system)
        start, end = self._proven.widest(segment.shard, segment.timeline, index)
        (hashes,) = self._within(at, at + 1)
        return start <= at < end and not (
            self._contains(hashes.source, segment, index)
            or self._is_abandoned(segment.shard, self._lineage_at(segment, index).timeline, entry_time_ms(payload), hashes)
            or self._replays_copy(hashes.source, index, payload)
        )

    def _is_abandoned(self, shard: ShardId, timeline: int, time_ms: int, hashes: _Range) -> bool:
        """Whether a recovery before the target time replaced a shard's state at `time_ms` with the source of these hashes."""
        if hashes.source_shard != shard and time_ms > self._recovered_ms:
            return False  # the shard may have outlived the recovery
        lineage = hashes.source.lineage
        return not self._outlives(timeline, time_ms, hashes) and any(
            number > timeline
            and ((number + 1) * 1000 <= self._catalog.at_ms or max(time_ms, number * 1000) <= self._recorded_ms.get(fork, -1))
            and (shard == SYSTEM_SHARD or self._proven.has_owned(lineage.until(fork), hashes.start, hashes.end))
            for fork, number in _branches(lineage)
        )


def _branches(lineage: Lineage) -> set[tuple[LogIndex, int]]:
    return set(zip(lineage.forks, lineage.numbers, strict=True))


def _last_shared(source: RestoreSource, lineage: Lineage) -> int:
    """Return the last index of a restore source before it diverges from a lineage."""
    return min([source.last, *[fork - 1 for fork, _ in _branches(source.lineage) ^ _branches(lineage)]])


def _last_agreed(timelines: LogLineages, source: RestoreSource, base: Base, shared: int) -> int:
    """Return the last index up to `shared` at which a source has the same entry as a base of its shard.

    A shared lineage does not prove that. Before its fork, a timeline may have a survivor's uncommitted entries in place of the
    committed ones in the base. Two logs are equal up to any entry that has the same index and term in both.
    """
    name, end = base
    ends = {term: last for term, (_, last) in timelines[name.shard, name.timeline].terms.items()}
    ends[end.term] = max(end.through, ends.get(end.term, end.through))
    for number, timeline in timelines.of(name.shard).items():
        is_later = number > name.timeline and number in source.lineage.numbers
        index = LogIndex(min(shared, end.through))
        if is_later and timeline.term_of(index) is not None:
            common = [min(last, ends[term]) for term, (_, last) in timeline.terms.items() if term in ends]
            agreed = max([timeline.inherited or 0, *common])
            if agreed < index:
                shared = agreed
    return shared
