"""`moot status`, `nodes`, `where`: shows the health of a cluster, its nodes, and the location of a document."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from typing import Annotated, Any, Final

import typer
from rich.console import RenderableType
from rich.live import Live

from cluster.cli.cluster_calls import Cluster, document_of, run
from cluster.cli.output import command, if_json, note, out, print_json, print_line, say, state, styled, table, wants_json
from cluster.cli.status.report import fetch_status, not_shown, overview, routers_table
from cluster.cli.status.round_trips import round_trips_table
from cluster.foundation.command_errors import Exit
from cluster.tools.local.local_cluster import LocalCluster
from cluster.tools.rpc.calls import NodeRoute
from cluster.tools.rpc.rows import value_of
from cluster.tools.status.status import overview_data
from cluster.tools.status.version_skew import mixture, python_mixture

REFRESH_S: Final = 1.0
PROGRESS_S: Final = 3.0
"""How often --wait-healthy says what it is waiting for."""


@command
def status(
    cluster: Cluster,
    watch: Annotated[bool, typer.Option("--watch", help="Refresh every second until Ctrl-C.")] = False,
    wait_healthy: Annotated[
        bool, typer.Option("--wait-healthy", help="Wait until the cluster is healthy and no replica is moving.")
    ] = False,
    timeout: Annotated[float, typer.Option("--timeout", help="Timeout for --wait-healthy, in seconds.", min=0)] = 60.0,
    copies: Annotated[
        int | None,
        typer.Option(
            "--copies",
            help="Number of complete copies per shard that --wait-healthy requires.",
            min=1,
            metavar="N",
            show_default="replication_factor",
        ),
    ] = None,
) -> Exit:
    """Show the health of a cluster, with a suggested action for each problem.

    The output includes each node's disk, memory and clock, any moving replicas, and the cluster's fault tolerance. "survives 1
    more failure" means that every shard keeps its quorum and a complete copy whichever node fails next. If nodes have labels,
    the effect of losing each region, zone and host is also shown. "?" marks an unknown value. Each problem comes before
    its consequences, which are marked "so", and the action that loses the least data comes first.

    After startup, the state is "unknown" until all shards have reported. It is "degraded" while replicas replay their logs, and
    if the loss of one host would stop a shard although the hosts allow a better placement.

    With --wait-healthy, the command waits until the cluster is healthy, every shard is fully replicated, and no replica moves
    are running or pending. Meanwhile, it prints the most urgent finding to stderr every few seconds. A replica counts only once
    it has the shard's documents, large files and command history. `moot shards why` shows what pending moves are waiting for.
    With --copies 1, one replica per shard is enough, which lets you wait for the first node of a new cluster.

    Exit codes: 0 healthy (with --wait-healthy, also fully replicated and with no moves). 1 unhealthy or unknown. 3 no node is
    reachable. 4 authentication failed, or you have no role.

    Example: moot status --wait-healthy --timeout 30
    """
    access = cluster.access
    addresses = access.routes
    local = access.local
    if watch:
        return run(_watch(addresses, local))

    data = run(_wait_until_settled(addresses, local, timeout if wait_healthy else 0.0, copies))
    if wants_json():
        print_json(data)
    elif data["state"] != "refused":
        out.print(overview(data), crop=False)

    if not data["reachable"]:
        failed = not_shown(data)
        if not wants_json():
            raise failed
        return failed.code
    return Exit.DONE if data["settled" if wait_healthy else "healthy"] else Exit.NO


async def _wait_until_settled(
    addresses: Sequence[NodeRoute], local: LocalCluster | None, timeout_s: float, copies: int | None
) -> dict[str, Any]:
    shown_s = time.monotonic()
    deadline = shown_s + timeout_s
    while True:
        data = await fetch_status(addresses, local, copies)
        if data["settled"] or time.monotonic() >= deadline:
            return data
        if time.monotonic() >= shown_s + PROGRESS_S:
            shown_s = time.monotonic()
            note(f"waiting: {data['findings'][0]['text'] if data.get('findings') else 'the cluster is ' + data['state']}")
        await asyncio.sleep(0.2)


async def _watch(addresses: Sequence[NodeRoute], local: LocalCluster | None) -> Exit:
    if wants_json():
        while True:
            print_line(await fetch_status(addresses, local))
            await asyncio.sleep(REFRESH_S)
    with Live(console=out, auto_refresh=False) as live:
        while True:
            if local is not None:
                local.refresh()
            live.update(overview(await fetch_status(addresses, local), live_hint="Ctrl-C ends this view"), refresh=True)
            await asyncio.sleep(REFRESH_S)


@command
def nodes(
    cluster: Cluster,
    why: Annotated[
        str, typer.Option("--why", metavar="NODE", help="Node whose liveness to explain, as seen by every other node.")
    ] = "",
    round_trips: Annotated[bool, typer.Option("--round-trips", help="Also show the round trips between the nodes.")] = False,
) -> Exit:
    """List the nodes with their state, address, leader and replica counts, versions and labels.

    If the nodes run different releases or Python minor versions, a line below the table counts the nodes on each.
    A second table lists the routers, if there are any.

    With --round-trips, a further table shows the network's round trip from each node to the other nodes and to the routers. It
    is unknown if either side does not respond.

    Each node decides for itself which nodes are alive. With --why NODE, every reachable node reports whether it considers NODE
    alive. It also reports the evidence: which nodes failed to reach NODE, which node passed that suspicion on, and whether NODE
    refuted it. A probe can be a direct datagram, an indirect probe through another node, a gossip stream, or the Raft
    connection (the data path).

    "reached by" lists the paths that work. They can differ: for example, a firewall may drop datagrams, or gossip may work
    while Raft does not. If a reporting node has stalled, or its health score is above 0, that node is itself slow and its
    suspicions are less reliable.

    Exit codes: 0 success. 1 some node does not consider NODE alive (--why). 3 no node is reachable. 4 no node knows NODE
    (--why).

    Example: moot nodes --why n2
    """
    access = cluster.access
    if why:
        from cluster.cli.status.nodes_why import why as explain

        return explain(why, access.routes)
    data = run(overview_data(access.routes, access.local))
    if not data["reachable"]:
        raise not_shown(data)
    if_json({"nodes": data["nodes"], "routers": data["routers"]})
    out.print(_nodes_table(data["nodes"]))
    if mixed := mixture(row["version"] for row in data["nodes"]):
        say(mixed)
    if mixed := python_mixture(row["python_version"] for row in data["nodes"]):
        say(mixed)
    if data["routers"]:
        say("")
        out.print(routers_table(data["routers"]))
    if round_trips:
        say("")
        out.print(round_trips_table(data["nodes"], data["routers"]))
    return Exit.DONE


def _nodes_table(rows: list[dict[str, Any]]) -> RenderableType:
    """Render the nodes with their membership state."""
    labels = sorted({label for row in rows for label in row["labels"]})
    grid = table("node", "state", "standing", "gateway", ">leads", ">replicas", "release", "python", *labels)
    for row in rows:
        grid.add(
            styled(row["node_id"], "bold"),
            state(row["state"]),
            state(row["standing"]),
            row["gateway_address"],
            row["shards_led"],
            row["replicas"],
            row["version"],
            row["python_version"] or "unknown",
            *[row["labels"].get(label, "") for label in labels],
        )
    return grid


def shard_row(shard: Any) -> dict[str, Any]:
    """Describe a shard for --json."""
    return {
        "shard": shard.shard_id,
        "hash_begin": shard.hash_begin,
        "hash_end": shard.hash_end,
        "leader": shard.leader or None,
        "term": shard.term,
        "replicas": [replica.node_id for replica in shard.replicas],
        "roles": {replica.node_id: value_of(replica, "role") for replica in shard.replicas},
        "commit_index": shard.commit_index,
        "applied_index": shard.applied_index,
        "split": value_of(shard, "split"),
    }


def replicas_cell(row: dict[str, Any]) -> str:
    """Format the nodes that hold replicas of a shard, marking learners."""
    return " ".join(f"{node}(learner)" if row["roles"][node] == "learner" else node for node in row["replicas"])


@command
def where(
    cluster: Cluster, document: Annotated[str, typer.Argument(help="Document address: SPACE/KEY.", metavar="DOCUMENT")]
) -> Exit:
    """Show the shard, leader and replicas of a document, whether or not it exists.

    Exit codes: 0 success. 1 the shard has no leader now. 3 no node is reachable.

    Example: moot where chat/lobby
    """
    target = document_of(document)
    answer = cluster.ask("Where", document={"space": target.space, "key": target.key})
    row = {
        "document": str(target),
        "hash": answer.hash,
        **shard_row(answer.shard),
        "leader_gateway_address": answer.leader_gateway_address or None,
    }
    if_json(row)
    grid = table("document", "hash", ">shard", "leader", "at", "replicas")
    leader = styled(row["leader"], "bold") if row["leader"] else styled("none", "red")
    grid.add(row["document"], f"{row['hash']:08x}", row["shard"], leader, row["leader_gateway_address"], replicas_cell(row))
    out.print(grid)
    return Exit.DONE if row["leader"] else Exit.NO
