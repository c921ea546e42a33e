"""Audits a finished restore plan against the archive, so that a wrong choice of sources cannot omit commands silently.

The audit does not know how the plan was made. It looks up the restored shard of each command's document, and the restored
shards of each base's hash range.

Invariant: each command up to the target time in the log objects that were read, and each complete base up to that time, is
restored, reported as omitted, or known to have been abandoned by a recovery.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections.abc import Iterator

from cluster.ids import SYSTEM_SHARD, LogIndex, ShardId
from cluster.raft.lineage import Lineage
from cluster.restore.catalog import Archive, Catalog
from cluster.restore.consistency import Ending, LeftOut, commands_of, newest_restored_ms
from cluster.restore.layout import Layout
from cluster.restore.restore_source import Base, LogSegment, RestoreSource, entries_after, last_unlogged
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.entries import decode_entry
from cluster.shardmap.hashing import key_hash
from cluster.storage.keys import INDEX_MAX


def audited(archive: Archive, catalog: Catalog, ending: Ending, metadata: ClusterMetadata) -> list[LeftOut]:
    """Return the omissions that a plan reports, together with those that the audit finds. Raises ArchiveDamaged."""
    audit, latest = [_Audit(archive, catalog, layout, metadata) for layout in (ending.layout, ending.latest)]
    rows = [*ending.left_out, *_unreported_commands(audit, catalog, ending), *_copied_commands(audit, catalog)]
    for base in sorted([base for line in catalog.lines.values() for base in line.bases]):
        if found := list(audit.only_in(base)):
            in_latest = not any(latest.only_in(base))
            for row in found:
                _merge(rows, row._replace(in_latest=in_latest))
    return rows


def early_ends(archive: Archive, catalog: Catalog, ending: Ending, metadata: ClusterMetadata) -> dict[ShardId, int]:
    """Return the shards that end before a gap, each with the time up to which it is complete. Raises ArchiveDamaged.

    A shard ends early if the plan has cut it, if it is restored from an ancestor's state before its split, or if the target
    time falls between its archived log and a later base, which does not show when its commands ran. If the consistent cut
    undoes such a shard, the shard that takes over its range is included too.
    """
    latest, layout, ends = ending.latest, ending.layout, dict(catalog.before_gaps)  # so far, the times are upper bounds

    def lower(shard: ShardId, end_ms: int) -> None:
        ends[shard] = min(end_ms, ends.get(shard, end_ms))

    inheritors = {shard for shard, source in latest.sources.items() if source.shard != shard}
    for shard in sorted(inheritors | (ends.keys() & latest.pasts.keys())):
        lower(shard, newest_restored_ms(archive, latest.pasts[shard]))
    audit = _Audit(archive, catalog, latest, metadata)
    for base in [base for line in catalog.lines.values() for base in line.bases if base.end.now_ms > catalog.at_ms]:
        for shard, end_ms in audit.short_of(base):
            lower(shard, end_ms)
    shards = layout.shards
    for each in latest.shards:
        if each.shard in ends:
            owner = shards[bisect_right(shards, each.start, key=lambda shard: shard.start) - 1].shard
            lower(owner, min(ends[each.shard], newest_restored_ms(archive, layout.pasts[owner])))
    return ends


def _merge(rows: list[LeftOut], based: LeftOut) -> None:
    """Add the summary of a base to its shard's row, which may count the same entries."""
    for place, row in enumerate(rows):
        if (row.shard, row.in_latest) == (based.shard, based.in_latest):
            since_ms = min(row.since_ms, based.since_ms) if row.commands or row.more_in_base else based.since_ms
            rows[place] = based._replace(entries=max(row.entries, based.entries), commands=row.commands, since_ms=since_ms)
            return
    rows.append(based)


def _unreported_commands(audit: _Audit, catalog: Catalog, ending: Ending) -> Iterator[LeftOut]:
    """Summarize, by shard, the logged commands that a plan omits beyond those that it reports."""
    for shard in sorted({shard for shard, _ in catalog.lines} - {SYSTEM_SHARD, *catalog.before_gaps}):
        if omitted := sorted(audit.omitted(shard)):
            reported = [row for row in ending.left_out if row.shard == shard]
            commands = sum([count for _, count in omitted]) - sum([row.commands for row in reported])
            if commands > 0:
                yield LeftOut(shard, min(len(omitted), commands), commands, omitted[0][0], in_latest=False)


def _copied_commands(audit: _Audit, catalog: Catalog) -> Iterator[LeftOut]:
    """Summarize, by recovered shard, the omitted commands of its ancestors that only its own log contains."""
    for shard in sorted({shard for shard, number in catalog.lines if number} - {SYSTEM_SHARD}):
        if copied := sorted(audit.only_copied(shard).values()):
            yield LeftOut(shard, len(copied), sum([count for _, count in copied]), copied[0][0], in_latest=False)


class _Audit:
    """A comparison of the archived commands and bases with the sources of the restored shards."""

    def __init__(self, archive: Archive, catalog: Catalog, layout: Layout, metadata: ClusterMetadata) -> None:
        self._archive = archive
        self._catalog = catalog
        self._starts = [each.start for each in layout.shards]
        self._sources = [(layout.sources[each.shard].shard, layout.pasts[each.shard]) for each in layout.shards]
        self._pasts = dict(self._sources)
        self._known = {
            source: max([past.last, *[line.logged for line in catalog.lines.of(source).values()]])
            for source, past in sorted(self._sources, key=lambda each: each[1].last)
        }
        """The last index of each source's shard that is restored or in its own archived log."""
        self._shortest = dict(
            sorted([(past.lineage.line, self._known[source]) for source, past in self._sources], reverse=True)
        )
        """The lowest such index of each timeline."""
        self._system = layout.pasts[SYSTEM_SHARD]
        self._has_overlaps = any(layout.sources[each.shard].end > each.end for each in layout.shards)
        self._mapped = set() if metadata.shard_map is None else {each.shard for each in metadata.shard_map.shards}
        self._recovered_ms = max([each.at_ms for each in metadata.recoveries], default=0)
        self._recorded_forks = {row.last_index + 1 for each in metadata.recoveries for row in each.shards}
        self._early_forks = list(self._find_early_forks()) if catalog.at_ms < math.inf else []

    def _find_early_forks(self) -> Iterator[tuple[ShardId, LogIndex]]:
        """Yield the forks at which a recovery after the target time may have cut a source off from an ancestor's entries."""
        for source, past in self._sources:
            split = max([each.at for each in self._catalog.divisions.get(source, ())], default=math.inf)
            for fork, number in _branches(past.lineage):
                if fork <= split and ((number + 1) * 1000 > self._catalog.at_ms or fork not in self._recorded_forks):
                    yield source, fork

    def only_in(self, base: Base) -> Iterator[LeftOut]:
        """Yield a summary for each restored shard that lacks unlogged entries of a base. `omitted` covers logged ones."""
        if base.end.now_ms > self._catalog.at_ms:
            return
        for source, past in self._sources_of(base):
            if (shared := self._lacks_after(base, source, past)) is not None:
                since_ms = newest_restored_ms(self._archive, past) if shared == past.last else 0
                yield LeftOut(base.name.shard, base.end.through - shared, 0, since_ms, more_in_base=True)

    def short_of(self, base: Base) -> Iterator[tuple[ShardId, int]]:
        """Yield the sources that lack unlogged entries of a later base, unless their log continues beyond the target time.

        Each comes with the time of the last command that it shares with the base.
        """
        branches, catalog = _branches(base.end.lineage), self._catalog
        for source, past in self._sources_of(base):
            # One recovery gives all its timelines the same number. Only the fork shows whether the base descends from this one.
            lines = [line for line in catalog.lines.of(source).values() if _branches(line.lineage) <= branches]
            later = [line.later_than(catalog.at_ms) for line in lines]
            continues = any(each is not None and each.first <= past.last + 1 for each in later)
            if not continues and (shared := self._lacks_after(base, source, past)) is not None:
                yield source, self._time_at(past, shared)

    def _time_at(self, past: RestoreSource, index: int) -> int:
        """Return the time of a source's last command up to an index, or 0 if the source starts later."""
        entries = [each._replace(last=min(each.last, LogIndex(index))) for each in past.entries if each.first <= index]
        return newest_restored_ms(self._archive, past._replace(entries=entries)) if past.point <= index else 0

    def _lacks_after(self, base: Base, source: ShardId, past: RestoreSource) -> int | None:
        """Return the last index that a source shares with a base, or None if it lacks no unlogged entry of that base."""
        name, end = base
        shared = _last_shared(past, end.lineage)
        if source < name.shard:  # an ancestor's entry at the same index is a different one
            shared = min(shared, name.point - 1)
        if end.through <= shared or self._is_abandoned(name.shard, name.line, end.now_ms, source, past):
            return None
        unlogged = last_unlogged(self._catalog.lines, self._catalog.divisions, base)
        while unlogged in end.lineage.forks:  # the entry of a recovery has no commands
            unlogged -= 1
        return shared if unlogged > shared else None

    def _sources_of(self, base: Base) -> list[tuple[ShardId, RestoreSource]]:
        """Return the sources from which the documents of a base are restored."""
        if base.name.shard == SYSTEM_SHARD:
            return [(SYSTEM_SHARD, self._system)]
        return self._sources[bisect_right(self._starts, base.end.start) - 1 : bisect_left(self._starts, base.end.end)]

    def omitted(self, shard: ShardId) -> Iterator[tuple[int, int]]:
        """Yield the time of each entry of a shard that has omitted commands, and their number."""
        for segment in self._doubtful(shard):
            for index, payload in commands_of(self._archive, segment):
                entry = decode_entry(payload)
                hashes = [key_hash(each.space, each.key) for each in entry.commands if each.key]
                count = sum([not self._is_accounted_for(segment, index, entry.now_ms, at) for at in hashes])
                if count and entry.now_ms <= self._catalog.at_ms:
                    yield entry.now_ms, count

    def only_copied(self, shard: ShardId) -> dict[LogIndex, tuple[int, int]]:
        """Like `omitted`, by index, for the commands of other shards' documents that follow those shards' archived logs.

        A child that was loaded from an ancestor's log ships those entries again, and may have their only copy.
        """
        found = {}
        for line in self._catalog.lines.of(shard).values():
            lineage, last = line.lineage, self._last_copy(shard, line.lineage)
            first = min([self._shortest.get(number, last) for number in (0, *lineage.parent.numbers)])
            for segment in entries_after([each for each in line.segments if max(each.first, first + 1) <= last], first):
                for index, payload in commands_of(self._archive, segment._replace(last=min(segment.last, LogIndex(last)))):
                    entry = decode_entry(payload)
                    count = sum(
                        source != shard and index > self._known[source] and past.lineage == lineage.until(past.last)
                        for source, past in [
                            self._source_at(key_hash(each.space, each.key)) for each in entry.commands if each.key
                        ]
                    )
                    if count and entry.now_ms <= self._catalog.at_ms:
                        found[index] = entry.now_ms, count
        return found

    def _source_at(self, at: int) -> tuple[ShardId, RestoreSource]:
        return self._sources[bisect_right(self._starts, at) - 1]

    def _doubtful(self, shard: ShardId) -> Iterator[LogSegment]:
        """Yield the segments that must be read."""
        lines, inherited = self._catalog.lines.of(shard), self._last_inherited(shard)
        for number, line in lines.items():
            may_be_wider = number > 0 and (self._has_overlaps or number < max(lines))  # than the restored shard
            entries = [each for chain in line.chains() for each in chain]
            for segment in entries_after(entries, self._last_copy(shard, line.lineage)):
                is_whole = _includes(self._pasts.get(shard), segment.line, segment.last)
                if segment.time_ms and (not is_whole or may_be_wider or segment.last > inherited):
                    yield segment
                if segment.time_ms > self._catalog.at_ms:
                    break

    def _last_inherited(self, shard: ShardId) -> int:
        """Return the index after which a shard's descendants may lack entries that the shard itself restores."""
        return min([fork - 1 for source, fork in self._early_forks if source > shard], default=INDEX_MAX)

    def _last_copy(self, shard: ShardId, lineage: Lineage) -> int:
        """Return the index up to which a timeline repeats entries that are restored, or audited in an earlier timeline."""
        covered = [line.logged for number, line in self._catalog.lines.of(shard).items() if number < lineage.line]
        if shard in self._pasts and (self._catalog.at_ms == math.inf or lineage.line in self._pasts[shard].lineage.numbers):
            covered.append(LogIndex(self._last_inherited(shard)))
        return min(lineage.fork, max(covered, default=0))

    def _is_accounted_for(self, segment: LogSegment, index: LogIndex, time_ms: int, at: int) -> bool:
        """Whether a command for the hash `at` is restored, or was abandoned by a recovery."""
        source, past = self._source_at(at)
        lineage = self._catalog.lines[segment.shard, segment.line].lineage
        # An ancestor has a different entry at this index. So may a descendant, whose timeline of this number can fork earlier.
        is_same_log = source == segment.shard or (source > segment.shard and index >= lineage.fork)
        if is_same_log and _includes(past, segment.line, index):
            return True
        if index < lineage.fork and _includes(past, lineage.until(index).line, index):
            return True  # a child that was loaded from its parent's log ships those entries again
        return self._is_abandoned(segment.shard, segment.line, time_ms, source, past)

    def _is_abandoned(self, shard: ShardId, line: int, time_ms: int, source: ShardId, past: RestoreSource) -> bool:
        """Whether a recovery before the target time replaced a shard's state at `time_ms` with the history of `past`."""
        if past.lineage.line <= line or (source < shard and shard in self._mapped):
            return False
        fork, number = min([(fork, number) for fork, number in _branches(past.lineage) if number > line])
        if (number + 1) * 1000 <= self._catalog.at_ms:
            return source == shard or time_ms <= self._recovered_ms
        return fork in self._recorded_forks and time_ms <= self._recovered_ms


def _branches(lineage: Lineage) -> set[tuple[LogIndex, int]]:
    return set(zip(lineage.forks, lineage.numbers, strict=True))


def _last_shared(past: RestoreSource, lineage: Lineage) -> int:
    """Return the last index of a restore source before it diverges from a lineage."""
    return min([past.last, *[fork - 1 for fork, _ in _branches(past.lineage) ^ _branches(lineage)]])


def _includes(past: RestoreSource | None, line: int, index: LogIndex) -> bool:
    return past is not None and index <= past.last and past.lineage.includes(line, index)
