"""Excludes the bases that a plan cannot use, so that the next plan begins with an older base, or with the first entry.

A restore, `moot backup verify` and a recovery all repeat the same steps: plan, read what the plan depends on, and exclude,
until nothing more is excluded. An excluded base stays in the catalog, because its end still shows which range its shard had.

Falling back never loses entries unnoticed. A damaged base counts among the problems, so `cluster.restore.unreadable` compares
it with the end of the next plan. A base that only lacks packs is excluded only if an older source reaches the same entry.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from cluster.errors import ArchiveDamaged
from cluster.restore.catalog import Archive, Catalog
from cluster.restore.dependencies import Lacks, Load, find_lacks
from cluster.restore.restore_source import Base, RestoreSource, older_pasts


def exclude_damaged(archive: Archive, catalog: Catalog, bases: Iterable[Base]) -> None:
    """Read these bases, and exclude those that are damaged. Raises Unavailable."""
    for base in bases:
        for name, records in archive.records(base):
            if isinstance(records, ArchiveDamaged):
                catalog.note_wrong(name, records)
                catalog.exclude(base)


def fall_back(archive: Archive, catalog: Catalog, loads: Sequence[Load], lacks: Lacks) -> bool:
    """Exclude the bases of these loads that are damaged, or that lose more documents with their packs than an older source.

    Returns whether there were any. Then the caller must plan again. Raises ArchiveDamaged and Unavailable.
    """
    excluded = lacks.bases or [base for load in loads for base in _worse_bases(archive, catalog, load, lacks)]
    for base in excluded:
        catalog.exclude(base)
    if excluded:
        catalog.problems |= lacks.problems | catalog.problems
    return bool(excluded)


def _worse_bases(archive: Archive, catalog: Catalog, load: Load, lacks: Lacks) -> list[Base]:
    """The bases of a load that are newer than the first source that loses fewer documents; empty if there is no such source."""
    lost = {stub.document for stub in lacks.stubs if stub.shard == load.shard}
    if not lost or not isinstance(load.source, RestoreSource) or load.source.base is None:
        return []
    newer = [load.source.base]
    for past in older_pasts(catalog.lines, catalog.divisions, load.source):
        other = find_lacks(archive, [load._replace(source=past)], shelves=lacks.shelves, files=())
        if not other.bases and other.code.keys() <= lacks.code.keys() and {stub.document for stub in other.stubs} < lost:
            return newer
        newer += [] if past.base is None else [past.base]
    return []
