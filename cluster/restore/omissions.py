"""Audits a finished restore plan against the archived log, so that a wrong choice of sources cannot omit commands silently.

The audit does not know how the plan was made. It looks up the restored shard of each command's document.

Invariant: each command up to the target time in the log objects that were read is restored, reported as omitted, or known to
have been abandoned by a recovery.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator

from cluster.ids import SYSTEM_SHARD, LogIndex, ShardId
from cluster.raft.lineage import Lineage
from cluster.restore.catalog import Archive, Catalog
from cluster.restore.consistency import Ending, LeftOut, commands_of
from cluster.restore.layout import Layout
from cluster.restore.restore_source import LogSegment, RestoreSource, entries_after
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.entries import decode_entry
from cluster.shardmap.hashing import key_hash


def unreported(archive: Archive, catalog: Catalog, ending: Ending, metadata: ClusterMetadata) -> Iterator[LeftOut]:
    """Summarize, by shard, the commands that a plan omits beyond those that it reports. Raises ArchiveDamaged."""
    audit = _Audit(archive, catalog, ending.layout, metadata)
    for shard in sorted({shard for shard, _ in catalog.lines} - {SYSTEM_SHARD, *catalog.before_gaps}):
        if omitted := sorted(audit.omitted(shard)):
            reported = [row for row in ending.left_out if row.shard == shard]
            commands = sum([count for _, count in omitted]) - sum([row.commands for row in reported])
            if commands > 0:
                yield LeftOut(shard, min(len(omitted), commands), commands, omitted[0][0], in_latest=False)


class _Audit:
    """A comparison of the archived commands with the sources of the restored shards."""

    def __init__(self, archive: Archive, catalog: Catalog, layout: Layout, metadata: ClusterMetadata) -> None:
        self._archive = archive
        self._catalog = catalog
        self._starts = [each.start for each in layout.shards]
        self._sources = [(layout.sources[each.shard].shard, layout.pasts[each.shard]) for each in layout.shards]
        self._pasts = dict(self._sources)
        self._has_overlaps = any(layout.sources[each.shard].end > each.end for each in layout.shards)
        self._mapped = set() if metadata.shard_map is None else {each.shard for each in metadata.shard_map.shards}
        self._recovered_ms = max([each.at_ms for each in metadata.recoveries], default=0)

    def omitted(self, shard: ShardId) -> Iterator[tuple[int, int]]:
        """Yield the time of each entry of a shard that has omitted commands, and their number."""
        for segment in self._doubtful(shard):
            for index, payload in commands_of(self._archive, segment):
                entry = decode_entry(payload)
                hashes = [key_hash(each.space, each.key) for each in entry.commands if each.key]
                count = sum([not self._is_accounted_for(segment, index, entry.now_ms, at) for at in hashes])
                if count and entry.now_ms <= self._catalog.at_ms:
                    yield entry.now_ms, count

    def _doubtful(self, shard: ShardId) -> Iterator[LogSegment]:
        """Yield the segments that must be read."""
        lines = self._catalog.lines.of(shard)
        for number, line in lines.items():
            may_be_wider = number > 0 and (self._has_overlaps or number < max(lines))  # than the restored shard
            entries = [each for chain in line.chains() for each in chain]
            for segment in entries_after(entries, self._last_copy(shard, line.lineage)):
                is_whole = _includes(self._pasts.get(shard), segment.line, segment.last)
                if segment.time_ms and (not is_whole or may_be_wider):
                    yield segment
                if segment.time_ms > self._catalog.at_ms:
                    break

    def _last_copy(self, shard: ShardId, lineage: Lineage) -> int:
        """Return the index up to which a timeline repeats entries that are restored, or audited in an earlier timeline."""
        if shard in self._pasts:
            return lineage.fork
        earlier = [line.logged for number, line in self._catalog.lines.of(shard).items() if number < lineage.line]
        return min(lineage.fork, max(earlier, default=0))

    def _is_accounted_for(self, segment: LogSegment, index: LogIndex, time_ms: int, at: int) -> bool:
        """Whether a command for the hash `at` is restored, or was abandoned by a recovery."""
        source, past = self._sources[bisect_right(self._starts, at) - 1]
        is_from_ancestor = source < segment.shard  # its entry at the same index is a different one
        if not is_from_ancestor and _includes(past, segment.line, index):
            return True
        lineage = self._catalog.lines[segment.shard, segment.line].lineage
        if index < lineage.fork and _includes(past, lineage.until(index).line, index):
            return True  # a child that was loaded from its parent's log ships those entries again
        if past.lineage.line <= segment.line or (is_from_ancestor and segment.shard in self._mapped):
            return False
        return time_ms <= self._recovered_ms or (source == segment.shard and past.lineage.line * 1000 <= self._catalog.at_ms)


def _includes(past: RestoreSource | None, line: int, index: LogIndex) -> bool:
    return past is not None and index <= past.last and past.lineage.includes(line, index)
