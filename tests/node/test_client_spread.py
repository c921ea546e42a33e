"""Tests for where a node redirects clients when it has significantly more than other nodes."""

from __future__ import annotations

from unittest.mock import AsyncMock, Mock

import pytest

from cluster.gossip.messages import Address, Load, State, Tags
from cluster.ids import NodeId
from cluster.node import client_spread
from cluster.node.assembly.gateway import _SessionSource
from cluster.node.client_spread import is_calm, other_gateways
from cluster.node.membership.membership import NodeStatus
from cluster.node.node import Node
from cluster.shard.placement.rules import PlacementRules
from cluster.shard.placement.view import Liveness


def status(name: str, clients: int | None = 0, state: State = State.ALIVE) -> NodeStatus:
    node = NodeId(name)
    return NodeStatus(node, Address(name, 7402, 7401, 7400), Tags(), state, 1, load=Load(node, 1, 1, clients=clients))


def test_clients_are_sent_to_live_staying_nodes_that_report_their_client_count() -> None:
    """A node that does not reach all leaders reports none."""
    nodes = [
        status("n1", 900),
        status("n2", 5),
        status("n3", None),
        status("n4", state=State.SUSPECT),
        status("n5", state=State.DEAD),
        status("n6"),
        status("n7", 0),
    ]
    assert other_gateways(nodes, NodeId("n1"), {NodeId("n6")}) == [("n2:7400", 5), ("n7:7400", 0)]


def test_clients_are_not_sent_to_another_region() -> None:
    node = Mock(
        node="n1", config=Mock(placement="off"), **{"gossip.liveness": dict, "network.members.nodes_not_to_lead": frozenset()}
    )
    node.network.members.node_statuses = lambda: [status("n1"), status("n2"), status("n3")]
    node.core.replica_set.placement.distances.far = {"n3"}
    assert Node._other_gateways(node) == [("n2:7400", 0)]

    node.core.metadata.current.client_address = "{}:7400".format
    node.core.clients.routes.leader.side_effect = ["n2", "n3"]
    source = _SessionSource(node.core, list, 0)
    assert [source._leader_gateway("chat", "lobby") for _ in range(2)] == ["n2:7400", ""]


def test_no_client_is_redirected_while_the_cluster_is_unsettled() -> None:
    """Half a minute after a node came, and five after one went: by then others have its replicas."""
    nodes = [status("n1"), status("n2"), status("n3", state=State.DEAD)]
    came, went = (NodeId("n2"), (Liveness.ALIVE, 300_000.0)), (NodeId("n3"), (Liveness.DEAD, 0.0))
    assert not is_calm(nodes, dict([came, went]), 329_999.0, PlacementRules())
    assert is_calm(nodes, dict([came, went]), 330_000.0, PlacementRules())
    assert not is_calm(nodes, dict([went]), 299_999.0, PlacementRules())
    assert not is_calm(nodes[1:], dict([went]), 300_000.0, PlacementRules()), "half of the nodes are away"


@pytest.mark.parametrize(("forwarded", "clients", "rounds"), [(0, 10, 0), (1, 10, 3), (0, 100, 3)])
async def test_pages_are_examined_only_while_the_node_forwards_or_is_overloaded(
    monkeypatch: pytest.MonkeyPatch, forwarded: int, clients: int, rounds: int
) -> None:
    monkeypatch.setattr(client_spread, "LOOK_EVERY_S", 0)
    gateway, core = AsyncMock(clients=range(clients)), Mock(clients=Mock(routes=Mock(forwarded=7)))
    looks = [[("n2:7400", 0)]] * 3

    def others() -> list[tuple[str, int]]:
        core.clients.routes.forwarded += forwarded
        return looks.pop()

    with pytest.raises(IndexError, match="pop from empty list"):
        await client_spread.keep_clients_spread(gateway, core, list, others)
    assert gateway.spread.await_count == rounds
