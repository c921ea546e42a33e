"""Tests that admin calls are forwarded between nodes like client operations, and that each gets exactly one response."""

from __future__ import annotations

from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import SYSTEM_KEY, SYSTEM_SHARD, SYSTEM_SPACE
from cluster.node.core.clients.control import WAITING_MAX, ControlCalls
from cluster.shard.messages.ready import ReadyBuilder
from tests.node.core.world import tallies


def call(number: int = 1) -> Operation:
    return Operation(number, Kind.CONTROL, SYSTEM_SPACE, SYSTEM_KEY, "operator@moot", "MoveReplica", b'{"a":1}')


def test_a_call_reaches_the_leader_of_its_shard_and_gets_a_response() -> None:
    world, _ = tallies()
    leader = world.leader("a")
    asked = next(node for node in world.nodes.values() if node is not leader)
    client = world.client(asked.name)
    shard = leader.core.routing.shard_of("tally", "a")
    asked.core.clients.streams.submit_to(client.number, shard, call(), world.now_ms)
    world.run_until(lambda: bool(leader.core.clients.control))
    assert not any(node.core.clients.control for node in world.nodes.values() if node is not leader)
    ((stream, operation),) = leader.core.clients.control.take()
    assert (operation.channel, operation.payload) == ("MoveReplica", b'{"a":1}')
    leader.core.clients.control.answer(stream, Reply(operation.id, payload=b'{"b":2}'))
    world.run_until(lambda: 1 in client.replies)
    assert [reply.payload for reply in client.replies[1]] == [b'{"b":2}']
    assert not leader.core.clients.control


def test_a_call_reaches_the_named_node_whichever_shards_it_leads() -> None:
    world, _ = tallies()
    follower = next(node for node in world.nodes.values() if node is not world.leader_of(SYSTEM_SHARD))
    asked = next(node for node in world.nodes.values() if node is not follower)
    client = world.client(asked.name)
    asked.core.clients.streams.submit_to_node(client.number, follower.name, call(1), world.now_ms)
    world.run_until(lambda: bool(follower.core.clients.control))
    ((stream, operation),) = follower.core.clients.control.take()
    follower.core.clients.control.answer(stream, Reply(operation.id, payload=b"{}"))
    world.run_until(lambda: 1 in client.replies)
    follower.crash()
    world.run(100)
    asked.core.clients.streams.submit_to_node(client.number, follower.name, call(2), world.now_ms)
    world.run_until(lambda: 2 in client.replies, 100)
    (refused,) = client.replies[2]
    assert refused.failure is not None
    assert (refused.failure.reason, refused.failure.applied) == ("UNAVAILABLE", "no")


def test_a_call_to_a_named_node_ignores_leadership() -> None:
    """Its answer arrives even if the system shard changes leaders meanwhile."""
    world, _ = tallies()
    leader = world.leader_of(SYSTEM_SHARD)
    asked, named = (node for node in world.nodes.values() if node is not leader)
    client = world.client(asked.name)
    asked.core.clients.streams.submit_to_node(client.number, named.name, call(), world.now_ms)
    world.run_until(lambda: bool(named.core.clients.control))
    asked.core.clients.streams.leader_changed(SYSTEM_SHARD, leader.name, world.now_ms)
    world.run(50)
    ((stream, operation),) = named.core.clients.control.take()
    named.core.clients.control.answer(stream, Reply(operation.id, payload=b"{}"))
    world.run_until(lambda: 1 in client.replies)
    assert [(reply.payload, reply.failure) for reply in client.replies[1]] == [(b"{}", None)]


def test_unconsumed_calls_are_rejected_beyond_a_bound_and_block_no_others() -> None:
    turn = ReadyBuilder()
    control = ControlCalls(turn)
    read = Operation(7, Kind.READ, "tally", "a", "alice@acme")
    others = control.take_requests(("n2", 1), [*(call(number) for number in range(WAITING_MAX + 1)), read])  # type: ignore[arg-type]
    assert others == [read]
    ((refused,),) = turn.replies.values()
    assert refused.id == WAITING_MAX
    assert refused.failure is not None
    assert (refused.failure.reason, refused.failure.retryable) == ("OVERLOADED", True)
    assert len(control.take()) == WAITING_MAX
    assert not control
