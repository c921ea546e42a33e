"""Replays the part of the system shard that a restore leaves out, to find every later version of the cluster metadata."""

from __future__ import annotations

import math
from typing import Final

from cluster.ids import SYSTEM_SHARD, LogIndex
from cluster.node.restore.catalog.catalog import Archive, Catalog
from cluster.node.restore.catalog.source import RestoreSource, earlier_sources, entries_after, older_sources
from cluster.node.restore.planning.metadata import SystemDocument, replay_metadata
from cluster.shard.model.cluster_metadata import ClusterMetadata

Place = tuple[int, int]
"""A timeline and a log index (`RestoreSource.place`)."""
BEGINNING: Final[Place] = (0, 0)


def metadata_after(archive: Archive, catalog: Catalog, place: Place, until_ms: float = math.inf) -> list[ClusterMetadata]:
    """Return the archived versions of the metadata after a place in the system shard's log, in order. Raises ArchiveDamaged.

    A base stands in for the versions in a gap before it. As with erasures, what a recovery had lost by `place` does not count.

    until_ms: the time of the last version to return.
    """
    versions: list[ClusterMetadata] = []
    for source in _list_sources(catalog):
        if source.place > place:
            versions += _replay(archive, _reaching_back(catalog, source, place), place, until_ms)
            place = source.place
    return versions


def _list_sources(catalog: Catalog) -> list[RestoreSource]:
    """Return the sources of the system shard in order. The last of each timeline continues across gaps.

    The metadata after such a gap cannot be restored, but the entries still show what they have revoked.
    """
    sources = sorted(earlier_sources(catalog.timelines, catalog.divisions, SYSTEM_SHARD), key=lambda each: each.place)
    for number, last in {each.lineage.timeline: each for each in sources}.items():
        timeline = catalog.timelines.get((SYSTEM_SHARD, number))
        chains = [] if timeline is None else timeline.chains()
        if rest := entries_after([segment for chain in chains for segment in chain], last.last):
            sources[sources.index(last)] = last._replace(entries=last.entries + rest, last=rest[-1].last)
    return sources


def _reaching_back(catalog: Catalog, source: RestoreSource, place: Place) -> RestoreSource:
    """Return the shortest equivalent source that begins at or before a place, or else the longest."""
    for each in (source, *older_sources(catalog.timelines, catalog.divisions, source)):
        if _place_of(each, _through(each)) <= place:
            break
    return each


def _replay(archive: Archive, source: RestoreSource, after: Place, until_ms: float) -> list[ClusterMetadata]:
    versions: list[ClusterMetadata] = []

    def note(index: LogIndex, system: SystemDocument) -> None:
        if _place_of(source, max(index, _through(source))) > after and system.time_ms <= until_ms:
            versions.append(system.metadata)

    replay_metadata(archive, source, note)
    return versions


def _place_of(source: RestoreSource, index: LogIndex) -> Place:
    return source.lineage.until(index).timeline, index


def _through(source: RestoreSource) -> LogIndex:
    """Return the last entry that a source's base can include."""
    return LogIndex(0) if source.base is None else source.base.end.through
