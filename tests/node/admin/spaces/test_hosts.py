"""Tests for taking the nodes of a host out of service together."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from cluster.errors import InvalidRequest, UnknownNode
from cluster.gossip.messages import State
from cluster.ids import SYSTEM_SHARD
from cluster.node.admin.leader_messages import SetMaintenanceRequest
from cluster.node.admin.maintenance import set_maintenance, set_maintenance_as_leader
from cluster.node.leader_transfer import transfer_all
from cluster.node.system_document import SystemDocumentClient
from tests.node.core.moving import SHARD, followers, leader_of, started


def label(core: Any, *together: str) -> None:
    """Put these nodes on the host `a` in one node's metadata."""
    nodes = tuple(replace(each, host_label="a" if each.node in together else "") for each in core.metadata.current.nodes)
    core.metadata.current = replace(core.metadata.current, nodes=nodes)


async def test_the_quorum_is_checked_for_the_host_as_a_whole() -> None:
    world = started(nodes=3, registry=True)
    core = world.leader_of(SYSTEM_SHARD).core
    label(core, "n1", "n2")
    nodes = [SimpleNamespace(node=name, state=State.ALIVE) for name in world.nodes]
    context = Mock(core=core, nodes=lambda: nodes, wall_ms=lambda: 0, system_document=SystemDocumentClient(core, Mock()))
    assert not (await set_maintenance_as_leader(context, SetMaintenanceRequest("n1", 1_000, dry_run=True))).blockers
    refused = await set_maintenance_as_leader(context, SetMaintenanceRequest(duration_ms=1_000, host="a"))
    assert {each.why for each in refused.blockers} == {"2 of its 3 voters would be lost (n1, n2)"}
    with pytest.raises(UnknownNode, match="labels in use: a"):
        await set_maintenance_as_leader(context, SetMaintenanceRequest(host="b"))
    with pytest.raises(InvalidRequest, match="not both"):
        await set_maintenance_as_leader(context, SetMaintenanceRequest("n1", host="a"))


async def test_a_host_that_cannot_hold_the_lock_is_refused() -> None:
    with pytest.raises(InvalidRequest, match="at most 58"):
        await set_maintenance(Mock(), {"host": "a" * 59, "duration_ms": 1_000})


@pytest.mark.parametrize("places", [(0,), (1,), (0, 1)])
async def test_a_stopping_node_prefers_a_successor_on_another_host(places: tuple[int, ...]) -> None:
    world = started(nodes=3, registry=True)
    leader, others = leader_of(world), followers(world)
    siblings = {others[place] for place in places}
    label(leader.core, leader.name, *siblings)
    loop = SimpleNamespace(core=leader.core, wake=lambda: world.run(200))
    await transfer_all(cast(Any, loop), frozenset(), lambda: world.now_ms)
    assert leader.core.clients.routes.leader(SHARD) in (set(others) - siblings or siblings)
