"""Prints the plan of a restore: the source and last entry of each shard, and what the consistent cut omits."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

from cluster.cli.output import err, out, say, table, wants_json
from cluster.foundation.humanize import counted, moment
from cluster.foundation.suggestions import moot
from cluster.ids import SYSTEM_SHARD
from cluster.shard.archive.names import LOGS

if TYPE_CHECKING:
    from cluster.node.restore.catalog.catalog import Archive
    from cluster.node.restore.restore import Plan
    from cluster.node.restore.successors import Relatives

SETTINGS_LOST = "recent deployments and space settings may be lost: repeat them, or an earlier retention period may delete data"
"""The warning for a recovery or restore that loses the end of the system shard's log."""

_NAMES_SHOWN = 5

_LEFT_OUT = {
    True: "a consistent restore leaves out what `restore --latest` would include",
    False: "no restore includes these commands, because a split or recovery of their shard is only partly archived",
}


def shard_rows(archive: Archive, plan: Plan) -> list[dict[str, Any]]:
    """Return one row for each restored shard.

    start, end: the shard's hash range.
    base: the directory of its base backup; empty if the log is replayed from the first entry.
    last_ms: the time of its last restored command, or 0 if it has none.
    """
    from cluster.node.restore.planning.consistency import newest_restored_ms

    return [
        {
            "shard": each.shard,
            "start": each.start,
            "end": each.end,
            "base": "" if source.base is None else source.base.name.folder,
            "last_entry": source.last,
            "last_ms": newest_restored_ms(archive, source),
        }
        for each in plan.shard_map.shards
        for source in [plan.sources[each.shard]]
    ]


def cut_fields(plan: Plan | None) -> dict[str, Any]:
    """Return the --json fields that describe what a restore omits.

    left_out, unverified, healed, hidden, lost, earlier_clusters: as in `Plan`.
    erased: the number of documents that are omitted because they were erased later.
    erased_histories: how many of those had only their history erased.
    erased_history_documents: their names, which are no secret because the documents continued to exist.
    before_gaps: as in `Catalog`.
    """
    if plan is None:
        lists = ("before_gaps", "left_out", "unverified", "healed", "hidden", "lost", "erased_history_documents")
        return {"erased": 0, "erased_histories": 0, "earlier_clusters": []} | {name: [] for name in lists}
    return {
        "before_gaps": [{"shard": shard, "until_ms": ms} for shard, ms in sorted(plan.catalog.before_gaps.items())],
        "earlier_clusters": plan.earlier_clusters,
        "left_out": [row._asdict() for row in plan.left_out],
        "unverified": plan.unverified,
        "erased": len(plan.erased),
        "erased_histories": len(plan.erased.histories),
        "erased_history_documents": [str(document) for document in plan.erased.histories],
        "healed": [str(document) for document in plan.healed],
        "hidden": [{"shard": shard, "object": name} for shard, name in sorted(plan.hidden.items())],
        "lost": sorted(map(str, plan.lost)),
    }


def removal_fields(plan: Plan, relatives: Relatives) -> dict[str, Any]:
    """Return the --json fields that describe what a restore keeps removed.

    kept_removed, spaces_undeleted, spaces_ownerless: see `Removals`.
    successors: by cluster ID, the number of documents that it has erased.
    copies, clusters_unreadable: see `Relatives`.
    """
    return {
        "kept_removed": plan.removals.descriptions,
        "spaces_undeleted": sorted(plan.removals.undeleted),
        "spaces_ownerless": plan.removals.ownerless,
        "successors": {cluster: len(plan.erased_by_successors[cluster]) for cluster in relatives.successors},
        "copies": relatives.copies,
        "clusters_unreadable": relatives.unreadable,
    }


def say_removals(row: dict[str, Any], show: Callable[[str, str], None] = say) -> None:
    """Print `removal_fields`."""
    for cluster, erased in row["successors"].items():
        show(f"cluster {cluster} has continued this one: its removals and {counted(erased, 'erasure')} apply too", "")
    for cluster in row["copies"]:
        show(f"cluster {cluster} is a copy that ran beside this one: its removals and erasures do not apply", "yellow")
    for cluster, cause in row["clusters_unreadable"].items():
        show(f"if cluster {cluster} has continued this one, its removals and erasures are lost: {cause}", "yellow")

    if row["kept_removed"]:
        show("this access was removed later, and stays removed until you grant it again:", "")
    for each in row["kept_removed"]:
        show(f"  {each}", "")
    for space in row["spaces_undeleted"]:
        show(f"space {space} was deleted later, and returns with its documents", "yellow")
    for space in row["spaces_ownerless"]:
        grant = moot("access grant", "PRINCIPAL", f"owner:{space}")
        show(f"space {space} has no owner, so other spaces can read only what it shares by name: {grant}", "yellow")


def say_shards(rows: list[dict[str, Any]]) -> None:
    """Print `shard_rows` as a table, to stderr with --json."""
    grid = table(">shard", "=hashes", "base", ">last entry", "=last command (UTC)")
    for row in rows:
        hashes = "system" if row["shard"] == SYSTEM_SHARD else f"{row['start']:08x}-{row['end'] - 1:08x}"
        last = moment(row["last_ms"], seconds=True) if row["last_ms"] else "none"
        grid.add(row["shard"], hashes, row["base"] or "none: the whole log", row["last_entry"], last)
    (err if wants_json() else out).print(grid)
    warn("a shard that ends early was idle, or loses the later commands that it had not archived", "")


def warn(text: str, style: str) -> None:
    """Print a warning about a loss, to stderr with --json."""
    (err if wants_json() else out).print(text, style=style, soft_wrap=True)


def say_unarchived(count: int, show: Callable[[str, str], None] = say) -> None:
    """Warn about large files that replayed commands reference but that are missing from the archive."""
    if count:
        files = counted(count, "file")
        show(
            f"the archive is missing {files} that recent commands reference: still uploading, refused by a document, or lost",
            "yellow",
        )


def say_unreadable_logs(problems: Iterable[str], show: Callable[[str, str], None] = say) -> None:
    """Warn if these objects include log objects. A plan cannot prove that it has all their entries."""
    if any(name.startswith(LOGS) for name in problems):
        show("some log objects are unreadable or missing: any commands that only they hold are lost", "yellow")


def say_cut(row: dict[str, Any], prefix: str = "", show: Callable[[str, str], None] = say) -> None:
    """Print `cut_fields`."""
    for each in row["before_gaps"]:
        lost = f"its commands after {moment(each['until_ms'], seconds=True)} UTC" if each["until_ms"] else "commands of any age"
        show(f"{prefix}shard {each['shard']} ends before a gap, and loses {lost}", "yellow")
    for cluster in row["earlier_clusters"]:
        advice = "that archive had commands that this one lacks, so consider restoring it instead"
        show(f"{prefix}this cluster was restored from the archive of cluster {cluster}: {advice}", "yellow")
    for each in row["hidden"]:
        show(f"{prefix}shard {each['shard']} loses any later commands in {each['object']}", "yellow")
    for document in row["lost"]:
        show(f"{prefix}{document} is lost with its pack", "yellow")

    for in_latest, heading in _LEFT_OUT.items():
        if shards := [each for each in row["left_out"] if each["in_latest"] == in_latest]:
            show(f"{prefix}{heading}:", "")
        for each in shards:
            entries = counted(each["entries"], "entry", "entries")
            commands = f" with {counted(each['commands'], 'command')}" if each["commands"] else ""
            since = f" since {moment(each['since_ms'], seconds=True)} UTC" if each["since_ms"] else ""
            more = ", plus any commands that only its base has" if each["more_in_base"] else ""
            show(f"  shard {each['shard']}: {entries}{commands}{since}{more}", "")

    omitted = [each for each in row["left_out"] if each["commands"] or each["more_in_base"]]
    if any(each["shard"] == SYSTEM_SHARD for each in (*row["before_gaps"], *row["hidden"], *omitted)):
        show(f"{prefix}{SETTINGS_LOST}", "yellow")

    if row["erased"]:
        show(f"{prefix}left out because of a later erasure: {counted(row['erased'], 'document')}", "")
    if row["erased_histories"]:
        living = counted(row["erased_histories"], "document")
        show(f"{prefix}that includes {living} of which only the history was erased: an earlier state could reveal it", "yellow")
        names = row["erased_history_documents"]
        more = f" and {len(names) - _NAMES_SHOWN} more (--json lists all)" if len(names) > _NAMES_SHOWN else ""
        show(f"  {', '.join(names[:_NAMES_SHOWN])}{more}", "yellow")

    for reason in row["unverified"]:
        show(f"{prefix}messages between documents may be lost or repeated: {reason}", "yellow")
    for document in row["healed"]:
        show(
            f"{prefix}check {document} after a restore: replay may repeat a state that its replicas outvoted",
            "yellow",
        )
