"""`moot space export` and `import`. The logic is in `cluster.tools.transfer`."""

from __future__ import annotations

import asyncio
import sys
import zoneinfo
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from cluster.cli.cluster_calls import AsPrincipal, Cluster, ask_first, run
from cluster.cli.consent import Consent, Digest
from cluster.cli.document_plans import Recreate, RecreateErased, accept_some, plan_json, say_planned
from cluster.cli.output import Overwrite, check_writable, command, err, failure_of, if_json, named_file, progress, say
from cluster.cli.selection import with_selection
from cluster.cli.space.commands import SpaceName, checked_space
from cluster.client import Client
from cluster.errors import Applied, ClusterError, RejectedError, Unavailable
from cluster.foundation.command_errors import Exit, Refused, WrongUsage
from cluster.foundation.durable_files import replacing
from cluster.foundation.humanize import counted
from cluster.tools.rpc.calls import NodeRoute
from cluster.tools.transfer.calls import Problem, Report
from cluster.tools.transfer.export_file import is_export, verify
from cluster.tools.transfer.exporting import export_space, from_own_replicas
from cluster.tools.transfer.importing import import_export, import_markers
from cluster.tools.transfer.row_import import RowOptions, import_rows
from cluster.tools.transfer.text_input import as_text, rereadable

REACH_ATTEMPTS: Final = 10
REACH_PAUSE_S: Final = 0.5
"""A node that has just started needs a moment to connect to its peers."""
LISTED_MAX: Final = 1_000
"""The number of problems in the JSON result. All problems are printed to stderr."""


def _report(space: str) -> tuple[Report, list[dict[str, Any]]]:
    """Return a report that prints to stderr, and the list that collects its first problems."""
    listed: list[dict[str, Any]] = []

    def warn(text: str) -> None:
        err.print(text, style="yellow", soft_wrap=True)

    def on_problem(problem: Problem) -> None:
        parts = (f"line {problem.line}" if problem.line else "", problem.key and f"{space}/{problem.key}", problem.cause)
        warn(": ".join(filter(None, parts)))
        if len(listed) < LISTED_MAX:
            listed.append(problem._asdict())

    return Report(on_problem, on_note=lambda text: warn(with_selection(text))), listed


def _zone(name: str) -> zoneinfo.ZoneInfo | None:
    try:
        return zoneinfo.ZoneInfo(name) if name else None
    except (zoneinfo.ZoneInfoNotFoundError, ValueError, OSError):
        raise WrongUsage(f"--zone must be a name such as UTC or Europe/Berlin, not {name!r}", state="nothing changed") from None


def _parse_mapping(pairs: list[str]) -> dict[str, str]:
    mapped: dict[str, str] = {}
    for pair in pairs:
        column, separator, field = map(str.strip, pair.rpartition("="))
        if not (separator and field):
            raise WrongUsage(f"--map must be COLUMN=FIELD, not {pair!r}", state="nothing changed")
        if mapped.setdefault(column, field) != field:
            raise WrongUsage(f"--map names the column {column!r} twice", state="nothing changed")
    return mapped


@command
def export(
    cluster: Cluster,
    name: SpaceName,
    file: Annotated[Path, typer.Argument(help="File to write.", metavar="FILE")],
    force: Overwrite = False,
    node: Annotated[str, typer.Option("--node", help="Export only what this node's own replicas hold.", metavar="NODE")] = "",
) -> Exit:
    """Write all documents of a space to a JSON Lines file.

    The file contains private fields, files, pending alarms, asks and flows, and the space's code and settings, but no history.
    Only you can read it, and it appears only when it is complete.

    Each document is consistent, but documents are read at different times. To move a space, stop its clients first.

    Use --node only to save a cluster whose nodes have different shard maps.

    Exit codes: 0 success. 1 some documents were omitted (the reasons are printed). 2 the file exists or cannot be written. 3 no
    node is reachable. 4 the request was rejected.

    Example: moot space export chat chat.jsonl
    """
    checked_space(name)
    if str(file) == "-" or file.is_symlink() or (file.exists() and not file.is_file()):
        raise WrongUsage(f"{file} is not a regular file", state="nothing was written")
    check_writable(file, force=force)
    report, listed = _report(name)
    with named_file("write", file, "nothing was written"), replacing(file) as out, progress("exporting", None) as advance:
        report.on_progress = advance
        if node:
            routes = [route.passed_on(cluster.node_id(node)) for route in cluster.routes]
            run(_check_reachable(routes, node))
            run(export_space(from_own_replicas(partial(ask_first, routes)), name, out, report))
        else:
            cluster.call(lambda client: export_space(client.admin, name, out, report))
    if_json({"space": name, "file": str(file), "exported": report.transferred, "omitted": report.problems, "problems": listed})
    omitted = f"; {report.problems:,} omitted" if report.problems else ""
    partial_source = f" from the replicas of {node} alone" if node else ""
    say(f"exported {counted(report.transferred, 'document')} of {name}{partial_source} to {file}{omitted}")
    return Exit.NO if report.problems else Exit.DONE


async def _check_reachable(routes: list[NodeRoute], node: str) -> None:
    """Raise Refused unless these routes soon reach a node. The export itself would retry for a minute."""
    for _ in range(REACH_ATTEMPTS):
        with suppress(Unavailable):
            await ask_first(routes, "ListNodes")
            return
        await asyncio.sleep(REACH_PAUSE_S)
    why = f"{node} cannot be reached, and only it can export its replicas"
    raise Refused(why, next_step="start it, and export again", reason=Unavailable.reason)


@command
def import_(
    cluster: Cluster,
    name: SpaceName,
    file: Annotated[Path, typer.Argument(help="An export, or your own data as CSV or JSON. Use - for stdin.", metavar="FILE")],
    key: Annotated[str, typer.Option("--key", help="Column that holds each document's key.", metavar="COLUMN")] = "key",
    ignore: Annotated[list[str] | None, typer.Option("--ignore", help="Column to skip. Repeatable.", metavar="COLUMN")] = None,
    map_: Annotated[
        list[str] | None, typer.Option("--map", help="Field or parameter for a column. Repeatable.", metavar="COLUMN=FIELD")
    ] = None,
    fields: Annotated[bool, typer.Option("--fields", help="Set fields directly instead of calling the constructor.")] = False,
    decimal: Annotated[str, typer.Option("--decimal", help="Decimal separator in CSV: a period or a comma.")] = "",
    date_order: Annotated[str, typer.Option("--date-order", help="Order in dates such as 1/2/30: dmy, mdy or ymd.")] = "",
    years_from: Annotated[
        int | None,
        typer.Option("--years-from", help="Earliest year that two digits stand for.", metavar="YEAR", min=1000, max=9900),
    ] = None,
    zone: Annotated[str, typer.Option("--zone", help="Time zone of times without one, such as UTC or Europe/Berlin.")] = "",
    unix_time: Annotated[str, typer.Option("--unix-time", help="Unit of times that are numbers: s or ms.")] = "",
    null: Annotated[str | None, typer.Option("--null", help="Cell that means None in CSV, such as NULL, NA or ''.")] = None,
    encoding: Annotated[str, typer.Option("--encoding", help="Encoding of the file. Default: detected.")] = "",
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Validate the file without changing anything.")] = False,
    who: AsPrincipal = "",
    with_alarms: Annotated[bool, typer.Option("--with-alarms", help="Accept that overdue alarms fire at once.")] = False,
    recreate: Recreate = False,
    recreate_erased: RecreateErased = False,
    digest: Digest = "",
) -> Exit:
    """Create documents from an export, or from your own CSV or JSON.

    An export brings its code, and creates the space if necessary. For your own data, deploy the class first. Each row then
    holds the arguments of its constructor or, if it has none, the values of its fields.

    The whole file is checked first. A row with an ambiguous number, date, time or missing value is refused, and the error
    names the option to add. A note names each assumption, so use --dry-run first.

    Existing documents are never changed. To resume an interrupted import, or after correcting refused rows, run it again.
    A document that was deleted or erased, or that has overdue alarms, is imported last, and only with consent.

    Exit codes: 0 success. 1 some documents were refused (their lines and the causes are printed). 2 the file is unusable,
    nothing changed. 3 no node is reachable. 4 the request was rejected. 5 outcome unknown: run it again.

    Example: moot space import customers customers.csv --key email --dry-run
    """
    checked_space(name)
    for flag, given, allowed, described in (
        ("--decimal", decimal, (".", ","), "a period or a comma"),
        ("--date-order", date_order, ("dmy", "mdy", "ymd"), "dmy, mdy or ymd"),
        ("--unix-time", unix_time, ("s", "ms"), "s or ms"),
    ):
        if given and given not in allowed:
            raise WrongUsage(f"{flag} must be {described}, not {given!r}", state="nothing changed")
    options = RowOptions(
        key=key,
        ignored=tuple(ignore or ()),
        mapped=_parse_mapping(map_ or []),
        fields=fields,
        decimal=decimal,
        date_order=date_order,
        zone=_zone(zone),
        unix_time=unix_time,
        years_from=years_from,
        null=null,
        dry_run=dry_run,
    )
    report, listed = _report(name)
    consent = Consent(
        "Import these documents too?", digest, recreate=recreate, recreate_erased=recreate_erased, with_alarms=with_alarms
    )
    with ExitStack() as stack:
        with named_file("read", file, "nothing changed"):
            source = sys.stdin.buffer if str(file) == "-" else stack.enter_context(file.open("rb"))
            source = stack.enter_context(rereadable(source))
        text = stack.enter_context(as_text(source, encoding, report.on_note))
        summary = verify(text) if is_export(text) else None
        if summary is not None and options != RowOptions(dry_run=dry_run):
            raise WrongUsage("options for columns and their values do not apply to an export", state="nothing changed")

        async def send(client: Client) -> None:
            if summary is None:
                await import_rows(client.admin, name, text, options, report)
            else:
                await import_export(client.admin, name, text, summary, report, dry_run=dry_run)

        total = None if summary is None else summary.end.documents + summary.end.omitted
        activity = "checking" if dry_run else "importing"
        try:
            with progress(activity, total) as advance:
                report.on_progress = advance
                cluster.call(send, who)
            accept_some(report.consents, consent, asks=not dry_run)
            if report.consents.accepted:
                report.on_note = lambda text: None  # the first pass has printed them
                with progress(activity, total) as advance:
                    report.on_progress = advance
                    cluster.call(send, who)
            if summary is not None and summary.erased and not dry_run:
                cluster.call(lambda client: import_markers(client.admin, name, summary.erased), who)
        except ClusterError as error:
            failed = failure_of(error)
            is_rejected = isinstance(error, RejectedError) and error.applied is Applied.NO
            if not dry_run and (report.transferred or not is_rejected):
                failed.state = f"stopped after at least {counted(report.transferred, 'document')}; repeat the command to resume"
            raise failed from None
    for problem in sorted(report.held.values()):
        report.refuse(*problem)
    counts = {"imported": report.transferred, "existing": report.existing, "refused": report.problems}
    if_json({"space": name, "dry_run": dry_run, **counts, "problems": listed, **plan_json(report.consents, consent)})
    documents = counted(report.transferred, "document")
    done = f"dry run: {documents} passed validation" if dry_run else f"imported {documents} into {name}"
    others = ((report.existing, "already present"), (report.problems, "refused"))
    say(done + "".join(f"; {count:,} {label}" for count, label in others if count))
    if dry_run:
        say_planned(report.consents, consent)
    return Exit.NO if report.problems else Exit.DONE
