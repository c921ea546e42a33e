"""Tests for a partial partition that separates a gateway from a shard's leader while all other nodes reach both."""

from __future__ import annotations

import pytest

from cluster.errors import LeaderOutOfReach
from cluster.foundation.session.operations import Consistency, Kind
from cluster.ids import SYSTEM_SHARD, NodeId
from cluster.node.core.config import CoreConfig
from cluster.node.core.peers import frames
from cluster.node.core.peers.lanes import Lane
from cluster.shard.messages.ready import ReachRequest
from tests.node.core import moving
from tests.node.core.clients.calls import refused
from tests.node.core.world import SimulatedNode, World, tallies

ELECTION_MS = CoreConfig().election_timeout_ms


def lead_apart(world: World) -> tuple[SimulatedNode, SimulatedNode, SimulatedNode]:
    """The leader of tally/a, a gateway that is cut off from it, and the third node."""
    leader = world.leader("a")
    gateway, third = (node for node in world.nodes.values() if node is not leader)
    world.cut_off(leader.name, gateway.name)
    return leader, gateway, third


def test_a_gateway_partitioned_from_a_leader_names_gateways_that_reach_it() -> None:
    world, _ = tallies("a", shards=1, registry=True)
    leader, gateway, third = lead_apart(world)
    began_ms = world.now_ms
    failure = refused(world.client(gateway.name))
    assert failure.reason == LeaderOutOfReach.reason
    assert (failure.retryable, failure.applied) == (True, "no")
    assert failure.details["leader"] == leader.name
    # the third first: the leader does not hear everybody, so it may lack what this client uses beside
    assert failure.details["nodes"] == f"{third.name},{leader.name}"
    assert failure.details["gateways"] == f"{third.name}:7400,{leader.name}:7400"
    assert world.now_ms - began_ms < 2 * ELECTION_MS
    assert world.client(third.name).insist(Kind.SEND, "a", "add", {"amount": 1}).failure is None
    assert world.leader("a") is leader, "the shard never lacked a leader"


def test_a_gateway_without_a_replica_also_detects_an_unreachable_leader() -> None:
    world, _ = tallies("a", nodes=5, shards=1)
    leader = world.leader("a")
    holders = world.holders(world.nodes[NodeId("n1")].core.routing.shard_of("tally", "a"))
    gateway = next(node for node in world.nodes.values() if node not in holders)
    world.cut_off(leader.name, gateway.name)
    failure = refused(world.client(gateway.name))
    assert failure.reason == LeaderOutOfReach.reason
    assert failure.details["leader"] == leader.name
    assert gateway.name not in failure.details["nodes"]


def test_open_and_new_watches_are_redirected() -> None:
    world, _ = tallies("a", shards=1)
    names = [node.name for node in world.nodes.values() if node is not world.leader("a")]
    viewer = world.client(names[0])
    assert viewer.call(Kind.WATCH, "a").failure is None
    lead_apart(world)
    world.run(2 * ELECTION_MS)
    assert [delta.failure.reason for delta in viewer.deltas if delta.failure] == [LeaderOutOfReach.reason]
    assert refused(viewer, Kind.WATCH).reason == LeaderOutOfReach.reason


def test_clients_are_not_redirected_while_no_node_reaches_a_leader() -> None:
    """A leader that died is as silent to the others: who left for it would only have moved."""
    world, _ = tallies("a", shards=1)
    leader = world.leader("a")
    others = [node for node in world.nodes.values() if node is not leader]
    leader.crash(refused=False)
    callers = [world.client(node.name) for node in others]
    for _ in range(200):
        failures = [caller.call(Kind.SEND, "a", "add", {"amount": 1}).failure for caller in callers]
        assert all(failure is None or failure.reason != LeaderOutOfReach.reason for failure in failures)
        if failures == [None, None]:
            return
        world.run(20)
    raise AssertionError("no leader came")


def test_a_gateway_serves_again_when_the_leader_is_reached() -> None:
    world, _ = tallies("a", shards=1)
    _, gateway, _ = lead_apart(world)
    caller = world.client(gateway.name)
    assert refused(caller).reason == LeaderOutOfReach.reason
    assert gateway.core.clients.routes.unreachable_leaders.sends_away
    world.reconnect()
    world.run(ELECTION_MS)
    assert not gateway.core.clients.routes.unreachable_leaders.sends_away
    assert caller.insist(Kind.SEND, "a", "add", {"amount": 1}).failure is None
    assert gateway.core.clients.routes.unreachable_leaders.deadline_ms == float("inf"), "nobody asks for what nobody misses"


def test_an_isolated_gateway_redirects_its_clients() -> None:
    world, _ = tallies("a", shards=1)
    alone = next(node for node in world.nodes.values() if node is not world.leader("a"))
    others = [node for node in world.nodes.values() if node is not alone]
    world.cut_off(alone.name)
    failure = refused(world.client(alone.name))
    assert failure.reason == LeaderOutOfReach.reason
    assert sorted(failure.details["nodes"].split(",")) == [node.name for node in others]
    assert failure.details["leader"] == ""


def test_a_replica_without_its_leader_serves_reads_that_need_no_leader() -> None:
    world, _ = tallies("a", shards=1)
    _, gateway, _ = lead_apart(world)
    caller = world.client(gateway.name)
    assert refused(caller).reason == LeaderOutOfReach.reason
    assert caller.call(Kind.READ, "a", "", b"", consistency=Consistency.ANY).failure is None
    assert caller.call(Kind.READ, "a", "", b"", consistency=Consistency.AT_LEAST, epoch=1, index=1).failure is None


@pytest.mark.parametrize("way", ["silent", "broken"])
def test_a_brief_partition_redirects_no_client(way: str) -> None:
    world, _ = tallies("a", shards=1)
    leader, gateway, _ = lead_apart(world)
    if way == "broken":
        gateway.core.network.on_disconnected(leader.name, False, world.now_ms)
        leader.core.network.on_disconnected(gateway.name, False, world.now_ms)
    caller = world.client(gateway.name)
    sent = [caller.submit(Kind.SEND, "a", "add", {"amount": 1}) for _ in range(3)]
    world.run(ELECTION_MS / 2)
    sent.append(caller.submit(Kind.SEND, "a", "add", {"amount": 1}))
    world.cut.clear()
    if way == "broken":
        gateway.core.network.on_connected(leader.name, world.now_ms)
        leader.core.network.on_connected(gateway.name, world.now_ms)
    world.mend()
    world.run(ELECTION_MS)
    told = [reply.failure.reason for number in sent for reply in caller.replies.get(number, []) if reply.failure]
    assert LeaderOutOfReach.reason not in told
    assert caller.insist(Kind.SEND, "a", "add", {"amount": 1}).failure is None


def test_many_waiting_operations_cause_one_query(monkeypatch: pytest.MonkeyPatch) -> None:
    """And again every half election timeout, however many want the shard."""
    world, _ = tallies("a", shards=1)
    _, gateway, third = lead_apart(world)
    asked = []
    send = world.send

    def counted(sender: NodeId, receiver: NodeId, lane: Lane, frame: bytes) -> bool:
        if lane is Lane.RAFT and (sender, receiver) == (gateway.name, third.name):
            asked.extend([item for item in frames.unpack_raft(frame) if isinstance(item, ReachRequest)])
        return send(sender, receiver, lane, frame)

    monkeypatch.setattr(world, "send", counted)
    callers = [world.client(gateway.name) for _ in range(50)]
    for _ in range(40):
        for caller in callers:
            caller.submit(Kind.SEND, "a", "add", {"amount": 1})
        world.run(ELECTION_MS / 20)
    assert all(caller.order for caller in callers)
    assert 1 <= len(asked) <= 4, "in two election timeouts, of which the first passes before the leader is missed"


def test_a_gateway_partitioned_from_the_system_shard_still_serves_documents() -> None:
    """Load balancers are not told of what only operators miss."""
    world, _ = tallies("a", shards=1)
    leader = world.leader_of(SYSTEM_SHARD)
    gateway = next(node for node in world.nodes.values() if node is not leader)
    world.cut_off(leader.name, gateway.name)
    elsewhere = gateway.core.clients.routes.unreachable_leaders
    world.run(ELECTION_MS)
    elsewhere.want(SYSTEM_SHARD)
    world.run_until(lambda: elsewhere.failure(SYSTEM_SHARD) is not None)
    assert not elsewhere.sends_away


@pytest.mark.slow
@pytest.mark.parametrize("restarted", [False, True], ids=["has answered before", "has never answered"])
@pytest.mark.parametrize("nodes", [3, 4], ids=["with a replica", "without one"])
def test_a_leader_that_can_send_but_not_receive_is_unreachable(nodes: int, restarted: bool) -> None:
    """An open connection does not prove that operations arrive."""
    world, _ = tallies("a", nodes=nodes, shards=1)
    leader = world.leader("a")
    gateway = (world.others(*world.holders(world.shard_of("a"))) or world.others(leader))[0]
    world.cut.add((gateway.name, leader.name))
    if restarted:
        gateway.crash()
        gateway.boot()
    world.run(ELECTION_MS / 2)
    caller = world.client(gateway.name)
    waiting = [caller.submit(Kind.SEND, "a", "add", {"amount": 1}), caller.submit(Kind.WATCH, "a")]
    world.run_until(lambda: all(number in caller.replies for number in waiting), 3 * ELECTION_MS)
    assert refused(caller).reason == LeaderOutOfReach.reason
    assert world.leader("a") is leader
    world.reconnect()
    world.run(ELECTION_MS)
    assert caller.call(Kind.SEND, "a", "add", {"amount": 1}).failure is None


@pytest.mark.slow
def test_a_slow_leader_counts_as_reachable() -> None:
    """They are too old to confirm anything, but they come."""
    world, _ = tallies("a", nodes=4, shards=1)
    (gateway,) = world.others(*world.holders(world.shard_of("a")))
    link = (gateway.name, world.leader("a").name)
    world.delay_ms = lambda sender, receiver, lane: 1.5 * ELECTION_MS if (sender, receiver) == link else 0.0
    world.run(3 * ELECTION_MS)
    assert world.client(gateway.name).call(Kind.SEND, "a", "add", {"amount": 1}).failure is None


def learner_apart() -> tuple[World, SimulatedNode, SimulatedNode]:
    """A learner, and a new leader of which it has not heard. It still reaches the old one."""
    world = moving.started()
    old, learner = moving.leader_of(world), world.nodes[NodeId("n4")]
    new = world.nodes[NodeId(moving.followers(world)[0])]
    moving.step_of(world, None, learner.name)
    world.run(500)
    assert moving.replica_at(world, learner.name).leader_node == old.name
    world.cut_off(learner.name, new.name)
    old.core.replica_set.changes.transfer(moving.SHARD, new.name, world.now_ms)
    world.run_until(lambda: moving.replica_at(world, new.name).serves)
    return world, learner, new


def test_a_learner_does_not_hold_on_to_a_leader_that_has_stepped_down() -> None:
    """A learner has no election timeout, and the new leader may have nothing to send to it."""
    world, learner, new = learner_apart()
    failure = refused(world.client(learner.name))
    assert (failure.reason, failure.details["leader"]) == (LeaderOutOfReach.reason, new.name)


def test_a_learner_that_has_missed_its_removal_finds_the_new_leader() -> None:
    world, learner, new = learner_apart()
    learner.core.replica_set.lifecycle.inquire = lambda connected: None  # type: ignore[method-assign]
    moving.move(world, learner.name, None)
    world.reconnect()
    world.run(300)
    assert moving.SHARD in learner.core.replicas
    assert learner.core.clients.routes.locate(moving.SHARD) == learner.core.clients.routes.leader(moving.SHARD) == new.name
