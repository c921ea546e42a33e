"""`moot doc failures`: lists, repeats or dismisses the failed commands that nobody retries."""

from __future__ import annotations

import asyncio
import textwrap
from collections.abc import Callable
from contextlib import suppress
from typing import Annotated, Any, Final

import typer

from cluster.cli.cluster_calls import AsPrincipal, Cluster, document_of
from cluster.cli.output import changing, if_json, out, progress, say, table
from cluster.client import Client
from cluster.documents.execution.unattended import UNKNOWN
from cluster.errors import AnsweredError, ClusterError, DocumentDeleted, RejectedError, UnknownFailure
from cluster.foundation.command_errors import CommandFailed, Exit, WrongUsage
from cluster.foundation.humanize import counted, moment
from cluster.foundation.suggestions import moot
from cluster.tools.admin.failed_commands import failed_command_text
from cluster.tools.rpc.rows import Row
from cluster.tools.transfer.restoring import AT_ONCE

SHOWN_MAX: Final = 100
ERRORS_MAX: Final = 1_000
ERROR_CHARACTERS_MAX: Final = 120
_SETTLED: Final = ("repeated", "dismissed", "gone")


@changing("moot doc failures {target}")
def failures(
    cluster: Cluster,
    target: Annotated[str, typer.Argument(help="A space, or one document as SPACE/KEY.", metavar="SPACE|SPACE/KEY")],
    repeat: Annotated[bool, typer.Option("--repeat", help="Run the failed commands again.")] = False,
    dismiss: Annotated[bool, typer.Option("--dismiss", help="Forget the failed commands without running them.")] = False,
    ran: Annotated[
        str | None,
        typer.Option("--ran", help="State that the messages with an unknown outcome ran, with this result.", metavar="JSON"),
    ] = None,
    not_run: Annotated[bool, typer.Option("--not-run", help="State that those messages did not run.")] = False,
    at: Annotated[str, typer.Option("--at", help="Only the document's failure at this position.", metavar="EPOCH.INDEX")] = "",
    who: AsPrincipal = "",
) -> Exit:
    """List, repeat or dismiss failed alarms and other commands that nobody retries.

    A document keeps such a failure, and `moot status` warns of it, until you repeat or dismiss it. Both are recorded in the
    history. A repeat runs the space's current code on the document's current state, so deploy a fix first. Each document's
    failures are repeated in order, and one that fails again stays listed. One whose alarm is cancelled or replaced disappears.

    A message with an unknown outcome is not repeated. Check its target, and use --ran or --not-run, which the sender's `then`
    handler then hears. A message without that handler is sent again by --not-run.

    Exit codes: 0 success. 1 some failures could not be resolved. 2 invalid usage. 3 no node is reachable. 4 no
    such space or document, or the cluster's upgrade is unfinished. 5 outcome unknown: retry, which is safe.

    Example: moot doc failures duels --repeat
    """
    space = target
    key = ""
    if "/" in target:
        space, key = document_of(target)
    options = {"--repeat": repeat, "--dismiss": dismiss, "--ran": ran is not None, "--not-run": not_run}
    actions = [name for name, is_given in options.items() if is_given]
    if len(actions) > 1:
        raise WrongUsage(f"{' and '.join(actions)} exclude each other")
    if ran == "":
        raise WrongUsage("--ran needs a JSON value, such as null")
    if at and not key:
        raise WrongUsage("--at needs a document: SPACE/KEY")

    async def work(client: Client) -> list[Row]:
        rows = await _list(client, space, key)
        if at:
            rows = [row for row in rows if _position_text(row) == at]
            if not rows:
                raise UnknownFailure(f"{target} has no failed command at {at}")
        elif ran or not_run:
            rows = [row for row in rows if row["kind"] == UNKNOWN]
        if actions:
            order = {"dismiss": dismiss, "not_run": not_run, "result": ran or ""}
            with progress("resolving", len(rows)) as advance:
                await _resolve_all(client, space, rows, order, advance)
        return rows

    rows = cluster.call(work, who)
    if_json({"space": space, "failures": rows})
    _show(target, space, rows, _causes(cluster, space, rows))
    if any(row["result"] not in (None, *_SETTLED) for row in rows):
        return Exit.NO
    return Exit.DONE


async def _list(client: Client, space: str, key: str) -> list[Row]:
    """Return the failures by key and position. A split during the listing can report one twice."""
    found: dict[tuple[str, int, int], Row] = {}
    token = ""
    while True:
        page: Any = await client.admin("ListFailures", space=space, key=key, page_token=token)
        found |= {(each.key, each.position.epoch, each.position.index): _row(each) for each in page.failures}
        token = page.next_page_token
        if not token:
            return [found[place] for place in sorted(found)]


def _row(listed: Any) -> Row:
    return {
        "key": listed.key,
        "position": {"epoch": listed.position.epoch, "index": listed.position.index},
        "time_ms": listed.time_ms,
        **{name: getattr(listed, name) or None for name in ("kind", "channel", "peer", "error_id")},
        "dropped": listed.dropped,
        "result": None,
        "error": None,
    }


async def _resolve_all(client: Client, space: str, rows: list[Row], order: Row, advance: Callable[[], None]) -> None:
    """Repeat or dismiss the failures, in order within each document, and add the results to their rows."""
    by_key: dict[str, list[Row]] = {}
    for row in rows:
        by_key.setdefault(row["key"], []).append(row)
    documents = iter(by_key.values())

    async def work() -> None:
        for document in documents:
            for row in document:
                row |= await _resolve(client, space, row, order)
                advance()

    workers = [asyncio.ensure_future(work()) for _ in range(AT_ONCE)]
    try:
        await asyncio.gather(*workers)
    finally:
        for worker in workers:
            worker.cancel()


async def _resolve(client: Client, space: str, row: Row, order: Row) -> Row:
    """Repeat or dismiss one failure, and return the result. Raises ClusterError if the outcome is unknown."""
    if row["dropped"] and not order["dismiss"]:
        return {"result": "skipped", "error": "they can only be dismissed"}
    document = {"space": space, "key": row["key"]}
    try:
        await client.admin("ResolveFailure", document=document, position=row["position"], **order)
    except (UnknownFailure, DocumentDeleted):
        return {"result": "gone"}
    except RejectedError as error:
        return {"result": "skipped", "error": error.message}
    except AnsweredError as error:
        return {"result": "failed", "error": _describe(error)}
    if order["dismiss"]:
        return {"result": "dismissed"}
    return {"result": "repeated"}


def _describe(error: ClusterError) -> str:
    error_id = error.details.get("error_id")
    return f"{error.message} (error {error_id})" if error_id else error.message


def _causes(cluster: Cluster, space: str, rows: list[Row]) -> dict[str, str]:
    """Describe the errors by ID, as far as `moot space errors` would show them to this caller."""
    causes = {}
    if any(row["error_id"] and row["result"] is None for row in rows):
        with suppress(ClusterError, CommandFailed):
            for listed in cluster.answers("ListSpaceErrors", space=space, limit=ERRORS_MAX):
                for each in listed.errors:
                    cause = textwrap.shorten(
                        each.traceback.rstrip().rpartition("\n")[2], ERROR_CHARACTERS_MAX, placeholder="..."
                    )
                    causes[each.error_id] = f"{cause} (error {each.error_id})"
    return causes


def _position_text(row: Row) -> str:
    return "{epoch}.{index}".format_map(row["position"])


def _show(target: str, space: str, rows: list[Row], causes: dict[str, str]) -> None:
    if not rows:
        say(f"{target} has no failed commands", "dim")
        return

    remaining = [row for row in rows if row["result"] not in _SETTLED]
    if remaining:
        grid = table("document", "position", "time (UTC)", "command", "error")
        for row in remaining[:SHOWN_MAX]:
            error = row["error"] or causes.get(row["error_id"]) or row["error_id"] or ""
            position = "(new)" if row["result"] == "failed" else _position_text(row)
            grid.add(f"{space}/{row['key']}", position, moment(row["time_ms"]), failed_command_text(row), error)
        out.print(grid)
    if len(remaining) > SHOWN_MAX:
        say(f"and {len(remaining) - SHOWN_MAX} more: --json has them all", "dim")

    for result in _SETTLED:
        if count := sum(row["dropped"] or 1 for row in rows if row["result"] == result):
            outcome = "already resolved" if result == "gone" else result
            say(f"{counted(count, 'failed command')} {outcome}")
    if any(row["kind"] == UNKNOWN for row in remaining):
        say("check whether each message with an unknown outcome ran at its target, then use --ran or --not-run", "dim")
    if any(row["kind"] != UNKNOWN for row in remaining):
        say("fix the cause, then use --repeat, or --dismiss", "dim", hint=moot("space errors", space))
