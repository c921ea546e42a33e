"""`moot node maintenance`: takes a node or host out of service for a limited time. The cluster allows one at a time."""

from __future__ import annotations

import asyncio
import shutil
import subprocess
import time
from typing import Annotated, Any, Final

import typer

from cluster.cli.cluster_calls import Cluster, run
from cluster.cli.durations import length_ms
from cluster.cli.node.drain import NodeName, ask_until_answered, report_refusal, until_left
from cluster.cli.node.target import NodeTarget, WholeHost
from cluster.cli.output import changing, if_json, out, wants_json
from cluster.cli.selection import with_selection
from cluster.foundation.command_errors import CommandFailed, Exit, WrongUsage
from cluster.foundation.humanize import duration
from cluster.foundation.suggestions import moot
from cluster.tools.rpc.calls import NodeRoute
from cluster.tools.rpc.rows import row_of
from cluster.tools.status.status import overview_data

LOOK_EVERY_S: Final = 0.5
STDERR: Final = 2
"""With --json, the child command writes to this descriptor, because stdout is reserved for the JSON result."""


def _wrong(message: str, next_step: str) -> CommandFailed:
    return WrongUsage(message, state="nothing changed", next_step=next_step)


@changing("moot nodes")
def maintenance(
    cluster: Cluster,
    node: NodeName,
    work: Annotated[
        list[str] | None,
        typer.Argument(
            help="Command that restarts the node. Maintenance ends when the cluster is healthy again.",
            metavar="-- COMMAND",
        ),
    ] = None,
    host: WholeHost = False,
    length: Annotated[
        str, typer.Option("--for", help="Maximum duration, such as 90s, 30m or 2h; at most 1d.", metavar="TIME")
    ] = "30m",
    end: Annotated[bool, typer.Option("--end", help="End maintenance, so that the node can lead shards again.")] = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only check whether any shard would prevent the request.")] = False,
    timeout: Annotated[
        float, typer.Option("--timeout", help="Time to wait until the node leads no shard, in seconds.", min=0)
    ] = 60.0,
) -> Exit:
    """Put a node into maintenance mode. When the command returns, it is safe to stop the node.

    The node transfers its leaderships, and its replicas are not rebuilt elsewhere during maintenance. Only one node in the
    cluster can be under maintenance at a time. The request is rejected if a shard would lose its quorum without the node.

    With --host, all of this applies to the nodes of one host together, so that you can reboot the machine.

    Maintenance ends with --end, or automatically after the --for duration. Running the command again resets the timer. `moot
    status` shows active maintenance.

    If you pass a command that restarts the node after `--`, `moot` runs it as soon as the node can be stopped safely.
    Maintenance then ends once the node has restarted, the cluster is healthy and no replica is moving. For a rolling restart or
    rolling upgrade, do this for each node in turn.

    Exit codes: 0 the node can be stopped, maintenance has ended, or there are no blockers (--dry-run). 1 the node still leads
    shards, the given command failed, or the node did not rejoin in time. 2 invalid usage. 3 no node is reachable, or shard 0
    has no leader. 4 rejected, nothing changed: another node is under maintenance, or a shard would become unavailable.

    Example: moot node maintenance n2 -- ssh n2 systemctl restart moot@n2
    """
    lasts_ms = 0 if end else length_ms(length)
    if work and (end or dry_run):
        raise _wrong("a command cannot be combined with --end or --dry-run", "omit one of them")
    if work and shutil.which(work[0]) is None:
        raise _wrong(f"command not found: {work[0]!r}", "write it after --, as you would type it")

    addresses = cluster.routes
    subject = NodeTarget(node, host)
    answer = run(ask_until_answered(addresses, "SetMaintenance", duration_ms=lasts_ms, dry_run=dry_run, **subject.fields))
    row: dict[str, Any] = subject.row | row_of(answer)
    if row["blockers"]:
        return report_refusal(subject, row, "be stopped")

    row["done"] = True
    if not end and not dry_run:
        left = run(until_left(addresses, subject, "shards_led", timeout))
        row |= {"done": left["done"], "shards_led": left["shards_led"]}
        if work and row["done"]:
            _do(work, subject, addresses, row["maintenance"]["until_ms"])
            row["maintenance"] = None

    if_json(row)
    if row["done"]:
        out.lines(with_selection(_summary(subject, row, dry_run=dry_run)))
    return Exit.DONE if row["done"] else Exit.NO


def _do(work: list[str], subject: NodeTarget, addresses: list[NodeRoute], until_ms: int) -> None:
    """Run the given command, wait for the node to rejoin a healthy cluster, and end maintenance. Raises CommandFailed."""
    before = run(_generations(addresses, subject))
    code = subprocess.run(work, check=False, stdout=STDERR if wants_json() else None).returncode
    if code:
        raise CommandFailed(
            f"the command ended with exit code {code}",
            state=f"{subject} is still under maintenance",
            next_step=f"check moot status, then run: {_end_command(subject)}",
            reason="COMMAND_FAILED",
        )
    missing = run(_missing(addresses, subject, before, until_ms))
    if missing:
        state = f"the maintenance of {subject} has expired: its replicas are rebuilt elsewhere if it stays down"
        raise CommandFailed(missing, state=state, next_step="moot status", reason="NOT_BACK")
    run(ask_until_answered(addresses, "SetMaintenance", duration_ms=0, **subject.fields))


async def _generations(addresses: list[NodeRoute], subject: NodeTarget) -> dict[str, int]:
    """Return the boot count of each of the subject's nodes, as the cluster knows it."""
    rows = (await overview_data(addresses)).get("nodes", [])
    return {row["node_id"]: row["boot_generation"] for row in rows if subject.includes(row)}


async def _missing(addresses: list[NodeRoute], subject: NodeTarget, before: dict[str, int], until_ms: int) -> str:
    """Wait until each of the subject's nodes has restarted and the cluster has settled.

    Returns an empty string on success, or the reason after a timeout.
    """
    while True:
        data = await overview_data(addresses)
        rows = [row for row in data.get("nodes", []) if row["node_id"] in before or subject.includes(row)]
        newer = bool(rows) and all(row["boot_generation"] > before.get(row["node_id"], 0) for row in rows)
        if newer and data["settled"]:
            return ""
        if time.time() * 1000 >= until_ms:
            return f"{subject} is back, but the cluster is {data['state']}" if newer else f"{subject} was not restarted"
        await asyncio.sleep(LOOK_EVERY_S)


def _end_command(subject: NodeTarget) -> str:
    return moot("node maintenance", subject.name, host=subject.is_host, end=True)


def _summary(subject: NodeTarget, row: dict[str, Any], *, dry_run: bool) -> str:
    if dry_run:
        return f"no blockers: every shard stays available without {subject}"
    if row["maintenance"] is None or not subject.fields.items() <= row["maintenance"].items():
        return f"{subject} may lead again" if row["changed"] else f"{subject} was not under maintenance"
    left_ms = max(0, row["maintenance"]["until_ms"] - time.time() * 1000)
    back = f"when it is back: {_end_command(subject)}"
    return f"{subject} leads nothing and may be stopped, for {duration(left_ms)}\n{back}"
