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
"""File descriptor for the output of the given command with --json, because stdout then holds only our JSON."""


def _wrong(what: str, next_step: str) -> CommandFailed:
    return WrongUsage(what, state="nothing changed", next_step=next_step)


@changing("moot nodes")
def maintenance(
    cluster: Cluster,
    node: NodeName,
    work: Annotated[
        list[str] | None,
        typer.Argument(
            help="A command that restarts the node. The maintenance ends when the cluster is healthy again.",
            metavar="-- COMMAND",
        ),
    ] = None,
    length: Annotated[
        str, typer.Option("--for", help="The longest time: 90s, 30m, 2h; at most a day.", metavar="TIME")
    ] = "30m",
    end: Annotated[bool, typer.Option("--end", help="End the maintenance: the node may lead shards again.")] = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what would prevent it.")] = False,
    timeout: Annotated[float, typer.Option("--timeout", help="Seconds to wait until the node leads no shard.", min=0)] = 60.0,
) -> Exit:
    """Prepare a node for work on its machine. When the command returns, you may stop the node.

    The node transfers its leaderships to other nodes. Its replicas are not rebuilt elsewhere during the maintenance. Only one
    node at a time can be under maintenance, whoever asks. It is refused if a shard would lose its majority without the node.
    The maintenance ends with --end, or by itself after the time of --for. The same command again starts the time anew.
    `moot status` shows the maintenance.

    With a command after `--` the whole maintenance is done here: the command runs, then this waits until the node is back as a
    new process and the cluster is healthy with no replica moving, then it ends the maintenance. To restart or upgrade a
    cluster, do this for each node in turn.

    Exit codes: 0 the node may be stopped, or the maintenance has ended, or it is possible (--dry-run). 1 the node still leads
    shards, the given command failed, or the node was not back in time. 2 the command line is wrong. 3 no node answers,
    or shard 0 has no leader. 4 refused, nothing changed: another node is under maintenance, or a shard would stop.

    Example: moot node maintenance n2 -- ssh n2 systemctl restart moot@n2
    """
    lasts_ms = 0 if end else length_ms(length)
    if work and (end or dry_run):
        raise _wrong("a command goes with neither --end nor --dry-run", "leave one of them out")
    if work and shutil.which(work[0]) is None:
        raise _wrong(f"there is no command {work[0]!r} here", "write it after --, as you would type it")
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
    """Run the given command, wait until the node is back and the cluster healthy, end the maintenance. Raises CommandFailed."""
    before = run(_generation(addresses, node))
    code = subprocess.run(work, check=False, stdout=STDERR if wants_json() else None).returncode
    if code:
        raise CommandFailed(
            f"the command ended with exit code {code}",
            state=f"{node} is still under maintenance",
            next_step=f"look what it did: moot status; then: moot node maintenance {node} --end",
            reason="COMMAND_FAILED",
        )
    missing = run(_missing(addresses, node, before, until_ms))
    if missing:
        state = f"the maintenance of {node} is over: what it held is rebuilt elsewhere if it stays away"
        raise CommandFailed(missing, state=state, next_step="moot status", reason="NOT_BACK")
    run(ask_until_answered(addresses, "SetMaintenance", node_id=node, duration_ms=0))


async def _generation(addresses: list[Place], node: str) -> int:
    """How often the node was started, as the cluster knows it; 0 if it does not know the node."""
    rows = (await overview_data(addresses)).get("nodes", [])
    return max((row["boot_generation"] for row in rows if row["node_id"] == node), default=0)


async def _missing(addresses: list[Place], node: str, before: int, until_ms: int) -> str:
    """Wait until the node was restarted and the cluster is settled.

    Returns an empty text, or the reason when the time is up.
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
        return f"nothing stands in the way: every shard goes on without {node}"
    if row["maintenance"] is None or row["maintenance"]["node_id"] != node:
        return f"{node} may lead again" if row["changed"] else f"{node} was not under maintenance"
    left_ms = max(0, row["maintenance"]["until_ms"] - time.time() * 1000)
    back = f"when it is back: moot node maintenance {node} --end"
    return f"{node} leads nothing and may be stopped, for {duration(left_ms)}\n{back}"
