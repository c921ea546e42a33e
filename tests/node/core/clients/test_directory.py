"""Tests for what a node knows about the documents of the pages that it might steer."""

from __future__ import annotations

from pathlib import Path

import pytest

import cluster.examples
from cluster.documents.deploy import bundle
from cluster.foundation.session.operations import Kind
from cluster.node.core.clients.directory import DocumentDirectory
from tests.node.core.alarm_cluster import authored
from tests.node.core.world import tallies

EXAMPLES = Path(cluster.examples.__file__).parent


@pytest.mark.parametrize(("space", "pins"), [("counter", False), ("cursors", True), ("lobby", True)])
def test_every_node_knows_the_leader_and_whether_a_move_would_be_noticed(space: str, pins: bool) -> None:
    world, _ = authored(space, bundle.from_path(EXAMPLES / f"{space}.py").encode())
    gateways = {name: f"{name}:7400" for name in world.nodes}
    for core in [node.core for node in world.nodes.values()]:
        directory = DocumentDirectory(core.routing, core.clients.routes, core.metadata, core.programs, gateways)
        assert directory.leader((space, "a")) == gateways[world.leader("a", space).name]
        assert directory.leader((space, "")) == ""
        assert directory.pins_viewers((space, "a")) == pins
        assert directory.pins_viewers(("unknown", "a"))


def test_only_operations_for_another_node_count_as_forwarded() -> None:
    world, _ = tallies("a")
    for name, node in world.nodes.items():
        before = node.core.clients.routes.forwarded
        world.client(name).result(Kind.SEND, "a", "add", {"amount": 1})
        assert node.core.clients.routes.forwarded - before == (node is not world.leader("a"))
