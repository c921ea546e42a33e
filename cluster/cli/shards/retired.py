"""`moot shards retired list`, `keep`, `give-up`: the data that nodes keep of replicas that have left service."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any

import typer

from cluster.cli.cluster_calls import CHANGE_TIMEOUT_S, Cluster, run
from cluster.cli.consent import Consent, Digest, obtain_consent, plan_request
from cluster.cli.durations import length_ms
from cluster.cli.output import changing, command, if_json, out, say, styled, table
from cluster.errors import ClusterError, UnknownNode
from cluster.foundation.command_errors import Unreachable
from cluster.foundation.consent import read_plan
from cluster.foundation.humanize import counted, moment
from cluster.tools.rpc.calls import NodeRoute, ask_one
from cluster.tools.rpc.gateways import gateways
from cluster.tools.rpc.rows import Row, rows_of
from cluster.tools.status.retired_copies import retired_rows

ShardNumber = Annotated[
    int, typer.Argument(help="Shard number, as shown by `moot shards retired list`.", min=0, metavar="SHARD")
]
Holder = Annotated[str, typer.Option("--node", help="Node that has the copy.", metavar="NODE")]


@command
def list_(cluster: Cluster) -> None:
    """List the retired copies on all nodes that respond.

    A `waiting` copy is deleted as soon as enough replicas have its data. An `uncovered` copy has data that no replica of its
    healthy shard has, so it stays until it expires. Only the time during which the shard is healthy counts toward the expiry.

    Exit codes: 0 success. 3 no node is reachable.

    Example: moot shards retired list
    """
    answers = run(cluster.ask_all("GetStatus"))
    silent = sorted(node for node, answer in answers.items() if isinstance(answer, ClusterError))
    if len(silent) == len(answers):
        raise Unreachable()
    rows = retired_rows(answer for node, answer in answers.items() if node not in silent)
    if_json({"retired_copies": rows, "unreachable": silent})
    if rows:
        _show(rows)
    else:
        say("no retired copies")
    if silent:
        say(f"no response from {', '.join(silent)}", "yellow")


@changing("moot shards retired list")
def keep(
    cluster: Cluster,
    shard: ShardNumber,
    node: Holder,
    length: Annotated[
        str, typer.Option("--for", help="Healthy time from now until the expiry, such as 30d.", metavar="DURATION")
    ] = "7d",
) -> None:
    """Postpone the expiry of a node's retired copies of a shard.

    An expiry never moves earlier. A copy is still deleted as soon as enough replicas have its data.

    Exit codes: 0 success. 2 invalid usage. 3 the node is unreachable. 4 rejected: no such copy. 5 outcome unknown: retry.

    Example: moot shards retired keep 2 --node n1 --for 30d
    """
    keep_ms = length_ms(length)
    rows = _change(*_locate(cluster, node), "KeepRetiredCopies", shard_id=shard, keep_ms=keep_ms)
    if_json({"retired_copies": rows})
    _show(rows)


@changing("moot shards retired list")
def give_up(
    cluster: Cluster,
    shard: ShardNumber,
    node: Holder,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
    digest: Digest = "",
) -> None:
    """Permanently delete a node's retired copies of a shard, even if no replica has their data.

    This frees disk space, removes erased data sooner, and lets a decommission finish.

    Exit codes: 0 deleted. 2 invalid usage. 3 the node is unreachable. 4 rejected or cancelled, nothing changed. 5 outcome
    unknown: check `moot shards retired list`.

    Example: moot shards retired give-up 2 --node n1
    """
    node, route = _locate(cluster, node)
    planned = run(ask_one(route, "GetPlan", **plan_request("GiveUpRetiredCopies", node_id=node, shard_id=shard)))
    plan = read_plan(planned.plan)
    obtain_consent([plan], Consent("Continue?", digest, yes=yes))
    rows = _change(node, route, "GiveUpRetiredCopies", shard_id=shard, consent=plan.digest)
    if_json({"given_up": rows})
    say(f"{node} has deleted {counted(len(rows), 'retired copy', 'retired copies')} of shard {shard}")


def _locate(cluster: Cluster, name: str) -> tuple[str, NodeRoute]:
    """Return a node's ID and the route to it. Raises ClusterError."""
    node = cluster.node_id(name)
    routes = run(gateways(cluster.routes))
    if node not in routes:
        raise UnknownNode(f"there is no node {node!r}; there are {', '.join(sorted(routes))}")
    return node, routes[node]


def _change(node: str, route: NodeRoute, method: str, **fields: Any) -> list[Row]:
    answer = run(ask_one(route, method, timeout_s=CHANGE_TIMEOUT_S, node_id=node, **fields))
    return [{"node_id": node, **row} for row in rows_of(answer.copies)]


def _show(rows: Sequence[Row]) -> None:
    grid = table("node", ">shard", ">last entry", "state", "=earliest expiry (UTC)", "retired because")
    for row in rows:
        state = styled("uncovered", "yellow") if row["uncovered"] else "waiting"
        grid.add(row["node_id"], row["shard"], row["last_index"], state, moment(row["expires_ms"] or 0), row["why"])
    out.print(grid)
