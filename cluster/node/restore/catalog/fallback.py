"""Excludes the bases that a plan cannot use, so that the next plan starts at an older base or at the first entry.

A restore, `moot backup verify` and a recovery all run the same loop until nothing more is excluded: plan, read the plan's
dependencies, exclude. An excluded base stays in the catalog, because its `end` object still shows the shard's hash range.

Falling back never loses entries silently. A corrupt base is listed among the problems, so
`cluster.node.restore.catalog.unreadable` compares it with the end of the next plan. A base whose only fault is missing packs is
excluded only if an older source reaches the same entry.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from cluster.errors import ArchiveDamaged
from cluster.node.restore.catalog.catalog import Archive, Catalog, errors_in
from cluster.node.restore.catalog.dependencies import Load, MissingObjects, find_lacks
from cluster.node.restore.catalog.source import Base, RestoreSource, older_sources


def exclude_damaged(archive: Archive, catalog: Catalog, bases: Iterable[Base]) -> Catalog:
    """Read these bases, and return a catalog that excludes the corrupt ones. Raises Unavailable."""
    damaged = []
    errors: dict[str, ArchiveDamaged] = {}
    for base in bases:
        if found := errors_in(archive.records(base)):
            damaged.append(base)
            errors |= found
    return catalog.excluding(damaged).with_errors(errors).with_unexpired(archive)


def bases_to_exclude(archive: Archive, catalog: Catalog, loads: Sequence[Load], lacks: MissingObjects) -> list[Base]:
    """Return each base that is corrupt, or that loses more documents to unreadable packs than an older source does.

    If there are any, the caller must plan again without them. Raises ArchiveDamaged and Unavailable.
    """
    return list(lacks.bases) or [base for load in loads for base in _worse_bases(archive, catalog, load, lacks)]


def _worse_bases(archive: Archive, catalog: Catalog, load: Load, lacks: MissingObjects) -> list[Base]:
    """Return the bases of a load that are newer than the first source that loses fewer documents, if there is such a source."""
    lost = {stub.document for stub in lacks.stubs if stub.shard == load.shard}
    if not lost or not isinstance(load.source, RestoreSource) or load.source.base is None:
        return []
    newer = [load.source.base]
    for source in older_sources(catalog.timelines, catalog.divisions, load.source):
        other = find_lacks(archive, [load._replace(source=source)], offloads=lacks.offloads, files=())
        if not other.bases and other.code.keys() <= lacks.code.keys() and {stub.document for stub in other.stubs} < lost:
            return newer
        newer += [] if source.base is None else [source.base]
    return []
