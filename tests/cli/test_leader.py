"""Tests for commands that query every node when only one node is directly reachable."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from cluster.errors import Unavailable
from cluster.foundation.command_errors import Exit
from tests.cli.scripted import ScriptedNode, scripted, typed

NOWHERE = "127.0.0.1:1"


def announce(nodes: list[ScriptedNode], *addresses: str) -> None:
    """What the cluster says where its nodes are, which is of no use here."""
    listed = [
        {"node_id": node.name, "gateway_address": address, "state": "NODE_STATE_ALIVE"}
        for node, address in zip(nodes, addresses, strict=True)
    ]
    replicas = [{"node_id": node.name} for node in nodes]
    for node in nodes:
        node.answers["ListNodes"] = [{"nodes": listed}]
        node.answers["Where"] = [{"shard": {"shard_id": 1, "leader": "n2", "replicas": replicas}}]
        node.answers["InspectDocument"] = [
            {"node_id": node.name, "exists": True, "position": {"epoch": 1, "index": 7}, "record_hash": b"same"}
        ]


def asked(data: Any) -> list[str]:
    return sorted(row["node_id"] for row in data["replicas"])


async def test_nodes_behind_nat_are_queried_through_the_reachable_one(tmp_path: Path) -> None:
    async with scripted("n1", "n2", "n3") as nodes:
        announce(nodes, NOWHERE, NOWHERE, NOWHERE)
        inspected = await typed(nodes[0], tmp_path, "doc", "inspect", "chat/lobby", "--json")
        assert (inspected.code, asked(inspected.json), inspected.json["errors"]) == (Exit.DONE, ["n1", "n2", "n3"], {})
        log = {"position": {"epoch": 1, "index": 7}, "earliest_index": 1}
        nodes[1].answers["ReadHistory"] = [log]
        assert (await typed(nodes[0], tmp_path, "doc", "log", "chat/lobby", "--json")).json["earliest"] == 1


async def test_an_address_that_leads_to_another_node_is_not_trusted(tmp_path: Path) -> None:
    """One load balancer stands in front of all nodes, or the address is that of another cluster here."""
    async with scripted("n1", "n2", "n3") as nodes, scripted("n2") as (stranger,):
        stranger.answers["GetStatus"] = [{"node_id": "n2", "cluster_id": "another"}]
        announce(nodes, nodes[0].address, stranger.address, nodes[0].address)
        inspected = await typed(nodes[0], tmp_path, "doc", "inspect", "chat/lobby", "--json")
        assert asked(inspected.json) == ["n1", "n2", "n3"]
        assert not stranger.asked("InspectDocument")


async def test_inspect_reports_which_nodes_it_could_not_query_and_why(tmp_path: Path) -> None:
    async with scripted("n1", "n2", "n3") as nodes:
        announce(nodes, nodes[0].address, nodes[1].address, NOWHERE)
        del nodes[0].peers["n3"]
        nodes[1].answers["InspectDocument"] = [Unavailable("n2 is starting")]
        inspected = await typed(nodes[0], tmp_path, "doc", "inspect", "chat/lobby", "--json")
        errors = inspected.json["errors"]
        assert (asked(inspected.json), sorted(errors), errors["n2"]) == (["n1"], ["n2", "n3"], "n2 is starting")
        assert "refused" in errors["n3"]
        text = await typed(nodes[0], tmp_path, "doc", "inspect", "chat/lobby")
        assert "n2: n2 is starting" in text.out
