"""`moot status`, `nodes`, `where`: the state of the cluster, its nodes, and the place of a document."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from typing import Annotated, Any, Final

import typer
from rich.console import RenderableType
from rich.live import Live

from cluster.cli.output import command, if_json, out, print_json, print_line, say, state, styled, table, wants_json
from cluster.cli.overview import not_shown, overview
from cluster.cli.reach import Cluster, document_of, run
from cluster.command_errors import Exit
from cluster.local.local_cluster import LocalCluster
from cluster.overview.calls import Place
from cluster.overview.releases import mixture, python_mixture
from cluster.overview.rows import value_of
from cluster.overview.status import overview_data

REFRESH_S: Final = 1.0


@command
def status(
    cluster: Cluster,
    watch: Annotated[bool, typer.Option("--watch", help="Show it again every second until Ctrl-C.")] = False,
    wait_healthy: Annotated[bool, typer.Option("--wait-healthy", help="Wait until it is healthy and nothing moves.")] = False,
    timeout: Annotated[float, typer.Option("--timeout", help="Seconds for --wait-healthy.", min=0)] = 60.0,
    copies: Annotated[
        int | None,
        typer.Option(
            "--copies",
            help="So many copies are enough for --wait-healthy.",
            min=1,
            metavar="N",
            show_default="replication_factor",
        ),
    ] = None,
) -> Exit:
    """Show whether a cluster is healthy, and what to do about problems.

    It shows each node with its disk, memory and clock, the replicas that move, and how many more failures the cluster survives.
    "survives 1 more failure" means: whichever node fails next, every shard keeps a majority. If nodes have zones (labels), it
    also shows what the loss of each zone would mean. A "?" is a value that is not known. After a start the cluster is "unknown"
    until all shards have reported.

    With --wait-healthy it waits until the cluster is healthy, every shard has as many copies as the cluster was made for, and
    no replica moves or is going to move. `moot shards why` shows what the replicas wait for. With --copies 1 the first node of
    a new cluster is enough.

    Exit codes: 0 healthy; with --wait-healthy also all copies are there, and no replica moves. 1 not healthy, or not known yet.
    3 no node answers. 4 the cluster does not know you, or you have no role in it.

    Example: moot status --wait-healthy --timeout 30
    """
    way = cluster.way
    addresses, local = way.places, way.local
    if watch:
        return run(_watch(addresses, local))
    data = run(_settled(addresses, local, timeout if wait_healthy else 0.0, copies))
    if wants_json():
        print_json(data)
    elif data["state"] != "refused":
        out.print(overview(data))
    if not data["reachable"]:
        failed = not_shown(data)
        if not wants_json():
            raise failed
        return failed.code
    return Exit.DONE if data["settled" if wait_healthy else "healthy"] else Exit.NO


async def _settled(
    addresses: Sequence[Place], local: LocalCluster | None, timeout_s: float, copies: int | None
) -> dict[str, Any]:
    deadline = time.monotonic() + timeout_s
    while True:
        data = await overview_data(addresses, local, copies)
        if data["settled"] or time.monotonic() >= deadline:
            return data
        await asyncio.sleep(0.2)


async def _watch(addresses: Sequence[Place], local: LocalCluster | None) -> Exit:
    if wants_json():
        while True:
            print_line(await overview_data(addresses, local))
            await asyncio.sleep(REFRESH_S)
    with Live(console=out, auto_refresh=False) as live:
        while True:
            if local is not None:
                local.refresh()
            live.update(overview(await overview_data(addresses, local), hint="Ctrl-C ends this view"), refresh=True)
            await asyncio.sleep(REFRESH_S)


@command
def nodes(
    cluster: Cluster,
    why: Annotated[str, typer.Option("--why", metavar="NODE", help="What each node believes about this node, and why.")] = "",
) -> Exit:
    """List the nodes: state, address, number of leaders and replicas, release, Python, labels.

    If their releases or minor versions of Python differ, a line below the table says how many nodes have each.

    Each node has its own opinion about which nodes are alive. With --why every node that answers shows its opinion about one
    node, and the reasons: which nodes could not reach it (directly, through helpers, by stream, on the data path), which node
    said so, and whether the node refuted it. "reached by" shows which paths work: a firewall may drop datagrams, or gossip may
    work where Raft does not. An observer that was stalled, or whose health is not 0, is slow itself.

    Exit codes: 0. With --why 1 if a node does not believe it alive, 4 if no node knows it. 3 if no node answers.

    Example: moot nodes --why n2
    """
    way = cluster.way
    if why:
        from cluster.cli.nodes_why import why as explain

        return explain(why, way.places)
    data = run(overview_data(way.places, way.local))
    if not data["reachable"]:
        raise not_shown(data)
    if_json({"nodes": data["nodes"]})
    out.print(_nodes_table(data["nodes"]))
    if mixed := mixture(row["version"] for row in data["nodes"]):
        say(mixed)
    if mixed := python_mixture(row["python_version"] for row in data["nodes"]):
        say(mixed)
    return Exit.DONE


def _nodes_table(rows: list[dict[str, Any]]) -> RenderableType:
    """The nodes of the cluster with their standing."""
    labels = sorted({label for row in rows for label in row["labels"]})
    shown = table("node", "state", "standing", "gateway", ">leads", ">replicas", "release", "python", *labels)
    for row in rows:
        shown.add(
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
    return shown


def shard_row(shard: Any) -> dict[str, Any]:
    """A shard as --json shows it."""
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
    """The nodes with replicas of a shard, for people. Learners are marked."""
    return " ".join(f"{node}(learner)" if row["roles"][node] == "learner" else node for node in row["replicas"])


@command
def where(
    cluster: Cluster, document: Annotated[str, typer.Argument(help="The document: SPACE/KEY", metavar="DOCUMENT")]
) -> Exit:
    """Show where a document is, or would be: its shard, the leader, and the replicas.

    Exit codes: 0. 1 if the shard has no leader now. 3 if no node answers.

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
    shown = table("document", "hash", ">shard", "leader", "at", "replicas")
    leader = styled(row["leader"], "bold") if row["leader"] else styled("none", "red")
    shown.add(row["document"], f"{row['hash']:08x}", row["shard"], leader, row["leader_gateway_address"], replicas_cell(row))
    out.print(shown)
    return Exit.DONE if row["leader"] else Exit.NO
