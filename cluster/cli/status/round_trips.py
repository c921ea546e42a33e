"""`moot nodes --round-trips`: shows the round trip that each node measures to the other nodes and to routers."""

from __future__ import annotations

from typing import Any

from rich.console import RenderableType

from cluster.cli.output import styled, table


def round_trips_table(nodes: list[dict[str, Any]], routers: list[dict[str, Any]]) -> RenderableType:
    """Render one column for each node that measures, and one row for each node and router."""
    grid = table("round trip to", *[f">from {node['node_id']}" for node in nodes])
    names = {node["node_id"]: node["node_id"] for node in nodes} | {router["peer_id"]: router["name"] for router in routers}
    for peer, name in names.items():
        grid.add(styled(name, "bold"), *[_cell(node, peer) for node in nodes])
    return grid


def _cell(node: dict[str, Any], peer: str) -> str:
    if peer == node["node_id"]:
        return ""
    round_trip_us = node["round_trips_us"].get(peer)
    if round_trip_us is None:
        return "unknown"
    return f"{round_trip_us / 1000:.1f} ms"
