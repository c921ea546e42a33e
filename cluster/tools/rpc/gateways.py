"""Discovers a route to every node of a cluster, starting from seed addresses.

A node is called at the address that it advertises to clients. If that address is unreachable or leads to another node, calls
are forwarded through a reachable node instead. This supports nodes behind NAT, a shared load balancer or a tunnel.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any, Final

from cluster.errors import ClusterError
from cluster.tools.rpc.calls import REFUSALS, NodeRoute, ask_one, start_advice
from cluster.tools.rpc.next_steps import Unreached

WAY_TIMEOUT_S: Final = 1.0
SLOWER_S: Final = 0.3
"""How long to wait for the other nodes after the first one has responded."""


async def gateways(addresses: Sequence[NodeRoute]) -> dict[str, NodeRoute]:
    """Return a route to every known node by ID, with the nodes that responded first.

    Raises Unreached, or the error with which the cluster rejected the caller.
    """
    statuses = await first_answers(addresses)
    tried = [f"{address}: {error.message}" for address, error in statuses.items() if isinstance(error, ClusterError)]
    reached = {status.node_id: address for address, status in statuses.items() if not isinstance(status, ClusterError)}

    for address in reached.values():
        try:
            listed = await ask_one(address, "ListNodes")
        except ClusterError as error:
            tried.append(f"{address}: {error.message}")
            continue
        others = [node for node in listed.nodes if node.node_id not in reached]
        cluster = statuses[address].cluster_id
        routes = await asyncio.gather(*(_choose_route(node.node_id, node.gateway_address, address, cluster) for node in others))
        return {**reached, **dict(zip([node.node_id for node in others], routes, strict=True))}

    for refusal in statuses.values():
        if isinstance(refusal, REFUSALS):
            raise refusal
    raise Unreached(f"no node answered ({'; '.join(tried)})", start_advice(addresses))


async def _choose_route(node: str, announced: str, through: NodeRoute, cluster: str) -> NodeRoute:
    """Return a direct route to a node if it responds at its advertised address, or else a route via `through`.

    A different node may respond at that address: one of this cluster behind a load balancer, or one of another cluster on this
    machine.
    """

    async def leads(address: NodeRoute) -> bool:
        try:
            status = await ask_one(address, "GetStatus", timeout_s=WAY_TIMEOUT_S)
        except ClusterError:
            return False
        return bool(status.node_id == node and status.cluster_id == cluster)

    straight = through.access.at(announced)
    around = through.passed_on(node)
    direct, indirect = await asyncio.gather(leads(straight), leads(around))
    return around if indirect and not direct else straight


async def first_answers(addresses: Sequence[NodeRoute]) -> dict[NodeRoute, Any]:
    """Call GetStatus on all addresses, and return the results that arrive no later than shortly after the first response."""

    async def one(address: NodeRoute) -> None:
        try:
            answers[address] = await ask_one(address, "GetStatus")
            answered.set()
        except ClusterError as error:
            answers[address] = error

    answers: dict[NodeRoute, Any] = {}
    answered = asyncio.Event()
    asking = [asyncio.ensure_future(one(address)) for address in addresses]
    first = asyncio.ensure_future(answered.wait())
    all_asked = asyncio.gather(*asking)
    try:
        await asyncio.wait((first, all_asked), return_when=asyncio.FIRST_COMPLETED)
        await asyncio.wait(asking, timeout=SLOWER_S)
    finally:
        for task in (first, *asking):
            task.cancel()
        await asyncio.gather(first, all_asked, return_exceptions=True)
    return answers
