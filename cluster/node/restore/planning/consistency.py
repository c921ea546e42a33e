"""Ends a restore at the newest consistent cut (`cluster.node.restore.planning.cut`), and reports omissions and unverified
state.

Two kinds of archived state have no log that shows their causes, and are omitted if the shard can be restored without them: a
base that was archived before its entries, and a shard whose split was not archived (`cluster.node.restore.planning.orphans`).
The cut never omits an erasure of a document's history, because the restore would then drop the whole document
(`cluster.node.restore.planning.erased`).

Causes are also unknown for entries in a gap, entries before the oldest archived one, and entries from release 0.3 or earlier. A
cause precedes its effect, so such entries are harmless if all other shards are restored to a clearly later time. This is the
only test that uses clocks, and it only determines whether to warn.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Container, Iterable, Iterator
from datetime import UTC, datetime
from functools import partial
from typing import NamedTuple

from cluster.errors import ArchiveDamaged
from cluster.foundation.session.operations import Cause
from cluster.ids import SYSTEM_SHARD, LogIndex, ShardId
from cluster.node.restore.catalog.catalog import Archive, Catalog
from cluster.node.restore.catalog.forks import CLOCK_SKEW_MS
from cluster.node.restore.catalog.source import ContiguousLog, LogSegment, RestoreSource, SourceMissing, entries_after, trail_of
from cluster.node.restore.planning.cut import Cut, Log, newest_cut
from cluster.node.restore.planning.erased import last_history_erasure
from cluster.node.restore.planning.layout import Layout
from cluster.node.restore.planning.orphans import Forks, orphans_of, recorded_forks
from cluster.shard.archive.names import DAY_MS, parse_log_name
from cluster.shard.map.map import Shard
from cluster.shard.model.causes import UNKNOWN, causes_in
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.entries import SPLIT_MARK, decode_entry, entry_time_ms
from cluster.shard.storage.keys import INDEX_MAX

Arrange = Callable[[Catalog, Container[ShardId]], Layout]
"""`cluster.node.restore.planning.layout.arrange`, as a function of the catalog and the undone shards."""


class OmittedEntries(NamedTuple):
    """A summary of one shard's archived entries that a restore omits.

    commands: the number of omitted commands. Commands that are archived only as part of a base are not counted.
    since_ms: the time of the first omitted entry. If only a base contains that entry, it is a lower bound, or 0 if unknown.
    in_latest: whether a restore with `--latest` includes the entries.
    more_in_base: whether an omitted base may have commands beyond those that are counted.
    """

    shard: ShardId
    entries: int
    commands: int
    since_ms: int
    in_latest: bool = True
    more_in_base: bool = False


class RestorePoint(NamedTuple):
    """The point in the shards' logs at which a restore stops.

    latest: the layout without the consistent cut.
    left_out: the archived entries after that point.
    unverified: the reasons why the result may be inconsistent; empty if it is consistent.
    """

    layout: Layout
    latest: Layout
    left_out: list[OmittedEntries]
    unverified: list[str]


def end_at_latest(archive: Archive, catalog: Catalog, layout: Layout, metadata: ClusterMetadata) -> RestorePoint:
    """End every shard at its newest archived state. Raises ArchiveDamaged."""
    reasons = ["each shard is restored to its own latest state"] if len(layout.shards) > 1 else []
    return RestorePoint(
        layout, layout, list(_unusable(archive, catalog, layout, metadata)), [*reasons, *_describe_torn(layout)]
    )


def end_salvaged(layout: Layout, why: str) -> RestorePoint:
    """End every shard as `cluster.node.restore.planning.salvage` has chosen. `why` is the error of the regular planner."""
    reason = f"as a last resort, each range has its newest complete state, even one that a recovery abandoned (otherwise {why})"
    return RestorePoint(layout, layout, [], [reason, *_describe_torn(layout)])


def end_at_cut(archive: Archive, catalog: Catalog, arrange: Arrange, metadata: ClusterMetadata) -> tuple[Catalog, RestorePoint]:
    """Return a catalog whose cuts are lowered until they are consistent, and that point. Raises ArchiveDamaged."""
    latest = arrange(catalog, ())
    trails = _trails(catalog, latest)
    unusable = list(_unusable(archive, catalog, latest, metadata))
    try:
        catalog, layout, reasons = _narrow_to_cut(archive, catalog, arrange, latest, recorded_forks(metadata.recoveries))
    except ArchiveDamaged as error:
        reason = f"the newest consistent cut cannot be restored: {error.message}"
        return catalog, RestorePoint(latest, latest, unusable, [reason, *_describe_torn(latest)])
    ends = {each.shard: layout.sources[each.shard].last for each in layout.shards}
    rows = [_left_out(archive, shard, latest.sources[shard], trail, ends.get(shard)) for shard, trail in sorted(trails.items())]
    left_out = [row for row in rows if row.entries]
    reasons += [*_describe_torn(layout), *_unknown_causes(catalog, layout, left_out)]
    return catalog, RestorePoint(layout, latest, left_out + unusable, reasons)


def newest_restored_ms(archive: Archive, source: RestoreSource) -> int:
    """Return the time of the newest entry or base in a restore source, or 0. Raises ArchiveDamaged."""
    for segment in reversed(source.entries):
        if times := [entry_time_ms(payload) for _, payload in commands_of(archive, segment)]:
            return times[-1]
    return 0 if source.base is None else source.base.end.now_ms


def restored_ms_at(archive: Archive, source: RestoreSource, index: int) -> int:
    """Return the time of a source's last command up to an index, or 0 if the source starts later. Raises ArchiveDamaged."""
    entries = [each._replace(last=min(each.last, LogIndex(index))) for each in source.entries if each.first <= index]
    return newest_restored_ms(archive, source._replace(entries=entries)) if source.point <= index else 0


# -- the cut -----------------------------------------------------------------------------------------------------------------


def _narrow_to_cut(
    archive: Archive, catalog: Catalog, arrange: Arrange, layout: Layout, forks: Forks
) -> tuple[Catalog, Layout, list[str]]:
    """Return the catalog and the layout at the consistent cut, and the reasons why they may still be inconsistent.

    A cut can undo a split or a recovery, so each new layout is checked again.
    """
    undone: set[ShardId] = set()
    while True:
        orphans, needed = orphans_of(catalog, layout, forks)
        if orphans - undone:  # an undone shard remains if its source is not that of its neighbor
            undone |= orphans
            catalog = catalog.without_timelines(key for key in catalog.timelines if key[0] in orphans)  # and their own splits
        else:
            trails = _trails(catalog, layout)
            logs = [_log_of(each, layout.sources[each.shard], trails[each.shard]) for each in layout.shards]
            cut = _cut_after_erasures(archive, logs)
            lowered = {shard: end for shard, end in cut.ends.items() if end < layout.sources[shard].last}
            if not lowered:
                return catalog, layout, list(_describe_forced(cut, needed))
            cuts = [
                catalog.cuts_to_end(layout.histories[shard].shard, layout.sources[shard].lineage, end)
                for shard, end in lowered.items()
            ]
            before = catalog.cuts
            catalog = catalog.with_cuts(*cuts)
            if catalog.cuts == before:
                raise SourceMissing.of(min(lowered), f"shard {min(lowered)} cannot be restored to an earlier entry")

        layout = arrange(catalog, undone)


def _describe_forced(cut: Cut, orphans: Iterable[ShardId]) -> Iterator[str]:
    """Describe the state that a restore must include even though its cause is missing."""
    for shard in sorted(orphans):
        yield f"the split that created shard {shard} is not archived, but the shard is kept because it contains an erasure"
    for shard, index in sorted(cut.forced.items()):
        yield f"entry {index} of shard {shard} depends on a missing entry of another shard, but a base or erasure requires it"


def _cut_after_erasures(archive: Archive, logs: list[Log]) -> Cut:
    """Return the newest cut that includes all history erasures and the splits that lead to them."""
    cut = newest_cut(logs, partial(_causes_of, archive))
    floors: dict[ShardId, LogIndex] = {}
    for log in logs:
        end = cut.ends[log.shard]
        if end < log.last and (index := last_history_erasure(entries_after(log.entries, end))) is not None:
            for segment in log.entries:
                floors[segment.shard] = max(floors.get(segment.shard, end), min(segment.last, index))
    if not floors:
        return cut
    raised = [log._replace(floor=min(log.last, max(log.floor, floors.get(log.shard, log.floor)))) for log in logs]
    return newest_cut(raised, partial(_causes_of, archive))


def _trails(catalog: Catalog, layout: Layout) -> dict[ShardId, ContiguousLog]:
    return {
        each.shard: trail_of(
            catalog.timelines, catalog.divisions, archived, catalog.cuts, catalog.at_ms, (each.start, each.end)
        )
        for each in layout.shards
        for archived in [layout.histories[each.shard].shard]
    }


def _log_of(shard: Shard, source: RestoreSource, trail: ContiguousLog) -> Log:
    """Build a shard's input to the cut. The shard ends with its log, unless every usable base contains later entries."""
    if trail.floor > trail.last:
        return Log(shard.shard, shard.start, source.lineage, trail.entries, source.last, source.last)
    return Log(shard.shard, shard.start, source.lineage, trail.entries, trail.floor, trail.last)


def commands_of(archive: Archive, segment: LogSegment) -> Iterator[tuple[LogIndex, bytes]]:
    """Yield the index and payload of each entry that has commands."""
    for run in archive.entries(segment):
        for index, payload in enumerate(run.payloads, run.first_index):
            if payload and payload[0] != SPLIT_MARK:
                yield LogIndex(index), payload


def _causes_of(archive: Archive, segment: LogSegment) -> Iterator[tuple[LogIndex, list[Cause]]]:
    return ((index, causes_in(payload)) for index, payload in commands_of(archive, segment))


# -- the report --------------------------------------------------------------------------------------------------------------


def _left_out(archive: Archive, shard: ShardId, latest: RestoreSource, trail: ContiguousLog, end: int | None) -> OmittedEntries:
    """Summarize the entries of a shard that the cut omits. Entries from before a split are attributed to the parent.

    end: the shard's last restored index, or None if its split is undone.
    """
    inherited = max([each.last for each in trail.entries if each.shard != shard], default=0)
    if end is not None:
        end = max(inherited, end)
    else:
        end = inherited or (trail.entries[0].first - 1 if trail.entries else latest.point - 1)
    commands, since_ms = _count_commands(archive, entries_after(trail.entries, end))
    return OmittedEntries(shard, max(latest.last - end, 0), commands, since_ms)


def _unusable(archive: Archive, catalog: Catalog, latest: Layout, metadata: ClusterMetadata) -> Iterator[OmittedEntries]:
    """Summarize the logged commands of shards that cannot be restored because their split is not archived.

    A shard that is absent from the map after a later recovery is skipped, because that recovery abandoned it.
    """
    mapped = set() if metadata.shard_map is None else {each.shard for each in metadata.shard_map.shards}
    recovered_ms = max([each.at_ms for each in metadata.recoveries], default=0)
    splits = catalog.splits
    restored = {SYSTEM_SHARD, *latest.histories, *[each.shard for each in latest.histories.values()]}

    for shard in sorted({shard for shard, _ in catalog.timelines} - restored):
        number, timeline = max(catalog.timelines.of(shard).items())
        is_split_off = shard in splits or shard not in catalog.divisions
        if is_split_off and (shard in mapped or timeline.newest_ms > recovered_ms):
            cut = catalog.cuts.get((shard, number), LogIndex(INDEX_MAX))
            own = entries_after([each for chain in timeline.chains() for each in chain], timeline.lineage.fork)
            entries = [each._replace(last=min(each.last, cut)) for each in own if each.first <= min(each.last, cut)]
            commands, since_ms = _count_commands(archive, entries)
            if commands:
                yield OmittedEntries(
                    shard, sum([each.last - each.first + 1 for each in entries]), commands, since_ms, in_latest=False
                )


def _count_commands(archive: Archive, entries: Iterable[LogSegment]) -> tuple[int, int]:
    """Return the number of commands in these entries and the time of the first, which is 0 if there are none."""
    commands = 0
    since_ms = 0
    for segment in entries:
        for _, payload in commands_of(archive, segment):
            entry = decode_entry(payload)
            commands = commands + len(entry.commands)
            since_ms = since_ms or entry.now_ms
    return commands, since_ms


def _describe_torn(layout: Layout) -> Iterator[str]:
    """Describe the shards whose own documents may be restored to different points in time."""
    for shard in sorted([each.shard for each in layout.shards if layout.sources[each.shard].is_torn]):
        yield f"the base of shard {shard} was taken while commands ran, and the archived log is missing some of them"


def _unknown_causes(catalog: Catalog, layout: Layout, left_out: Collection[OmittedEntries]) -> Iterator[str]:
    """Describe the restored entries whose causes are unknown and that are too recent to be harmless."""
    complete = _complete_ms(catalog, layout, left_out)
    oldest = sorted(complete, key=complete.__getitem__)[:2]
    for shard, trail in sorted(_trails(catalog, layout).items()):
        others_ms = next((complete[each] for each in oldest if each != shard), None)
        if others_ms is None:
            continue
        if any(UNKNOWN in each.causes and each.time_ms + CLOCK_SKEW_MS > others_ms for each in trail.entries):
            yield f"shard {shard} has recent messages or link updates from release 0.3 or earlier, whose causes are unknown"
        if _unlogged_ms(layout.sources[shard], trail) > others_ms:
            yield f"the base of shard {shard} contains recent entries that are missing from the archived log"


def _unlogged_ms(source: RestoreSource, trail: ContiguousLog) -> float:
    """Return an upper bound, on any clock, for the times of restored entries that only a base contains; 0 if there are none."""
    if source.base is None or not trail.floor:
        return 0
    if source.base.end.through > trail.last or not trail.entries:
        return source.base.end.now_ms + CLOCK_SKEW_MS
    first_ms = min([trail.floor_ms, *[each.time_ms for each in trail.entries if each.time_ms]])
    return min(first_ms + CLOCK_SKEW_MS, _day_ms(trail.entries[0]) + DAY_MS)


def _complete_ms(catalog: Catalog, layout: Layout, left_out: Collection[OmittedEntries]) -> dict[ShardId, float]:
    """Return, by shard, a time before which all its entries are restored. Leaders report idle shards several times a day."""
    known: dict[ShardId, float] = {each.shard: 0 for each in layout.shards}
    for (shard, _), timeline in catalog.timelines.items():
        if shard in known:
            reported = max(timeline.segments, key=lambda each: each.name, default=None)
            known[shard] = min(
                catalog.at_ms, max(known[shard], timeline.newest_ms, 0 if reported is None else _day_ms(reported))
            )
    for row in left_out:
        if row.shard in known:
            known[row.shard] = min(known[row.shard], row.since_ms) if row.commands else 0
    for shard in known:
        known[shard] = min(known[shard], catalog.before_gaps.get(layout.histories[shard].shard, known[shard]))
        if (base := layout.sources[shard].base) is not None and base.end.began_ms:
            # No margin for skew here: when an archive is refilled, the shards begin their bases right after its oldest entries.
            known[shard] = max(known[shard], base.end.began_ms + CLOCK_SKEW_MS)
    return known


def _day_ms(segment: LogSegment) -> float:
    """Return the start of the day on which a segment was shipped."""
    name = parse_log_name(segment.name)
    assert name is not None, "the catalog uses no other objects"
    return datetime.fromisoformat(name.day).replace(tzinfo=UTC).timestamp() * 1000
