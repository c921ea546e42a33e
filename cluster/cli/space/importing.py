"""`moot space import`. The logic is in `cluster.tools.transfer`."""

from __future__ import annotations

import sys
import zoneinfo
from contextlib import ExitStack
from pathlib import Path
from typing import Annotated

import typer

from cluster.cli.cluster_calls import AsPrincipal, Cluster
from cluster.cli.consent import Consent, Digest
from cluster.cli.document_plans import Recreate, RecreateErased, accept_some, plan_json, say_planned
from cluster.cli.output import command, failure_of, if_json, named_file, progress, say
from cluster.cli.space.commands import SpaceName, checked_space
from cluster.cli.space.exporting import printed_report
from cluster.client import Client
from cluster.errors import Applied, ClusterError, RejectedError
from cluster.foundation.command_errors import Exit, WrongUsage
from cluster.foundation.humanize import counted
from cluster.tools.transfer.export_file import is_export, verify
from cluster.tools.transfer.importing import import_export, import_markers
from cluster.tools.transfer.row_import import RowOptions, import_rows
from cluster.tools.transfer.text_input import as_text, rereadable


def _zone(name: str) -> zoneinfo.ZoneInfo | None:
    try:
        return zoneinfo.ZoneInfo(name) if name else None
    except (zoneinfo.ZoneInfoNotFoundError, ValueError, OSError):
        raise WrongUsage(f"--zone must be a name such as UTC or Europe/Berlin, not {name!r}", state="nothing changed") from None


def _check_choice(flag: str, given: str, allowed: tuple[str, ...], described: str) -> None:
    if given and given not in allowed:
        raise WrongUsage(f"{flag} must be {described}, not {given!r}", state="nothing changed")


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
    quoting: Annotated[str, typer.Option("--quoting", help="Quotation marks in CSV: csv, or none if they are text.")] = "",
    encoding: Annotated[str, typer.Option("--encoding", help="Encoding of the file, unless it is UTF-8 or UTF-16.")] = "",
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
    _check_choice("--decimal", decimal, (".", ","), "a period or a comma")
    _check_choice("--date-order", date_order, ("dmy", "mdy", "ymd"), "dmy, mdy or ymd")
    _check_choice("--unix-time", unix_time, ("s", "ms"), "s or ms")
    _check_choice("--quoting", quoting, ("csv", "none"), "csv or none")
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
        quoting=quoting,
        dry_run=dry_run,
    )
    report, listed = printed_report(name)
    consent = Consent(
        "Import these documents too?", digest, recreate=recreate, recreate_erased=recreate_erased, with_alarms=with_alarms
    )
    with ExitStack() as stack:
        with named_file("read", file, "nothing changed"):
            source = sys.stdin.buffer if str(file) == "-" else stack.enter_context(file.open("rb"))
            source = stack.enter_context(rereadable(source))
        text = stack.enter_context(as_text(source, encoding))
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
