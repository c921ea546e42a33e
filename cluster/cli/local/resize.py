"""Grows and shrinks a running local cluster, as an operator would: `moot up --nodes`.

Every step is derived from the state of the cluster, so repeating an interrupted command completes it.

Invariant: a node is dropped from the cluster's directory only after the cluster has removed it.
"""

from __future__ import annotations

from collections.abc import Sequence

from cluster.cli.local.regions import number_to_add, numbers_to_remove, topology_of
from cluster.cli.local.relay import prepare_relay
from cluster.cli.local.waiting import wait_for_servers
from cluster.cli.node.drain import ask_standing, ask_until_answered, until_left
from cluster.cli.node.target import NodeTarget
from cluster.cli.output import note
from cluster.errors import NodeRemoved
from cluster.foundation.command_errors import CommandFailed, Exit
from cluster.foundation.humanize import counted
from cluster.foundation.suggestions import moot
from cluster.tools.admin.replication import replicate
from cluster.tools.local.connections import access_to_local
from cluster.tools.local.local_cluster import LocalCluster, LocalNode, replication_factor_of
from cluster.tools.rpc.calls import NodeRoute
from cluster.v1 import admin_pb2


async def resize(local: LocalCluster, count: int, flags: Sequence[str], timeout_s: float) -> list[str]:
    """Bring a healthy cluster to `count` nodes, and return those that were started. Raises CommandFailed and ClusterError.

    flags: see `LocalCluster.start`.
    """
    routes = access_to_local(local).routes
    factor = (await ask_until_answered(routes, "GetStatus", looks=True)).copies_wanted
    if count < min(factor, len(local.nodes)):
        raise CommandFailed(
            f"cannot shrink the cluster to {counted(count, 'node')}, because each shard has {counted(factor, 'replica')}",
            state="no node was removed",
            next_step=f"lower the replication factor first: {moot('shards replicate', replication_factor_of(count))}",
            code=Exit.REFUSED,
            reason="BLOCKED",
        )

    await _shrink(local, count, timeout_s)
    added = _grow(local, count, flags)
    await wait_for_servers(local, timeout_s)

    if factor < (wanted := replication_factor_of(count)):
        note(f"raising the replication factor to {wanted} ...")
        await replicate(access_to_local(local).routes, wanted)
    return added


def _grow(local: LocalCluster, count: int, flags: Sequence[str]) -> list[str]:
    topology = topology_of(local.network.regions)
    added = []
    while len(local.nodes) < count:
        numbers = [node.number for node in local.nodes]
        added.append(local.add(number_to_add(topology, numbers, local.next_number)))
    names = [node.node_id for node in added]
    if added:
        note(f"adding {', '.join(names)} ...")
        prepare_relay(local)
    for node in added:
        local.start(node, flags)
    return names


async def _shrink(local: LocalCluster, count: int, timeout_s: float) -> None:
    """Remove the nodes beyond `count`, and keep the others even if an earlier command has begun to remove them."""
    access = access_to_local(local)
    nodes = {node.number: node for node in local.nodes}
    leaving = set()
    for number, node in nodes.items():
        row = await ask_standing(access.routes, _target(node), admin_pb2.NODE_STANDING_UNSPECIFIED)
        if row["standing"] in ("decommissioning", "removed"):
            leaving.add(number)
    chosen = numbers_to_remove(topology_of(local.network.regions), list(nodes), leaving, count)

    # A node exits once it is removed, so only the others can confirm that.
    routes = [access.at(nodes[number].address) for number in sorted(nodes, key=lambda each: each in {*chosen, *leaving})]
    for number in sorted(leaving.difference(chosen)):
        await _keep(local, routes, nodes[number])
    if chosen:
        await _remove(local, routes, [nodes[number] for number in chosen], timeout_s)


async def _keep(local: LocalCluster, routes: list[NodeRoute], node: LocalNode) -> None:
    """Cancel a decommission. If it is too late for that, drop the node, so that a new one replaces it."""
    try:
        await ask_standing(routes, _target(node), admin_pb2.NODE_STANDING_ACTIVE)
    except NodeRemoved:
        local.forget(node)


async def _remove(local: LocalCluster, routes: list[NodeRoute], nodes: list[LocalNode], timeout_s: float) -> None:
    """Decommission nodes together, so that no replica moves from one of them to another."""
    again = moot("up", nodes=len(local.nodes) - len(nodes))
    note(f"decommissioning {', '.join(node.node_id for node in nodes)} ...")
    for node in nodes:
        row = await ask_standing(routes, _target(node), admin_pb2.NODE_STANDING_DECOMMISSIONING)
        for blocker in row["blockers"]:
            raise CommandFailed(
                f"{node.node_id} cannot leave because of shard {blocker['shard']}: {blocker['why']}",
                state=f"{node.node_id} stays in the cluster",
                next_step=f"see what `moot nodes` reports; then: {again}",
                code=Exit.REFUSED,
                reason="BLOCKED",
            )
    for node in nodes:
        row = await until_left(routes, _target(node), "shards_held", timeout_s)
        if not row["done"]:
            raise CommandFailed(
                f"{node.node_id} has not left the cluster after {timeout_s:.0f} s",
                state="its decommission continues",
                next_step=f"`moot shards why` shows what it waits for; to keep waiting: {again}",
                reason="NOT_HEALTHY",
            )
        local.forget(node)


def _target(node: LocalNode) -> NodeTarget:
    return NodeTarget(node.node_id, is_host=False)
