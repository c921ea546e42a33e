"""Reads every object in an archive, and reports corruption and anything else that would prevent a restore."""

from __future__ import annotations

from dataclasses import replace

from cluster.errors import ArchiveDamaged
from cluster.node.restore.catalog.catalog import Archive, Catalog, describe_misnamed, errors_in, read_catalog
from cluster.node.restore.catalog.dependencies import complete_files, note_missing_files
from cluster.node.restore.catalog.fallback import exclude_damaged
from cluster.node.restore.restore import Plan, PlanRejected, derive_plan, verify_plan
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
    catalog = exclude_damaged(archive, catalog, bases)

    packs = archive.names(PACKS)
    catalog = catalog.with_errors(errors_in(archive.packs(packs)))
    lost = {pack for base in bases for pack in base.end.packs}.difference(packs)
    catalog = catalog.with_problems(
        {name: f"{name} is missing, and it held the only copy of its cold documents" for name in lost}
    )

    errors = errors_in(archive.bundles(archive.names(CODE)))
    old = [name for name in archive.names(HISTORY) if parse_history_name(name) is not None]
    errors |= errors_in(archive.each(old, lambda name, body: decode_history(name, body, archive.cluster)))
    errors |= errors_in(archive.each(archive.names(ERASED), lambda name, body: decode_erased(name, body, archive.cluster)))

    catalog, files = _verify_files(archive, catalog.with_errors(errors))
    catalog, plan = _try_plan(archive, catalog.with_unexpired(archive), files)
    catalog = catalog.with_problems(describe_misnamed(name for name in archive.names("") if not _is_known(name)))
    return catalog, None if plan is None else replace(plan, catalog=catalog)


def _try_plan(archive: Archive, catalog: Catalog, files: set[str]) -> tuple[Catalog, Plan | None]:
    """Return a catalog with the problems that planning finds, and the plan if there is one."""
    try:
        plan = verify_plan(archive, derive_plan(archive, catalog), files)
    except ArchiveDamaged as error:
        last = error.catalog if isinstance(error, PlanRejected) else catalog
        return last.with_new_problems({error.details["object"]: error.message}), None
    return plan.catalog, plan


def _is_known(name: str) -> bool:
    """Whether a name is valid, or is in a directory whose names are checked elsewhere."""
    if name == KEY or name.startswith((LOGS, BASES, CODE, FILES, NODES, PROBES, RESTORES)):
        return True
    return bool(is_pack_name(name) or parse_history_name(name) or parse_hint(name) or parse_erased_name(name))


def _verify_files(archive: Archive, catalog: Catalog) -> tuple[Catalog, set[str]]:
    """Read all large files, and check that those referenced by the newest bases are complete.

    Returns a catalog with the results, and the hashes of the complete files.
    """
    errors: dict[str, ArchiveDamaged] = {}
    sizes = complete_files(archive, archive.names(FILES), errors.__setitem__)

    newest = {
        base.name.shard: base for _, timeline in sorted(catalog.timelines.items()) for base in sorted(timeline.usable_bases)
    }
    named: set[str] = set()
    for base in newest.values():
        try:
            named |= archive.named_files(base)
        except ArchiveDamaged as error:  # retention may have deleted the base since it was listed
            errors[base.name.end] = error

    missing: dict[str, str] = {}
    note_missing_files(list(named - sizes.keys()), missing)
    catalog = catalog.excluding(base for base in newest.values() if base.name.end in errors)
    catalog = catalog.with_errors(errors).with_problems(missing)
    return replace(catalog, files=len(sizes), file_bytes=sum(sizes.values())), set(sizes)
