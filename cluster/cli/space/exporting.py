"""`moot space export`. The logic is in `cluster.tools.transfer`."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from cluster.cli.cluster_calls import Cluster, ask_first, run
from cluster.cli.output import Overwrite, check_writable, command, err, if_json, named_file, progress, say
from cluster.cli.selection import with_selection
from cluster.cli.space.commands import SpaceName, checked_space
from cluster.errors import Unavailable
from cluster.foundation.command_errors import Exit, Refused, WrongUsage
from cluster.foundation.durable_files import replacing
from cluster.foundation.humanize import counted
from cluster.tools.rpc.calls import NodeRoute
from cluster.tools.transfer.calls import Problem, Report
from cluster.tools.transfer.exporting import export_space, from_own_replicas

REACH_ATTEMPTS: Final = 10
REACH_PAUSE_S: Final = 0.5
"""A node that has just started needs a moment to connect to its peers."""
LISTED_MAX: Final = 1_000
"""The number of problems in the JSON result. All problems are printed to stderr."""


def printed_report(space: str) -> tuple[Report, list[dict[str, Any]]]:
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
    report, listed = printed_report(name)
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
