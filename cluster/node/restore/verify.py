"""Reads every object in an archive, and reports corruption and anything else that would prevent a restore."""

from __future__ import annotations

from collections.abc import Iterable

from cluster.errors import ArchiveDamaged
from cluster.node.restore.catalog.catalog import Archive, Catalog, read_catalog
from cluster.node.restore.catalog.dependencies import complete_files, note_missing_files
from cluster.node.restore.catalog.fallback import exclude_damaged
from cluster.node.restore.restore import Plan, checked, planned
from cluster.shard.archive.erasure_markers import decode_erased, parse_erased_name
from cluster.shard.archive.hints import parse_hint
from cluster.shard.archive.history import decode_history, parse_history_name
from cluster.shard.archive.names import (
    BASES,
    CODE,
    ERASED,
    FILES,
    HISTORY,
    KEY,
    LOGS,
    NODES,
    PACKS,
    PROBES,
    RESTORES,
    is_pack_name,
)


def verify(archive: Archive) -> Catalog:
    """Verify the whole archive and return its catalog, which lists the problems. Raises Unavailable."""
    return verify_with_plan(archive)[0]


def verify_with_plan(archive: Archive) -> tuple[Catalog, Plan | None]:
    """Like `verify`, but also return the plan for the latest state, or None if a restore without options would be rejected."""
    catalog = read_catalog(archive, whole=True)
    bases = [base for timeline in catalog.timelines.values() for base in timeline.bases]
    exclude_damaged(archive, catalog, bases)
    used = {pack for base in bases for pack in base.end.packs}
    packs = archive.names(PACKS)
    _note_wrong(catalog, archive.packs(packs))
    for name in used.difference(packs):
        catalog.problems[name] = f"{name} is missing, and it held the only copy of its cold documents"
    _note_wrong(catalog, archive.bundles(archive.names(CODE)))
    old = [name for name in archive.names(HISTORY) if parse_history_name(name) is not None]
    _note_wrong(catalog, archive.each(old, lambda name, body: decode_history(name, body, archive.cluster)))
    _note_wrong(catalog, archive.each(archive.names(ERASED), lambda name, body: decode_erased(name, body, archive.cluster)))
    files = _verify_files(archive, catalog)
    catalog.check_vanished(archive)
    plan = None
    try:
        plan = checked(archive, planned(archive, catalog), files)
    except ArchiveDamaged as error:
        catalog.problems.setdefault(error.details["object"], error.message)
    for name in archive.names(""):
        known = name == KEY or name.startswith((LOGS, BASES, CODE, FILES, NODES, PROBES, RESTORES))
        if not (known or is_pack_name(name) or parse_history_name(name) or parse_hint(name) or parse_erased_name(name)):
            catalog.problems[name] = f"{name} is not a valid name for an archive object"
    return catalog, plan


def _verify_files(archive: Archive, catalog: Catalog) -> set[str]:
    """Read all large files, check that those referenced by the newest bases are complete, and return the complete ones."""
    sizes = complete_files(archive, archive.names(FILES), catalog.note_wrong)
    catalog.files, catalog.file_bytes = len(sizes), sum(sizes.values())
    newest = {
        base.name.shard: base for _, timeline in sorted(catalog.timelines.items()) for base in sorted(timeline.usable_bases)
    }
    named: set[str] = set()
    for base in newest.values():
        try:
            named |= archive.named_files(base)
        except ArchiveDamaged as error:  # retention may have deleted the base since it was listed
            catalog.note_wrong(base.name.end, error)
            catalog.exclude(base)
    note_missing_files(list(named - sizes.keys()), catalog.problems)
    return set(sizes)


def _note_wrong(catalog: Catalog, contents: Iterable[tuple[str, object]]) -> None:
    """Record the unusable objects in the catalog."""
    for name, content in contents:
        if isinstance(content, ArchiveDamaged):
            catalog.note_wrong(name, content)
