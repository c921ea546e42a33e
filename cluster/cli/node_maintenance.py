"""`moot node maintenance`: takes a node out of service for a limited time. The cluster allows one node at a time."""

from __future__ import annotations

import asyncio
import shutil
import subprocess
import time
from typing import Annotated, Any, Final

import typer

from cluster.cli.lengths import length_ms
from cluster.cli.node_drain import NodeName, ask_until_answered, refused, until_left
from cluster.cli.output import changing, if_json, say, wants_json
from cluster.cli.reach import Cluster, run
from cluster.command_errors import CommandFailed, Exit, WrongUsage
from cluster.overview.calls import Place
from cluster.overview.rows import row_of
from cluster.overview.status import overview_data
from cluster.overview.words import duration

LOOK_EVERY_S: Final = 0.5
STDERR: Final = 2
"""With --json, the child command writes to this descriptor, because stdout is reserved for the JSON result."""


def _wrong(what: str, next_step: str) -> CommandFailed:
    return WrongUsage(what, state="nothing changed", next_step=next_step)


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
    addresses = cluster.places
    answer = run(ask_until_answered(addresses, "SetMaintenance", node_id=node, duration_ms=lasts_ms, dry_run=dry_run))
    row: dict[str, Any] = {"node": node, **row_of(answer)}
    if row["blockers"]:
        return refused(row, "be stopped")
    row["done"] = True
    if not end and not dry_run:
        left = run(until_left(addresses, node, "shards_led", timeout))
        row |= {"done": left["done"], "shards_led": left["shards_led"]}
        if work and row["done"]:
            _do(work, node, addresses, row["maintenance"]["until_ms"])
            row["maintenance"] = None
    if_json(row)
    if row["done"]:
        say(_told(row, dry_run=dry_run))
    return Exit.DONE if row["done"] else Exit.NO


def _do(work: list[str], node: str, addresses: list[Place], until_ms: int) -> None:
    """Run the given command, wait for the node to rejoin a healthy cluster, and end maintenance. Raises CommandFailed."""
    before = run(_generation(addresses, node))
    code = subprocess.run(work, check=False, stdout=STDERR if wants_json() else None).returncode
    if code:
        raise CommandFailed(
            f"the command ended with exit code {code}",
            state=f"{node} is still under maintenance",
            next_step=f"check moot status, then run: moot node maintenance {node} --end",
            reason="COMMAND_FAILED",
        )
    missing = run(_missing(addresses, node, before, until_ms))
    if missing:
        state = f"the maintenance of {node} has expired: its replicas are rebuilt elsewhere if it stays down"
        raise CommandFailed(missing, state=state, next_step="moot status", reason="NOT_BACK")
    run(ask_until_answered(addresses, "SetMaintenance", node_id=node, duration_ms=0))


async def _generation(addresses: list[Place], node: str) -> int:
    """Return the node's boot count as the cluster knows it, or 0 for an unknown node."""
    rows = (await overview_data(addresses)).get("nodes", [])
    return max((row["boot_generation"] for row in rows if row["node_id"] == node), default=0)


async def _missing(addresses: list[Place], node: str, before: int, until_ms: int) -> str:
    """Wait until the node has restarted and the cluster has settled.

    Returns an empty string on success, or the reason after a timeout.
    """
    while True:
        data = await overview_data(addresses)
        newer = any(row["node_id"] == node and row["boot_generation"] > before for row in data.get("nodes", []))
        if newer and data["settled"]:
            return ""
        if time.time() * 1000 >= until_ms:
            return f"{node} is back, but the cluster is {data['state']}" if newer else f"{node} was not restarted"
        await asyncio.sleep(LOOK_EVERY_S)


def _told(row: dict[str, Any], *, dry_run: bool) -> str:
    node = row["node"]
    if dry_run:
        return f"no blockers: every shard stays available without {node}"
    if row["maintenance"] is None or row["maintenance"]["node_id"] != node:
        return f"{node} may lead again" if row["changed"] else f"{node} was not under maintenance"
    left_ms = max(0, row["maintenance"]["until_ms"] - time.time() * 1000)
    back = f"when it is back: moot node maintenance {node} --end"
    return f"{node} leads nothing and may be stopped, for {duration(left_ms)}\n{back}"
