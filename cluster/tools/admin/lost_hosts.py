"""Resolves the host labels that `moot shards recover --lost` accepts in place of nodes."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any

from cluster.tools.rpc.calls import NodeRoute, ask_one
from cluster.tools.rpc.gateways import gateways
from cluster.tools.rpc.rows import rows_of


async def lost_hosts(addresses: Sequence[NodeRoute], names: Collection[str]) -> dict[str, list[str]]:
    """Return the nodes of each name that stands for a host. Raises ClusterError."""
    routes = await gateways(addresses)
    listed = await ask_one(next(iter(routes.values())), "ListNodes")
    nodes = rows_of(listed.nodes)
    by_name = {name: _nodes_of(name, nodes) for name in names}
    return {name: found for name, found in by_name.items() if found}


def _nodes_of(host: str, nodes: Sequence[dict[str, Any]]) -> list[str]:
    """Return a host's nodes, or nothing if the name stands for a single node.

    The first process of a machine has the name of its host. While another process is alive, only the first can be meant.
    """
    there = {each["node_id"]: each["state"] for each in nodes if each["labels"].get("host") == host}
    if any(each["node_id"] == host for each in nodes) and (host not in there or len(there) == 1 or "alive" in there.values()):
        return []
    return sorted(there)
