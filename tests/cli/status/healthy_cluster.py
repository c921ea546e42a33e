"""The status of a healthy cluster."""

from __future__ import annotations

from typing import Any

from tests.cli.scripted import ScriptedNode

SETTLED = {"node_id": "n1", "automatic": True, "settled": True, "nodes": [{"node_id": "n1"}]}


def well(nodes: list[ScriptedNode], **more: Any) -> None:
    """All nodes report a healthy cluster."""
    count = len(nodes)
    for node in nodes:
        status = {"node_id": node.name, "cluster_id": "c1", "nodes_alive": count, "nodes_total": count, "shards_total": 4}
        node.answers["GetStatus"] = [{**status, "healthy": True, "failures_tolerated": 1, **more}]
        node.answers["ListHalted"] = [{}]
        node.answers["ExplainPlacement"] = [SETTLED]
