"""Chooses the shards of a restored cluster. It uses the recovery planner, because a restore is a recovery without survivors.

The logs record how shards were split. The system shard records a split slightly later, and logs and bases reach the archive in
any order. The archived shard map may therefore miss a split, or contain one that is otherwise absent from the archive.

A restore differs from a recovery in two ways. First, it accepts neither an empty range nor a source that ends before a gap,
unless `cluster.node.restore.planning.gaps` has cut the source there. Second, it undoes a split if the child would be loaded
from the parent's history, because no running node knows that child. With `--latest`, the split stays if the parent has a newer
source for its own range.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Container, Iterator, Mapping
from contextlib import suppress
from types import MappingProxyType
from typing import NamedTuple

from msgspec.structs import replace

from cluster.errors import ArchiveDamaged
from cluster.ids import SYSTEM_SHARD, ShardId
from cluster.node.restore.catalog.catalog import Archive, Catalog
from cluster.node.restore.catalog.overlaps import Overlaps, has_taken_over, supersedes
from cluster.node.restore.catalog.source import RestoreSource, SourceMissing, lineage_at, older_sources, source_of
from cluster.node.restore.planning.metadata import SystemDocument
from cluster.node.restore.planning.sources import ArchivedRanges
from cluster.raft.lineage import UNFORKED
from cluster.shard.map.map import MapState, Shard
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.recovery.plan import ShardRecovery
from cluster.shard.recovery.planner import plan_without_survivors
from cluster.shard.recovery.surveys import ArchivedHistory


class Layout(NamedTuple):
    """The shards of a restored cluster and their sources.

    sources: for each shard, the base and log entries from which it is restored.
    histories: for each shard, the archived timeline to which that data belongs. The timeline may belong to an ancestor, from
    which the shard was split off.
    salvaged: in a layout of `cluster.node.restore.planning.salvage`, the timeline and index up to which each shard has its
        range's commands.
    """

    shard_map: MapState
    sources: dict[ShardId, RestoreSource]
    histories: dict[ShardId, ArchivedHistory]
    salvaged: Mapping[ShardId, tuple[int, int]] = MappingProxyType({})

    @property
    def shards(self) -> list[Shard]:
        """All shards except the system shard, in hash order."""
        return [each for each in self.shard_map.shards if each.shard != SYSTEM_SHARD]


def arrange(catalog: Catalog, system: SystemDocument, *undone: Container[ShardId], latest: bool = False) -> Layout:
    """Return the layout at the catalog's current cuts, without the shards in `undone`. Raises ArchiveDamaged.

    latest: whether a parent keeps its newest source when the adjacent child needs an earlier one.
    """
    decided = system.metadata.shard_map
    assert decided is not None, "replay_metadata has found one"
    newest, missing = catalog.sources()
    newest = {shard: source for shard, source in newest.items() if not any(shard in each for each in undone)}
    ranges, sources = choose_sources(catalog, system, newest)

    histories: dict[ShardId, ArchivedHistory] = {}
    shards: list[Shard] = []
    for each in ranges:
        if each.archived is None:
            why = missing.get(each.shard, f"the archive has no source for the hashes {each.start:08x}-{each.end - 1:08x}")
            raise SourceMissing.of(each.shard, why)
        left = histories[shards[-1].shard] if shards else None
        if left is not None and left.shard == each.archived.shard and (left == each.archived or not latest):
            shards[-1] = replace(shards[-1], end=each.end)
        else:
            shards.append(Shard(each.shard, each.start, each.end, 1, decided.shards[0].replicas))
        histories[shards[-1].shard] = each.archived

    chosen = {SYSTEM_SHARD: newest[SYSTEM_SHARD]} | {shard: sources[history] for shard, history in histories.items()}
    return Layout(map_of(decided, shards), newest | chosen, histories)


def choose_sources(
    catalog: Catalog, system: SystemDocument, newest: Mapping[ShardId, RestoreSource]
) -> tuple[list[ShardRecovery], dict[ArchivedHistory, RestoreSource]]:
    """Return all hash ranges in order, including those without a source, and the restore source of each history.

    newest: the newest restore source of each usable shard.

    Raises ArchiveDamaged.
    """
    starts = starts_of(catalog, system.metadata, newest)
    abandoned = catalog.divisions.keys() - starts.keys()  # a recovery lost their splits
    ranges = ArchivedRanges(catalog, system.ranges)
    sources = dict(
        each for shard in newest if shard not in abandoned for each in _without_gap(catalog, ranges, shard, newest[shard])
    )
    for shard, source in catalog.before_splits:
        if shard in newest and shard not in abandoned:
            sources = dict(ranges.histories(shard, source, earlier=False)) | sources
    orders = plan_without_survivors(starts, list(sources))
    if any(each.archived and each.archived.timeline and each.archived.shard != each.shard for each in orders):
        # A stale copy (`cluster.node.restore.catalog.overlaps`) must not replace a better one, even one that requires an
        # earlier cut.
        living = [each for each in sources if each.shard in starts]
        earlier = [
            history for each in living for history, _ in ranges.histories(each.shard, None, earlier=True, reshipped=False)
        ]
        usable = Overlaps(living)
        known = Overlaps(earlier)
        orders = [dataclasses.replace(each, archived=usable.nearest_source(each)) for each in orders]
        orders = [
            each if known.nearest_source(each) is each.archived else dataclasses.replace(each, archived=None) for each in orders
        ]
    return orders, sources


def superseded_shards(archive: Archive, catalog: Catalog, system: SystemDocument) -> set[ShardId]:
    """Return the shards that were abandoned by a recovery whose record is not archived. Raises ArchiveDamaged.

    They are still in the archived map, but another shard has run the later commands of their documents. The record of a
    later recovery does not rule this out, because that recovery may have continued from the outdated map. The catalog must
    be a result of `skip_narrowed_bases`.
    """
    if not catalog.highest_timeline:
        return set()

    layout = arrange(catalog, system)
    overlaps = Overlaps(layout.histories.values())
    superseded = {
        other.shard
        for shard, history in layout.histories.items()
        if layout.sources[shard].lineage.timelines or not system.metadata.recoveries  # counted timelines are not comparable
        for other in overlaps.within(history)
        if has_taken_over(archive, layout.sources[shard], other)
    }

    try:
        arrange(catalog, system, superseded)
    except ArchiveDamaged:  # they have the only copy of some hashes; `cluster.node.restore.planning.omissions` reports the loss
        return set()
    return superseded


def skip_narrowed_bases(archive: Archive, catalog: Catalog, system: SystemDocument) -> Catalog:
    """Skip the bases that hide a takeover, because a second recovery has given the range back to the abandoned shard.

    Until that shard's new timeline is archived, only an older source has the range's later commands. Raises ArchiveDamaged.
    """
    if not catalog.highest_timeline:
        return catalog
    layout = arrange(catalog, system)
    ranges = ArchivedRanges(catalog, system.ranges)
    overlaps = Overlaps(layout.histories.values())

    def shows_takeover(history: ArchivedHistory, older: RestoreSource) -> bool:
        wider = ranges.history(history.shard, older)
        within = [] if wider is None else overlaps.within(wider)
        return any(each.start >= history.end and has_taken_over(archive, older, each) for each in within)

    for shard, history in layout.histories.items():
        source = layout.sources[shard]
        timeline = catalog.timelines.get((history.shard, history.timeline))
        if timeline is None or not source.lineage.parent.forks:
            continue
        if timeline.segments:
            sources = [source, *older_sources(catalog.timelines, catalog.divisions, source)]
            first = next((index for index, each in enumerate(sources) if shows_takeover(history, each)), 0)
            if bases := [each.base for each in sources[:first] if each.base is not None]:
                catalog = catalog.excluding(bases)
            continue
        lowered = catalog.without_timelines([(history.shard, history.timeline)])
        with suppress(ArchiveDamaged):
            previous = source_of(lowered.timelines, lowered.divisions, history.shard, lowered.cuts, lowered.at_ms)
            if previous.lineage == source.lineage.parent and shows_takeover(history, previous):
                catalog = lowered.with_early_ends({history.shard: previous.time_ms})
    return catalog


def starts_of(
    catalog: Catalog, metadata: ClusterMetadata, sources: Mapping[ShardId, RestoreSource], *, rivals: bool = False
) -> dict[ShardId, int]:
    """Return the first hash of each shard that is known from the map, from a logged split or from its own base.

    sources: the restore sources of the usable shards.
    rivals: also include a child whose base supersedes the shard at the same hash, although its split is not archived. Both
    remain, because the child may cover only part of the other's range, and forms no consistent cut with the other's parent.
    Also include a child that may have outlived its parent's recovery.

    A split is ignored if its parent is unknown, because a recovery may have lost the parent too. The child then needs a base.
    The same holds if the parent was recovered from before the split, because that recovery may have kept the child.
    A split that a recovery lost may be repeated at the same hash. The later child then replaces the other, if it is usable.
    """
    assert metadata.shard_map is not None, "replay_metadata has found one"
    starts = {each.shard: each.start for each in metadata.shard_map.shards}
    owners = {each.start: each.shard for each in metadata.shard_map.shards}

    splits = catalog.splits
    for child in sorted({*splits, *sources} - starts.keys()):
        if child in splits and splits[child].shard in starts:
            at = splits[child].split.at
            if at in owners:
                if owners[at] == max(owners[at], child, key=lambda each: (each in sources, each)):
                    continue
                del starts[owners[at]]
            starts[child] = at
            owners[at] = child
            continue

        base = sources[child].base if child in sources else None
        if base is None:
            continue
        is_orphan = base.name.shard == child and (child in splits or _is_split_lost(catalog, child))
        if child in catalog.divisions and not is_orphan:
            continue
        owner = owners.get(base.end.start)
        if owner is None or (rivals and base.end.start > 0 and supersedes(sources[child], sources.get(owner))):
            parent = owners[max(start for start in owners if start < base.end.start)]
            may_live = rivals and _may_have_survived(metadata, sources[child], sources.get(parent))
            if may_live or not _may_be_abandoned(catalog, metadata, sources[child], parent):
                starts[child] = base.end.start
                owners[base.end.start] = child
    return starts


def _is_split_lost(catalog: Catalog, child: ShardId) -> bool:
    """Whether a recovery continued a child's parent from before each archived split that created the child."""
    for split in catalog.divisions.get(child, ()):
        lineage = lineage_at(catalog.timelines, catalog.divisions, split.shard, catalog.cuts)
        if lineage is None or lineage.includes(split.timeline, split.at):
            return False
    return True


def _may_have_survived(metadata: ClusterMetadata, child: RestoreSource, parent: RestoreSource | None) -> bool:
    """Whether a child's base has hashes that its parent's base lacks, and no recorded recovery has dropped the child."""
    if child.base is None or parent is None or parent.base is None:
        return False
    return parent.base.end.end < child.base.end.end and all(each.at_ms < child.time_ms for each in metadata.recoveries)


def _may_be_abandoned(catalog: Catalog, metadata: ClusterMetadata, child: RestoreSource, parent: ShardId) -> bool:
    """Whether a recovery may have lost the split of a child that appears in no archived log.

    A recovery counts only if the parent is restored in its timeline. In an earlier timeline, the parent may end before entries
    that the recovery kept and that only the child's base contains.
    """
    lineage = lineage_at(catalog.timelines, catalog.divisions, parent, catalog.cuts) or UNFORKED
    # Releases up to 0.3 number timelines consecutively per shard, so the numbers of two shards may not show which is later.
    later = [row for each in metadata.recoveries if child.time_ms <= each.at_ms for row in each.shards]
    return child.lineage.timeline < lineage.timeline or any(row.last_index + 1 in lineage.forks for row in later)


def _without_gap(
    catalog: Catalog, ranges: ArchivedRanges, shard: ShardId, newest: RestoreSource
) -> Iterator[tuple[ArchivedHistory, RestoreSource]]:
    """Yield the histories of a shard that include all its archived entries.

    A base that was archived ahead of its entries may follow a split, in which case an older base covers more hashes.
    """
    timeline = catalog.timelines.get((shard, newest.lineage.timeline))
    logged = max([each.last for each in timeline.segments], default=0) if timeline is not None else newest.last
    for history, source in ranges.histories(shard, newest, earlier=logged < newest.last, reshipped=False):
        if source is newest or (source.lineage == newest.lineage and logged <= source.last < newest.last):
            yield history, source


def map_of(decided: MapState, shards: list[Shard]) -> MapState:
    """Return the shard map for these shards. A shard's epoch increases only if its range has changed."""
    before = {each.shard: each for each in decided.shards}
    after = [decided.shards[0]]
    for each in shards:
        known = before.get(each.shard, each)
        after.append(replace(known, start=each.start, end=each.end, epoch=known.epoch + (known.end != each.end)))
    return replace(decided, shards=tuple(after), splits=())
