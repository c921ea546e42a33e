"""`moot backup`: what an archive has, whether it is sound, and how a cluster comes back from it."""

from __future__ import annotations

import math
import os
import shlex
import shutil
import time
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer
from rich.text import Text

from cluster.cli.archive_place import ArchivePlace, KeyFile, MachineCredentials
from cluster.cli.backup_plan import cut_fields, say_cut, say_shards, say_unarchived, shard_rows
from cluster.cli.output import changing, command, err, if_json, out, progress, say, styled, table, wants_json
from cluster.cli.reach import Cluster
from cluster.command_errors import Exit, Refused, WrongUsage
from cluster.errors import ArchiveDamaged, InvalidRequest
from cluster.ids import NodeId, check_node
from cluster.overview.words import counted, moment, size
from cluster.own_folders import ONLY_OWNER
from cluster.python_support import require_supported_python
from cluster.restore.catalog import Archive, Catalog, read_catalog

if TYPE_CHECKING:
    from cluster.restore.restore import Plan

Store = Annotated[
    str,
    typer.Argument(
        help="The setting `archive` of the nodes: a folder, or s3://BUCKET/PREFIX, gs://... or az://...", metavar="STORE"
    ),
]
ClusterId = Annotated[str, typer.Option("--cluster", help="The id of the cluster, if several have written there.")]


@command
def list_(store: Store, key_file: KeyFile = "", machine: MachineCredentials = False) -> Exit:
    """List the clusters that have an archive there, and from when to when each can be restored.

    Exit codes: 0 all of them can be restored. 1 there is none, or one cannot. 2 the store or its keys are wrong. 3 the store
    does not answer.

    Example: moot backup list s3://backups/moot
    """
    place = ArchivePlace(store, machine, key_file)
    with progress("reading", None) as advance:
        rows = [_row(cluster, *_planned(place.archive(cluster, advance))) for cluster in place.clusters]
    if_json({"clusters": rows})
    if not rows:
        say(f"no cluster has an archive in {store}")
    else:
        shown = table("=cluster", "=from (UTC)", "=to (UTC)", ">shards", "can be restored")
        for row in rows:
            can = _yes(row["restorable"])
            oldest, newest = [moment(row[name], seconds=True) for name in ("oldest_ms", "newest_ms")]
            shown.add(row["cluster"], oldest, newest, row["shards"], can)
        out.print(shown)
        for row in rows:
            _say_wrong(row)
            say_cut(row, f"{row['cluster']}: ")
    return Exit.DONE if rows and all(row["restorable"] for row in rows) else Exit.NO


@command
def verify(store: Store, cluster: ClusterId = "", key_file: KeyFile = "", machine: MachineCredentials = False) -> Exit:
    """Read a whole archive, and name every object that is missing, damaged or of another cluster.

    Exit codes: 0 everything is sound. 1 something is wrong. 2 the store or its keys are wrong. 3 the store does not answer.

    Example: moot backup verify s3://backups/moot
    """
    from cluster.restore.verify import verify_with_plan

    place = ArchivePlace(store, machine, key_file)
    cluster = place.chosen(cluster)
    with progress("reading", None) as advance:
        catalog, plan = verify_with_plan(place.archive(cluster, advance))
    row = _row(cluster, catalog, plan) | {"files": catalog.files, "file_bytes": catalog.file_bytes}
    row["files_unarchived"] = catalog.files_unarchived
    sound = not row["problems"] and not row["missing"]
    if_json(row)
    _say_wrong(row)
    if sound:
        say(f"{cluster} is sound: {counted(row['shards'], 'shard')} up to {moment(row['newest_ms'], seconds=True)} UTC")
        if catalog.files:
            say(f"and {counted(catalog.files, 'file')} of more than 256 KiB, together {size(catalog.file_bytes)}")
    elif plan is None:
        say("a restore is refused: `moot backup restore --dry-run` says why, and which option helps")
    say_unarchived(catalog.files_unarchived)
    say_cut(row)
    return Exit.DONE if sound else Exit.NO


@command
def restore(
    store: Store,
    directory: Annotated[
        Path, typer.Argument(help="The data directory that is made. It must not exist, or be empty.", metavar="DIRECTORY")
    ],
    at: Annotated[
        str,
        typer.Option(
            "--at", help="Restore an earlier moment: '2026-12-24 18:30', in UTC unless it says otherwise.", metavar="TIME"
        ),
    ] = "",
    latest: Annotated[
        bool,
        typer.Option("--latest", help="Restore all that each shard has. Messages between documents may be lost or repeated."),
    ] = False,
    before_gaps: Annotated[
        bool,
        typer.Option("--before-gaps", help="End a shard whose log lacks entries before them, and lose its later commands."),
    ] = False,
    skip_unreadable: Annotated[
        bool,
        typer.Option("--skip-unreadable", help="Give up the commands and documents that only unreadable objects may have."),
    ] = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Print the plan, and write nothing.")] = False,
    node_id: Annotated[str, typer.Option("--node-id", help="The name of the node that will have it.")] = "n1",
    cluster: ClusterId = "",
    key_file: KeyFile = "",
    machine: MachineCredentials = False,
) -> None:
    """Restore a lost cluster, as the data directory of one new node that holds everything.

    Start that node, and others join it. It has all documents and sessions, spaces with their code, and who may do what. Nodes
    may have the names of old ones. The restored cluster has a new id, and never writes into the archive of the old one.

    The shards end at the newest consistent cut: no document has received a message that its sender has not sent, or an answer
    that its target has not given. The command reports what that leaves out.

    With --at it has everything as it was at that moment, for example before a bad deployment.

    Make sure that no node of the old cluster runs: clients could use both. No alarm rings, and no ask is handed out, until you
    type `moot backup release`.

    Exit codes: 0 the directory is complete, or the plan is printed. 2 the command line, the store or its keys are wrong. 3 the
    store does not answer. 4 the directory is not empty. 6 something is missing in the archive, or the disk is full.

    Example: moot backup restore s3://backups/moot /var/lib/moot/n1
    """
    require_supported_python()
    from cluster.node.membership.restored import write_directory
    from cluster.restore.restore import plan_restore

    check_node(node_id)
    at_ms = _moment_ms(at) if at else math.inf
    _check_empty(directory)
    place = ArchivePlace(store, machine, key_file)
    cluster = place.chosen(cluster)
    with progress("reading", None) as advance:
        try:
            archive = place.archive(cluster, advance)
            plan = plan_restore(
                archive, at_ms, latest=latest, before_gaps=before_gaps, skip_unreadable=skip_unreadable, read_files=dry_run
            )
        except InvalidRequest as error:
            raise WrongUsage(error.message, next_step="name a later moment with --at") from None
    row = _row(cluster, plan.catalog, plan) | {"directory": str(directory), "plan": shard_rows(plan), "dry_run": dry_run}
    extent = f"{counted(row['shards'], 'shard')} up to {moment(row['newest_ms'], seconds=True)} UTC"
    row["files_unarchived"] = plan.catalog.files_unarchived
    _say_wrong(row)
    say_unarchived(plan.catalog.files_unarchived)
    if dry_run:
        if_json(row)
        say_shards(row["plan"])
        say(f"{directory} would have {extent}; nothing was written")
        say_cut(row)
        return
    number = place.numbered(cluster)
    existed = directory.exists()
    os.umask(ONLY_OWNER)  # for the files of RocksDB
    written = write_directory(directory, NodeId(node_id), place.archive(cluster), plan, number)
    try:
        with progress("restoring", len(plan.objects)) as advance, closing(written):
            for _ in written:
                advance()
    except BaseException:
        _clear(directory, existed)
        raise
    start = f"moot node start --node-id {node_id} --data-dir {shlex.quote(str(directory))} --host ADDRESS"
    if_json({**row, "next": start})
    say(f"{directory} has {extent}")
    say_cut(row)
    if plan.metadata.access.secure:
        say("the cluster is secure, and has new secrets: its users need new tokens")
    say(f"next: {start}")
    if plan.files:
        say(f"files of more than 256 KiB come while the node runs, if its `archive` is {store}")
    say("alarms and asks are held until you have looked at it: moot backup release")


@changing("moot status")
def release(
    cluster: Cluster,
    per_second: Annotated[
        int,
        typer.Option(
            "--per-second", help="How many missed alarms ring in a second, in the whole cluster.", min=1, max=1_000_000
        ),
    ] = 100,
) -> None:
    """Let alarms ring and asks be handed out again, after a restore.

    Alarms that were due meanwhile ring first, in the order of their times, and at a limited rate, because what they do may call
    people and other systems. Repeated ones ring once. Repeat the command to change the rate.

    Exit codes: 0 released. 3 no node answers. 4 this cluster was not restored. 5 not known: moot status.

    Example: moot backup release --per-second 20
    """
    cluster.ask("ReleaseAlarms", per_second=per_second)
    if_json({"released": True, "per_second": per_second})
    say(f"asks are handed out, and alarms ring: those that were missed first, {per_second} a second")


def _planned(archive: Archive) -> tuple[Catalog, Plan | None]:
    """The catalog of the newest moment, and its plan if there is one. Otherwise the catalog says why not."""
    from cluster.restore.restore import draft_restore, refuse_losses

    try:
        plan = draft_restore(archive)
        refuse_losses(plan)
    except ArchiveDamaged as error:
        catalog = read_catalog(archive)
        catalog.problems.setdefault(error.details["object"], error.message)
        return catalog, None
    return plan.catalog, plan


def _moment_ms(text: str) -> float:
    """Unix milliseconds. Raises CommandFailed."""
    try:
        found = datetime.fromisoformat(text.strip())
    except ValueError:
        raise WrongUsage(f"{text!r} is no time", next_step="write for example --at '2026-12-24 18:30'") from None
    at = found if found.tzinfo is not None else found.replace(tzinfo=UTC)
    if at.timestamp() > time.time():
        raise WrongUsage(
            f"{text} is still to come", next_step="times are in UTC, unless they say otherwise: 2026-12-24T18:30+01:00"
        )
    return at.timestamp() * 1000


# -- the directory -----------------------------------------------------------------------------------------------------------


def _check_empty(directory: Path) -> None:
    """Raises CommandFailed."""
    if directory.exists() and (not directory.is_dir() or any(directory.iterdir())):
        raise Refused(
            f"{directory} is not empty",
            next_step="name a new directory: nothing is restored over data that is there",
            reason="NOT_EMPTY",
        )


def _clear(directory: Path, existed: bool) -> None:
    """Remove what an unfinished restore has written."""
    for each in directory.iterdir() if directory.exists() else ():
        shutil.rmtree(each) if each.is_dir() else each.unlink()
    if not existed and directory.exists():
        directory.rmdir()


# -- output ------------------------------------------------------------------------------------------------------------------


def _row(cluster: str, catalog: Catalog, plan: Plan | None) -> dict[str, Any]:
    """oldest_ms: the first moment that --at takes. missing: why shards cannot be restored. gaps: entries that only earlier
    moments need. problems: by object.
    """
    found, missing = catalog.pasts()
    return {
        "cluster": cluster,
        "oldest_ms": -(-catalog.begins_ms // 1000) * 1000,
        "newest_ms": catalog.newest_ms if plan is None else plan.newest_ms,
        "shards": len(found) + len(missing),
        "restorable": plan is not None,
        "missing": list(missing.values()),
        "gaps": [gap for gap in catalog.gaps if gap not in missing.values()],
        "problems": catalog.problems,
        **cut_fields(plan),
    }


def _yes(can: bool) -> Text:
    return styled("yes", "green") if can else styled("no", "red")


def _say_wrong(row: dict[str, Any]) -> None:
    if wants_json():  # the row has all of it
        return
    for text in dict.fromkeys([*row["missing"], *row["problems"].values()]):
        err.print(f"{row['cluster']}: {text}", style="red", soft_wrap=True)
    for text in row["gaps"]:
        err.print(f"{row['cluster']}: {text}; newer moments do not need them", soft_wrap=True)
