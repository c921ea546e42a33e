"""Tests for changes of a node's membership state: conflicting transitions, and when a node may be removed."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock, Mock

import pytest

from cluster.errors import Unavailable
from cluster.foundation.access import Access, NodeAccess
from cluster.gossip.messages import State
from cluster.ids import NodeId, ShardId
from cluster.node.admin import drain
from cluster.node.admin.drain import _empty_nodes, change_standing
from cluster.shard.map.nodes import MembershipState, RegisteredNode
from cluster.shard.model.cluster_metadata import ClusterMetadata
from tests.node.core.world import tallies


async def test_a_drain_does_not_cancel_a_decommission() -> None:
    leaving = RegisteredNode(NodeId("n2"), MembershipState.DECOMMISSIONING, b"", "10.0.0.2", 7401, 7402, 7400)
    core = SimpleNamespace(
        metadata=SimpleNamespace(current=ClusterMetadata(nodes=(leaving,))),
        routing=SimpleNamespace(map=SimpleNamespace(shards=())),
    )
    nothing_sent = SimpleNamespace(registered_node=lambda name: leaving)
    request = {"node_id": "n2", "host": "", "standing": "NODE_STANDING_DRAINING", "dry_run": False}
    answer = await change_standing(cast(Any, core), [], cast(Any, nothing_sent), request)
    assert (answer["standing"], answer["changed"]) == ("NODE_STANDING_DECOMMISSIONING", False)


def test_no_node_is_removed_while_a_shard_has_no_leader() -> None:
    """That shard may have moved to the node without telling the system shard. An old hint is no proof of a leader."""
    world, client = tallies("a", nodes=3, shards=1, registry=True)
    core = world.join("n4", client).core
    assert client.decide("node", do="standing", node="n4", standing=MembershipState.DECOMMISSIONING).failure is None
    world.run_until(lambda: _empty_nodes(core) == ["n4"])
    leader = world.leader_of(ShardId(1))
    for node in world.nodes.values():
        if node is not leader and node.core is not core:
            node.crash()
    world.run_until(lambda: not leader.core.replicas[ShardId(1)].leads)
    world.run(1_000)
    for shard in core.routing.map.shards:
        core.routing.hint(shard.shard, leader.name)
    assert _empty_nodes(core) == []


@pytest.mark.parametrize(
    ("state", "distrusted", "has_copies", "is_removed"),
    [
        (State.ALIVE, False, False, True),
        (State.ALIVE, False, True, False),
        (State.SUSPECT, False, Unavailable("no connection"), False),
        (State.DEAD, False, Unavailable("no connection"), True),
        (State.ALIVE, True, True, True),
    ],
)
async def test_a_running_node_is_removed_only_once_it_reports_no_copies(monkeypatch, state, distrusted, has_copies, is_removed):
    n4, checks = NodeId("n4"), drain.EMPTY_CHECKS_MIN
    monkeypatch.setattr(drain, "CHECK_EVERY_S", 0)
    monkeypatch.setattr(drain, "_empty_nodes", Mock(side_effect=[*checks * [[n4]], asyncio.CancelledError]))
    core, system_document = Mock(node="n1"), AsyncMock()
    core.clients.routes.leader.return_value = "n1"
    core.metadata.current.access = Access(nodes=(NodeAccess(n4, distrusted=distrusted),))
    nodes = Mock(return_value=[SimpleNamespace(node=n4, state=state)])
    with pytest.raises(asyncio.CancelledError):
        await drain.remove_empty_nodes(core, system_document, nodes, AsyncMock(side_effect=[has_copies]))
    assert system_document.send.called == is_removed
