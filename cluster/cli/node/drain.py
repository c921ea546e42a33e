"""`moot node drain` and `decommission`: moves the leaderships of a node, or all its replicas, to other nodes."""

from __future__ import annotations

import asyncio
import time
from typing import Annotated, Any, Final

import typer

from cluster.cli.cluster_calls import CHANGE_TIMEOUT_S, Cluster, run
from cluster.cli.node.target import NodeTarget, WholeHost
from cluster.cli.output import changing, if_json, out, print_json, say, suggest, table, wants_json
from cluster.errors import Applied, ClusterError, OutcomeUnknown, RetryableError
from cluster.foundation.command_errors import Exit, Refused, Unreachable
from cluster.foundation.humanize import counted, listed, numbers
from cluster.foundation.suggestions import moot
from cluster.ids import SYSTEM_SHARD
from cluster.tools.rpc.calls import NodeRoute, ask_all, ask_one
from cluster.tools.rpc.gateways import first_answers, gateways
from cluster.tools.rpc.leader import check_quorum
from cluster.tools.rpc.rows import row_of
from cluster.tools.status.retired_copies import retired_rows
from cluster.v1 import admin_pb2

LOOK_EVERY_S: Final = 0.5
LOOK_TIMEOUT_S: Final = 2.0
ASK_TIMEOUT_S: Final = 30.0
NodeName = Annotated[str, typer.Argument(help="Node name, as shown by `moot nodes`.", metavar="NODE")]


async def ask_standing(
    addresses: list[NodeRoute], subject: NodeTarget, standing: int, *, dry_run: bool = False
) -> dict[str, Any]:
    """Change a node's membership state (`standing`), and return the result as a --json row."""
    looks = dry_run or standing == admin_pb2.NODE_STANDING_UNSPECIFIED
    fields = {**subject.fields, "standing": standing, "dry_run": dry_run}
    return row_of(await ask_until_answered(addresses, "ChangeStanding", looks=looks, **fields)) | subject.row


async def ask_until_answered(addresses: list[NodeRoute], method: str, *, looks: bool = False, **fields: Any) -> Any:
    """Return the first response from any node, retrying during leader elections. Raises ClusterError and CommandFailed.

    looks: the call is read-only, so it is also retried if its response is lost. A write is not retried in that case, so its
    timeout is longer than an election.
    """
    deadline = time.monotonic() + ASK_TIMEOUT_S
    last: ClusterError | None = None
    lost: ClusterError | None = None
    while time.monotonic() < deadline:
        for address in addresses:
            try:
                return await ask_one(address, method, timeout_s=LOOK_TIMEOUT_S if looks else CHANGE_TIMEOUT_S, **fields)
            except (RetryableError, OutcomeUnknown) as error:
                await check_quorum(SYSTEM_SHARD, addresses)  # the call needs the system shard's leader
                if isinstance(error, OutcomeUnknown) and not looks:
                    raise
                last = error
                if error.applied is Applied.UNKNOWN and not looks:
                    lost = error
            except ClusterError as error:
                if lost is not None:  # a refusal describes only the last attempt
                    error.applied = Applied.UNKNOWN
                raise
        await asyncio.sleep(LOOK_EVERY_S)

    if lost is not None:
        raise lost
    assert last is not None, "at least one node was asked"
    raise Unreachable(
        f"no response within {ASK_TIMEOUT_S:.0f} s: {last.message}",
        "check moot status, or select a running node with --address",
    )


async def _others_first(addresses: list[NodeRoute], subject: NodeTarget) -> list[NodeRoute]:
    """Return the reachable nodes with the subject's last: they exit once removed, so only the others can confirm that."""
    own = [subject.name]
    if subject.is_host:
        own = (await ask_standing(addresses, subject, admin_pb2.NODE_STANDING_UNSPECIFIED))["nodes"]
    try:
        answers = await first_answers([*(await gateways(addresses)).values()])
    except ClusterError:
        return addresses  # the next call will report the error
    names = {route: status.node_id for route, status in answers.items() if not isinstance(status, ClusterError)}
    return sorted(names, key=lambda route: names[route] in own) or addresses


def _show_blockers(row: dict[str, Any]) -> None:
    grid = table(">shard", "would be missing", "why")
    for each in row["blockers"]:
        grid.add(each["shard"], each["lacks"], each["why"])
    out.print(grid)


def report_refusal(subject: NodeTarget, row: dict[str, Any], action: str) -> Exit:
    """Print why a node cannot be drained, stopped or removed. Raises CommandFailed unless --json is set."""
    if wants_json():
        print_json({**row, "done": False})
        return Exit.REFUSED
    _show_blockers(row)
    raise Refused(
        f"{subject} cannot {action}: blocked by {numbers([each['shard'] for each in row['blockers']])}",
        next_step="add a node (moot node invite), start what is down, or undo the drain of another node",
        reason="BLOCKED",
    )


async def _retired_copies(addresses: list[NodeRoute], row: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the retired copies on those nodes of a ChangeStanding row that respond."""
    if row["standing"] == "removed":
        return []
    statuses: dict[str, Any] = {}
    for address in addresses:
        routes = {node: address.passed_on(node) for node in row["nodes"] if node not in statuses}
        answers = await ask_all(routes, "GetStatus")
        statuses |= {node: answer for node, answer in answers.items() if not isinstance(answer, ClusterError)}
    return retired_rows(statuses.values())


def _retired_text(subject: NodeTarget, copies: list[dict[str, Any]]) -> str:
    """Describe the retired copies that delay a removal, with the remedy. Returns an empty string if there are none."""
    if not copies:
        return ""
    text = f"{subject} still has retired copies of {numbers(sorted({each['shard'] for each in copies}))}"
    uncovered = next((each for each in copies if each["uncovered"]), None)
    if uncovered is None:
        return f"{text}, until enough replicas have their data; if this lasts, repair what `moot status` reports"
    remedy = moot("shards retired give-up", uncovered["shard"], node=uncovered["node_id"])
    return f"{text}, with data that no replica has; wait for their expiry (moot shards retired list), or run: {remedy}"


async def until_left(addresses: list[NodeRoute], subject: NodeTarget, key: str, timeout_s: float) -> dict[str, Any]:
    """Wait until the node has no leaderships or no replicas left, printing the remainder whenever it changes.

    key: "shards_led" or "shards_held".
    """
    deadline = time.monotonic() + timeout_s
    last_text = ""
    while True:
        row = await ask_standing(addresses, subject, admin_pb2.NODE_STANDING_UNSPECIFIED)
        left = row[key]
        if row["standing"] == "removed" or (key == "shards_led" and not left):
            return {**row, "done": True}
        if left:
            text = f"{counted(len(left), 'shard')} left on {subject}: {listed(left)}"
        else:
            text = _retired_text(subject, await _retired_copies(addresses, row)) or f"nothing is left on {subject}"
        if text != last_text:
            suggest(text)
            last_text = text
        if time.monotonic() >= deadline:
            return {**row, "done": False}
        await asyncio.sleep(LOOK_EVERY_S)


@changing("moot nodes")
def drain(
    cluster: Cluster,
    node: NodeName,
    host: WholeHost = False,
    undo: Annotated[
        bool, typer.Option("--undo", help="End the drain, so that the node can lead shards and receive replicas again.")
    ] = False,
    timeout: Annotated[
        float, typer.Option("--timeout", help="Time to wait until the node leads no shard, in seconds.", min=0)
    ] = 60.0,
) -> Exit:
    """Move all leaderships off a node, before maintenance or because the node is unhealthy.

    Leaderships move to other voters a few at a time, without interrupting clients. The node keeps its replicas but receives no
    new ones. It stays drained, even across restarts, until you pass --undo. A simple restart needs no drain, because a node
    transfers its leaderships on shutdown.

    Exit codes: 0 the node leads no shard, or is active again. 1 it still leads shards: run the command again to keep waiting. 3
    no node is reachable, or shard 0 has no leader. 4 rejected, nothing changed: a shard would have no eligible leader.

    Example: moot node drain n2 && ssh n2 reboot
    """
    addresses = cluster.routes
    subject = NodeTarget(node, host)
    wanted = admin_pb2.NODE_STANDING_ACTIVE if undo else admin_pb2.NODE_STANDING_DRAINING
    if undo and run(ask_standing(addresses, subject, admin_pb2.NODE_STANDING_UNSPECIFIED))["standing"] == "decommissioning":
        raise Refused(
            f"cannot undo the drain of {subject}: a decommission is in progress",
            next_step=f"to keep it: {moot('node decommission', subject.name, host=subject.is_host, cancel=True)}",
            reason="DECOMMISSIONING",
        )

    row = run(ask_standing(addresses, subject, wanted))
    if row["blockers"]:
        return report_refusal(subject, row, "be drained")
    if not undo:
        row |= run(until_left(addresses, subject, "shards_led", timeout)) | {"changed": row["changed"]}
    row.setdefault("done", True)

    if_json(row)
    if undo:
        say(f"{subject} is active: it may lead and get replicas")
    elif row["standing"] in ("decommissioning", "removed") and not host:
        suggest(_summary(subject, row, dry_run=False, cancel=False))
    elif row["done"]:
        replicas = counted(len(row["shards_held"]), "replica")
        say(f"{subject} is drained: it leads no shard and keeps {replicas}; --undo reverts this")
    return Exit.DONE if row["done"] else Exit.NO


@changing("moot nodes")
def decommission(
    cluster: Cluster,
    node: NodeName,
    host: WholeHost = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only check whether any shard would prevent the request.")] = False,
    status: Annotated[bool, typer.Option("--status", help="Only show the progress.")] = False,
    cancel: Annotated[
        bool,
        typer.Option("--cancel", help="Cancel the decommission, so that the node can lead shards and receive replicas again."),
    ] = False,
    timeout: Annotated[float, typer.Option("--timeout", help="Time to wait for the removal, in seconds.", min=0)] = 3600.0,
) -> Exit:
    """Move all replicas off a node, and permanently remove it from the cluster.

    The request is rejected if a shard would lose its quorum or have too few voters, and the reason is shown for each shard.
    Ctrl-C stops only the waiting. The removed node shuts itself down, and its name and data directory can never be reused in
    the cluster. If the node is dead, its replicas are rebuilt from the other voters. A running node is removed only once its
    retired copies are gone (see `moot shards retired list`).

    Exit codes: 0 the node is removed, or active again (--cancel), or could be removed (--dry-run). 1 not removed yet. 3 no node
    is reachable, or shard 0 has no leader. 4 rejected, nothing changed.

    Example: moot node decommission n2 --dry-run
    """
    addresses = cluster.routes
    subject = NodeTarget(node, host)
    wanted = admin_pb2.NODE_STANDING_DECOMMISSIONING
    if status or cancel:
        wanted = admin_pb2.NODE_STANDING_ACTIVE if cancel else admin_pb2.NODE_STANDING_UNSPECIFIED
    waits = not (dry_run or status or cancel)
    others = run(_others_first(addresses, subject)) if waits else addresses
    # the node that applies the change is polled first, so polls reflect it
    row = run(ask_standing(others, subject, wanted, dry_run=dry_run))
    if row["blockers"]:
        return report_refusal(subject, row, "leave")
    if waits:
        row |= run(until_left(others, subject, "shards_held", timeout)) | {"changed": row["changed"]}
    done = row["standing"] == "removed" or dry_run or cancel
    if row["standing"] == "removed":
        cluster.forget(row["nodes"] if host else [node])
    row["retired_copies"] = run(_retired_copies(others, row))
    if_json({**row, "done": done})
    suggest(_summary(subject, row, dry_run=dry_run, cancel=cancel))
    return Exit.DONE if done else Exit.NO


def _summary(subject: NodeTarget, row: dict[str, Any], *, dry_run: bool, cancel: bool) -> str:
    replica_count = len(row["shards_held"])
    if row["standing"] == "removed":
        return f"{subject} is permanently removed from the cluster"
    if dry_run:
        return f"no blockers: {counted(replica_count, 'replica')} would move from {subject} to other nodes"
    if cancel:
        return f"{subject} stays: it may lead and get replicas"
    if row["standing"] == "decommissioning":
        if not replica_count and (retired := _retired_text(subject, row.get("retired_copies", []))):
            return retired
        left = counted(replica_count, "shard is", "shards are")
        return f"{subject} is leaving: {left} left on it; `moot shards why` shows what they are waiting for"
    return f"{subject} is {row['standing']} and holds {counted(replica_count, 'replica')}"
