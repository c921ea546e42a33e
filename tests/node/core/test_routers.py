"""Tests for a member's side of routers: fan-out, the allowlist, and that a router leaves no state behind."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest
from msgspec.structs import replace

from chaos.checkers.routers import holder_of
from cluster.documents.runtime import HTTP_CHANNEL
from cluster.errors import PermissionDenied
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import SYSTEM_SPACE, NodeId, ShardId, router_id
from cluster.node.core import node_metadata
from cluster.node.core.peers import frames
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.peers.liveness import Fenced
from cluster.node.core.routers import REFRESH_ISSUER, REPORT_FAILURE, AttachedRouter, check_routed
from cluster.shard.messages.ready import AnswerItem, CompiledItem, MetadataReply, ReadyBuilder
from cluster.shard.model.entries import ADDERS, FILES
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


@pytest.mark.parametrize(
    ("allowed", "changes"),
    [
        (Operation(1, Kind.SEND, "tally", "a", "ann@test"), [{"space": SYSTEM_SPACE}, {"cause": ()}, {"kind": Kind.ERASE}]),
        (Operation(1, Kind.SEND, "tally", "a", ADDERS), [{"kind": Kind.READ}, {"principal": FILES}]),
        (Operation(1, Kind.CONTROL, SYSTEM_SPACE, "", "", REFRESH_ISSUER), [{"channel": "Other"}, {"kind": Kind.SEND}]),
        (Operation(1, Kind.CONTROL, SYSTEM_SPACE, "", "", REPORT_FAILURE), []),
        (
            Operation(1, Kind.SEND, "tally", "a", "webhook:tally/paid@moot", HTTP_CHANNEL),
            [{"channel": "add"}, {"kind": Kind.READ}, {"principal": "operator@moot"}],
        ),
    ],
)
def test_a_reserved_principal_or_admin_call_is_accepted_from_a_router_only_in_its_own_role(allowed, changes):
    check_routed(allowed)
    for change in changes:
        with pytest.raises(PermissionDenied):
            check_routed(replace(allowed, **change))
