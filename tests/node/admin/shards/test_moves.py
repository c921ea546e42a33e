"""Tests for the admin calls that move replicas and leadership. tests/node/core/placement tests the moves themselves."""

from __future__ import annotations

from types import SimpleNamespace
from typing import cast

import pytest

from cluster.errors import InvalidMove
from cluster.gossip.messages import State
from cluster.ids import ShardId
from cluster.node.admin.context import AdminContext
from cluster.node.admin.leader_messages import MoveReplicaRequest, TransferLeaderRequest
from cluster.node.admin.shards import moves
from cluster.shard.map.nodes import MembershipState
from tests.node.core.moving import SHARD, followers, leader_of, started
from tests.node.core.world import World

FOR_EVER_MS = 1 << 50


def context_of(world: World) -> AdminContext:
    """Of the node that leads. All nodes look alive."""
    nodes = [SimpleNamespace(node=name, state=State.ALIVE, registered=None) for name in world.nodes]
    loop = SimpleNamespace(wake=lambda: None)
    clocks = {"monotonic_ms": lambda: world.now_ms, "wall_ms": lambda: world.wall_ms}
    return cast(AdminContext, SimpleNamespace(core=leader_of(world).core, loop=loop, nodes=lambda: nodes, **clocks))


async def test_a_transfer_without_a_name_goes_to_no_node_that_should_not_lead(monkeypatch: pytest.MonkeyPatch) -> None:
    world = started(nodes=3, registry=True)
    leader, (drained, other) = leader_of(world), followers(world)

    async def transferred(context: AdminContext, shard: ShardId) -> None:
        world.run_until(lambda: context.core.clients.routes.leader(shard) not in (None, leader.name))

    monkeypatch.setattr(moves, "_wait_for_transfer", transferred)
    context = context_of(world)
    request = TransferLeaderRequest(SHARD, "")

    world.tell_system("node", {"do": "standing", "node": drained, "standing": int(MembershipState.DRAINING)})
    world.tell_system("placement", {"maintenance": other, "maintenance_until_ms": FOR_EVER_MS})
    world.run(1_000)
    with pytest.raises(InvalidMove):
        await moves.transfer_leader_as_leader(context, request)
    world.tell_system("placement", {"maintenance": other, "maintenance_until_ms": 0})
    world.run(1_000)
    response = await moves.transfer_leader_as_leader(context, request)
    assert (response.to_node, response.leader) == (other, other)


async def test_a_leader_that_is_moved_hands_over_to_no_node_that_should_not_lead() -> None:
    world = started(nodes=4, registry=True)
    leader, (drained, other) = leader_of(world), followers(world)
    (joining,) = {*world.nodes} - {leader.name, drained, other}
    world.tell_system("node", {"do": "standing", "node": drained, "standing": int(MembershipState.DRAINING)})
    world.run(1_000)
    request, stage = MoveReplicaRequest(SHARD, leader.name, joining), ""
    while stage != "MOVE_STAGE_HANDING_OVER":
        stage = (await moves.move_replica_as_leader(context_of(world), request)).stage
        world.run(20)
    world.run_until(lambda: leader_of(world) is not leader)
    assert leader_of(world).name == other
