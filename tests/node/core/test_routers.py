"""Tests for a member's side of routers: fan-out, the allowlist, and that a router leaves no state behind."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest

from chaos.checkers.routers import holder_of
from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId, ShardId, router_id
from cluster.node.core import node_metadata
from cluster.node.core.peers import frames
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.peers.liveness import Fenced
from cluster.node.core.routers import AttachedRouter
from cluster.shard.messages.ready import AnswerItem, CompiledItem, MetadataReply, ReadyBuilder
from cluster.shard.reads.viewers import DEFAULT_GROUP_LIMITS
from tests.node.core.world import SimulatedNode, World, failure_of, tallies


def attach(world: World, name: str) -> SimulatedNode:
    router, members = SimulatedNode(world, router_id(name, world.random.randbytes)), [world.nodes[each] for each in world.first]
    node_metadata.begin_joined(router.engine, world.random.randbytes(16), members[0].core.metadata.encode())
    for member in members:
        member.core.network.routers.attached[router.name] = AttachedRouter(name, 7401, f"{name}:7400", "", world.now_ms)
    world.nodes[router.name] = router
    router.boot()
    world.run_until(lambda: router.core.clients.routes.is_led(ShardId(1)))
    return router


def test_the_leader_sends_a_change_once_per_router(monkeypatch: pytest.MonkeyPatch) -> None:
    world, writer = tallies("a", shards=1, registry=True)
    routers = [attach(world, name).name for name in ("r1", "r2", "r3")]
    viewers = [world.client(router) for router in routers for _ in range(DEFAULT_GROUP_LIMITS.viewers_min)]
    for viewer in viewers:
        viewer.submit(Kind.WATCH, "a")
    sent: Counter[NodeId] = Counter()
    send_now = ReadyBuilder.send_now

    def counted(turn: ReadyBuilder, node: NodeId, item: Any) -> None:
        if isinstance(item, AnswerItem) and item.deltas:
            sent[node] += len(item.deltas)
        send_now(turn, node, item)

    def change() -> None:
        at = writer.insist(Kind.SEND, "a", "add", {"amount": 1}).index
        world.run_until(lambda: all(viewer.deltas and viewer.deltas[-1].index >= at for viewer in viewers))

    for _ in range(2):  # the first viewers join their groups
        change()
    monkeypatch.setattr(ReadyBuilder, "send_now", counted)
    for _ in range(5):
        change()
    assert sent == dict.fromkeys(routers, 5)


def test_a_member_accepts_only_what_a_gateway_sends() -> None:
    world, _ = tallies("a", shards=1, registry=True)
    router, member = attach(world, "r1"), world.leader("a")
    client = world.client(router.name)
    replies = [
        client.decide("node", **world.listed(NodeId("n9"))),
        client.call(Kind.SEND, "a", "add", {"amount": 1}, principal="operator@moot"),
        *[client.call(kind, "a") for kind in (Kind.CONTROL, Kind.ERASE, Kind.REPAIR, Kind.FORK, Kind.THAW, Kind.DELIVER)],
    ]
    assert {failure_of(reply).reason for reply in replies} == {"PERMISSION_DENIED"}
    assert member.core.network.garbage_frames == 0
    member.receive(router.name, Lane.BULK, MetadataReply(member.core.metadata.encode()))
    member.receive(router.name, Lane.RAFT, CompiledItem(b"code"), AnswerItem(1, [], []))
    member.core.network.on_frame(router.name, Lane.LIVENESS, frames.pack_liveness([Fenced(b"")]), world.now_ms)
    assert (member.core.network.garbage_frames, member.core.fenced, member.core.network.unreadable) == (4, "", {})


def test_a_partitioned_router_names_no_member_and_is_forgotten() -> None:
    world, _ = tallies("a", shards=1, registry=True)
    router, leader = attach(world, "r1"), world.leader("a").core
    client = world.client(router.name)
    client.call(Kind.WATCH, "a")
    assert holder_of(leader, {router.name})
    world.cut_off(router.name)
    world.run_until(lambda: bool(leader.network.routers.departed))
    leader.network.routers.departed.clear()
    assert (holder_of(leader, {router.name}), len(leader.replicas[ShardId(1)].fanout)) == ("", 0)
    failure = failure_of(client.call(Kind.READ, "a"))
    assert (failure.reason, failure.details["gateways"]) == ("LEADER_OUT_OF_REACH", "")
