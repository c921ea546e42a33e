"""`moot node drain` and `decommission`: moves the leaderships of a node, or all its replicas, to other nodes."""

from __future__ import annotations

import asyncio
import time
from typing import Annotated, Any, Final

import typer

from cluster.cli.output import changing, if_json, out, print_json, say, table, wants_json
from cluster.cli.reach import CHANGE_TIMEOUT_S, Cluster, run
from cluster.command_errors import Exit, Refused, Unreachable
from cluster.errors import ClusterError, OutcomeUnknown, RetryableError
from cluster.ids import SYSTEM_SHARD
from cluster.overview.calls import Place, ask_one
from cluster.overview.gateways import first_answers, gateways
from cluster.overview.leader import check_quorum
from cluster.overview.rows import row_of
from cluster.overview.words import counted, listed, numbers
from cluster.v1 import admin_pb2

LOOK_EVERY_S: Final = 0.5
LOOK_TIMEOUT_S: Final = 2.0
ASK_TIMEOUT_S: Final = 30.0
NodeName = Annotated[str, typer.Argument(help="The node's name, as `moot nodes` shows it.", metavar="NODE")]


async def _ask(addresses: list[Place], node: str, standing: int, *, dry_run: bool = False) -> dict[str, Any]:
    """The standing of a node as --json shows it, after the change."""
    looks = dry_run or standing == admin_pb2.NODE_STANDING_UNSPECIFIED
    fields = {"node_id": node, "standing": standing, "dry_run": dry_run}
    return row_of(await ask_until_answered(addresses, "ChangeStanding", looks=looks, **fields))


async def ask_until_answered(addresses: list[Place], method: str, *, looks: bool = False, **fields: Any) -> Any:
    """The answer of the first node that answers. Asks again while a leader is elected. Raises ClusterError, CommandFailed.

    looks: the call changes nothing, so it is also made again if its answer was lost. A change is not, so its answer is awaited
    for longer than an election takes.
    """
    deadline = time.monotonic() + ASK_TIMEOUT_S
    last: ClusterError | None = None
    while time.monotonic() < deadline:
        for address in addresses:
            try:
                return await ask_one(address, method, timeout_s=LOOK_TIMEOUT_S if looks else CHANGE_TIMEOUT_S, **fields)
            except (RetryableError, OutcomeUnknown) as error:
                await check_quorum(SYSTEM_SHARD, addresses)  # its leader decides
                if isinstance(error, OutcomeUnknown) and not looks:
                    raise
                last = error
        await asyncio.sleep(LOOK_EVERY_S)
    assert last is not None, "at least one node was asked"
    raise Unreachable(
        f"not answered within {ASK_TIMEOUT_S:.0f} s: {last.message}", "look: moot status; or name a node that runs: --address"
    )


async def _others_first(addresses: list[Place], node: str) -> list[Place]:
    """All nodes that answer, this one last: its process ends as soon as it is removed, and then only the others can tell."""
    try:
        answers = await first_answers([*(await gateways(addresses)).values()])
    except ClusterError:
        return addresses  # the next call says what is wrong
    names = {place: status.node_id for place, status in answers.items() if not isinstance(status, ClusterError)}
    return sorted(names, key=lambda place: names[place] == node) or addresses


def _show_blockers(row: dict[str, Any]) -> None:
    shown = table(">shard", "would lack", "why")
    for each in row["blockers"]:
        shown.add(each["shard"], each["lacks"], each["why"])
    out.print(shown)


def refused(row: dict[str, Any], what: str) -> Exit:
    """Print why a node cannot be drained, stopped or removed. Raises CommandFailed unless the output is JSON."""
    if wants_json():
        print_json({**row, "done": False})
        return Exit.REFUSED
    _show_blockers(row)
    raise Refused(
        f"{row['node']} cannot {what}: {numbers([each['shard'] for each in row['blockers']])} would lack something",
        next_step="add a node (moot node start --join), start what is down, or undo the drain of another node",
        reason="BLOCKED",
    )


async def until_left(addresses: list[Place], node: str, key: str, timeout_s: float) -> dict[str, Any]:
    """Wait until the node has no leaderships (or replicas) left.

    Prints what is left whenever it changes. key: which of them.
    """
    deadline, told = time.monotonic() + timeout_s, ""
    while True:
        row = await _ask(addresses, node, admin_pb2.NODE_STANDING_UNSPECIFIED)
        left = row[key]
        if row["standing"] == "removed" or (key == "shards_led" and not left):
            return {**row, "done": True}
        text = f"{counted(len(left), 'shard')} left on {node}: {listed(left)}" if left else f"nothing is left on {node}"
        if text != told:
            say(text)
            told = text
        if time.monotonic() >= deadline:
            return {**row, "done": False}
        await asyncio.sleep(LOOK_EVERY_S)


@changing("moot nodes")
def drain(
    cluster: Cluster,
    node: NodeName,
    undo: Annotated[
        bool, typer.Option("--undo", help="End the drain: the node may lead shards and get replicas again.")
    ] = False,
    timeout: Annotated[float, typer.Option("--timeout", help="Seconds to wait until the node leads no shard.", min=0)] = 60.0,
) -> Exit:
    """Move all leaderships away from a node, before maintenance or because the node has problems.

    The leaderships move to other voters, a few at a time, while clients continue. The node keeps its replicas and gets no new
    ones. It stays drained, also after a restart, until --undo. A node that you only restart needs no drain: it transfers its
    leaderships when it is told to stop.

    Exit codes: 0 it leads no shard, or is active again. 1 it still leads shards: run it again to continue waiting. 3 no node
    answers, or shard 0 has no leader. 4 refused: a shard would have no possible leader; nothing changed.

    Example: moot node drain n2 && ssh n2 reboot
    """
    addresses = cluster.places
    wanted = admin_pb2.NODE_STANDING_ACTIVE if undo else admin_pb2.NODE_STANDING_DRAINING
    if undo and run(_ask(addresses, node, admin_pb2.NODE_STANDING_UNSPECIFIED))["standing"] == "decommissioning":
        raise Refused(
            f"{node} is not drained: it is leaving the cluster",
            next_step=f"to keep it: moot node decommission {node} --cancel",
            reason="DECOMMISSIONING",
        )
    row = run(_ask(addresses, node, wanted))
    if row["blockers"]:
        return refused(row, "be drained")
    if not undo:
        row |= run(until_left(addresses, node, "shards_led", timeout)) | {"changed": row["changed"]}
    row.setdefault("done", True)
    if_json(row)
    if undo:
        say(f"{node} is active: it may lead and get replicas")
    elif row["standing"] in ("decommissioning", "removed"):
        say(_told(row, dry_run=False, cancel=False))
    elif row["done"]:
        kept = counted(len(row["shards_held"]), "replica")
        say(f"{node} is drained: it leads nothing and keeps {kept}; --undo takes it back")
    return Exit.DONE if row["done"] else Exit.NO


@changing("moot node decommission {node} --status")
def decommission(
    cluster: Cluster,
    node: NodeName,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what would prevent it.")] = False,
    status: Annotated[bool, typer.Option("--status", help="Only show the progress.")] = False,
    cancel: Annotated[
        bool, typer.Option("--cancel", help="Keep the node in the cluster. It may lead shards and get replicas again.")
    ] = False,
    timeout: Annotated[float, typer.Option("--timeout", help="Seconds to wait until it is removed.", min=0)] = 3600.0,
) -> Exit:
    """Remove a node from the cluster for good, after its replicas have moved to other nodes.

    It is refused if a shard would lose its quorum or have too few voters; the reasons are shown for each shard. Ctrl-C ends
    only the waiting. The removed node stops by itself. Its name and its data directory can never be used in the cluster again.
    The node may be dead: then its replicas are rebuilt from the other voters.

    Exit codes: 0 the node is removed, or active again (--cancel), or could be removed (--dry-run). 1 not removed yet. 3 no node
    answers, or shard 0 has no leader. 4 refused, nothing changed.

    Example: moot node decommission n2 --dry-run
    """
    addresses = cluster.places
    wanted = admin_pb2.NODE_STANDING_DECOMMISSIONING
    if status or cancel:
        wanted = admin_pb2.NODE_STANDING_ACTIVE if cancel else admin_pb2.NODE_STANDING_UNSPECIFIED
    waits = not (dry_run or status or cancel)
    others = run(_others_first(addresses, node)) if waits else addresses
    row = run(_ask(others, node, wanted, dry_run=dry_run))  # who decides it knows it when it is asked again
    if row["blockers"]:
        return refused(row, "leave")
    if waits:
        row |= run(until_left(others, node, "shards_held", timeout)) | {"changed": row["changed"]}
    done = row["standing"] == "removed" or dry_run or cancel
    if row["standing"] == "removed":
        cluster.forget([node])
    if_json({**row, "done": done})
    say(_told(row, dry_run=dry_run, cancel=cancel))
    return Exit.DONE if done else Exit.NO


def _told(row: dict[str, Any], *, dry_run: bool, cancel: bool) -> str:
    node, held = row["node"], len(row["shards_held"])
    if row["standing"] == "removed":
        return f"{node} is removed from the cluster for good"
    if dry_run:
        return f"nothing stands in the way: {counted(held, 'replica')} would go from {node} to other nodes"
    if cancel:
        return f"{node} stays: it may lead and get replicas"
    if row["standing"] == "decommissioning":
        left = counted(held, "shard is", "shards are")
        return f"{node} is leaving: {left} left on it; moot shards why says what they wait for"
    return f"{node} is {row['standing']} and holds {counted(held, 'replica')}"
