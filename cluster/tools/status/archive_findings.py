"""The findings of `moot status` about the archive."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from cluster.foundation.humanize import counted, numbers
from cluster.ids import SYSTEM_SHARD
from cluster.shard.map.hashing import covers_all
from cluster.tools.status.finding import Finding, finding


def archive_findings(archive: dict[str, Any] | None) -> Iterator[Finding]:
    """Yield the findings for the `archive` key of `moot status --json`."""
    if archive is None:
        return

    for row in archive["nodes"]:
        if row["ended"]:
            text = f"{row['node_id']} has stopped archiving: {row['ended']}"
            yield finding("warning", "archive", text, f"fix the cause, then restart {row['node_id']}")
    for nodes, why in _by_trouble([row for row in archive["nodes"] if not row["ended"]], "trouble"):
        text = f"{nodes} cannot write to the archive: {why}"
        yield finding(
            "warning", "archive", text, "check that it is reachable and accepts the node's credentials; commands are unaffected"
        )

    for nodes, why in _by_trouble(archive["nodes"], "probe_trouble"):
        text = f"{nodes} cannot delete from the archive, so erased data may stay there: {why}"
        yield finding("warning", "archive", text, "allow the nodes to delete objects, or set archive_days = 0")
    for nodes, why in _by_trouble(archive["nodes"], "retention_trouble"):
        text = f"the last retention run on {nodes} failed, so expired and erased data stays in the archive: {why}"
        yield finding("warning", "archive", text, "fix the cause; the next run follows within a day")

    yield from _incomplete_archive(archive["nodes"])
    if any(row["replaces"] for row in archive["nodes"]):
        text = "the archive's store overwrites objects, so a copied data directory can destroy the archive"
        yield finding("warning", "archive", text, "use a service that supports conditional writes (If-None-Match)")
    if any(row["keeps_versions"] for row in archive["nodes"]):
        text = "the archive's bucket keeps deleted objects as old versions, including those of erased documents"
        yield finding("note", "archive", text, "add a lifecycle rule that deletes noncurrent versions after a few days")

    if any(row["lacks_files"] for row in archive["nodes"]):
        yield finding("note", "archive", "files of more than 256 KiB are still being uploaded to the archive")
    if awaited := max([row["files_to_fetch"] for row in archive["nodes"]], default=0):
        text = f"{counted(awaited, 'file')} of more than 256 KiB {'is' if awaited == 1 else 'are'} still only in the archive"
        yield finding("note", "archive", text, "do not delete anything from the archive, including a lost cluster's objects")
    if archive["nodes_without"]:
        text = f"{', '.join(archive['nodes_without'])}: no archive is configured, so shards led there are not archived"
        yield finding("warning", "archive", text, "configure the same archive on all nodes")


def _by_trouble(rows: list[dict[str, Any]], key: str) -> Iterator[tuple[str, str]]:
    """Yield each distinct error under a key, preceded by the nodes that report it."""
    for why in dict.fromkeys(row[key] for row in rows if row[key]):
        yield ", ".join(row["node_id"] for row in rows if row[key] == why), why


def is_archive_complete(rows: list[dict[str, Any]], nodes_without: list[str]) -> bool:
    """Return whether the archive is missing at most the latest commands. `rows` covers the nodes that have an archive."""
    return not (nodes_without or any(row["lacks_files"] for row in rows) or any(_incomplete_archive(rows)))


def _incomplete_archive(rows: list[dict[str, Any]]) -> Iterator[Finding]:
    """Report the reasons why a restore may fail or lose commands now. `rows` covers the nodes that have an archive."""
    cut, without_base, without_packs = (
        {shard for row in rows for shard in row[key]} for key in ("shards_cut", "shards_without_base", "shards_without_packs")
    )

    if len({row["archive_id"] for row in rows if row["archive_id"]}) > 1:
        text = "the nodes write to different archives, so none of them is complete"
        yield finding("warning", "archive", text, "configure the same archive on all nodes, and restart them")
    if without_packs:
        text = f"{numbers(sorted(without_packs))}: the archive is missing packs of cold documents and cannot be restored"
        remedy = (
            "move away the packs that `moot backup verify` reports as damaged, "
            "then copy the cluster's cold/ directory from the previous archive without overwriting objects"
        )
        yield finding("warning", "archive", text, remedy)

    if cut:
        text = f"{numbers(sorted(cut))}: the log was truncated and the archive may have a gap, which cannot be restored"
        remedy = "make the archive writable again; a new base follows automatically. Then repeat recent erasures"
        yield finding("warning", "archive", text, remedy)
    elif waiting := sorted(without_base - without_packs):
        text = f"{numbers(waiting)}: the archive has no current base yet, so a restore needs an older base, if there is one"
        yield finding(
            "note", "archive", text, "the upload is automatic; to see what can be restored now: moot backup list STORE"
        )
    elif not without_packs and not _is_confirmed(rows):
        text = "the archive may be incomplete: not every shard's leader has confirmed its part"
        yield finding("note", "archive", text)


def _is_confirmed(rows: list[dict[str, Any]]) -> bool:
    """Return whether leaders have confirmed the archive of the system shard and of the whole hash space."""
    shards = [shard for row in rows for shard in row["restorable"]]
    owned = [(shard["hash_begin"], shard["hash_end"]) for shard in shards if shard["shard"] != SYSTEM_SHARD]
    return len(owned) < len(shards) and covers_all(owned)
