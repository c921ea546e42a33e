"""Tests for leader failover: within an election timeout if the node is silent, and immediately if its port is closed."""

from __future__ import annotations

import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId
from cluster.node.core.replicas import peer_failures
from cluster.raft.core import Raft
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.replica import ShardReplica
from tests.node.core.replicas.idle_shards import ELECTION_MS, all_asleep, led_by, sleeping_document, sleeping_world
from tests.node.core.world import World, tallies
from tests.seeds import share, tiered


@pytest.mark.slow
def test_a_leader_that_fails_silently_is_replaced_in_all_its_groups() -> None:
    """Trap 50: its connections stay open and no connection attempt is refused. Only its heartbeats are missing."""
    world, _ = sleeping_world(shards=40)
    victim = max(world.nodes.values(), key=lambda node: len(led_by(world, node)))
    lost = led_by(world, victim)
    assert lost
    victim.up = False
    others = [node for node in world.nodes.values() if node.up]
    began_ms = world.now_ms
    world.run_until(lambda: all(any(node.core.replicas[shard].serves for node in others) for shard in lost))
    assert world.now_ms - began_ms <= ELECTION_MS + 500
    world.run_until(lambda: all_asleep(world), 10_000)


@pytest.mark.parametrize("seed", tiered(share(range(8), 3)))
def test_the_silent_leader_of_an_active_group_is_replaced_after_one_election_timeout(seed: int) -> None:
    """Followers campaign in rank order, so a first candidate with a short log costs no second timeout."""
    world, _ = tallies("a", seed=seed)
    leader = world.leader("a")
    shard = leader.core.routing.shard_of("tally", "a")
    asking = world.client(next(node.name for node in world.nodes.values() if node is not leader))
    for amount in range(1, 60):
        asking.submit(Kind.SEND, "a", "add", {"amount": amount})
        world.run(5)
    assert not any(node.core.replicas[shard].raft.quiesced for node in world.nodes.values())
    leader.up = False
    began_ms = world.now_ms
    others = [node for node in world.nodes.values() if node.up]
    world.run_until(lambda: any(node.core.replicas[shard].serves for node in others))
    assert world.now_ms - began_ms <= ELECTION_MS + 200


@pytest.mark.slow
@pytest.mark.parametrize("gateway_holds_a_replica", [True, False])
def test_the_first_operation_after_a_silent_failure_is_answered_within_about_an_election(gateway_holds_a_replica: bool) -> None:
    """Trap 50: the operation is on its way to the dead leader, or the failure is not noticed yet. The session repeats it."""
    world, _ = sleeping_document(nodes=5, shards=10, seed=3)
    leader = world.leader("a")
    shard = leader.core.routing.shard_of("tally", "a")
    gateway = next(
        node for node in world.nodes.values() if node is not leader and (shard in node.core.replicas) == gateway_holds_a_replica
    )
    asking = world.client(gateway.name)
    assert asking.insist(Kind.READ, "a").failure is None, "the gateway knows the leader"
    world.run_until(lambda: all_asleep(world), 10_000)
    leader.up = False
    began_ms = world.now_ms
    assert asking.insist(Kind.SEND, "a", "add", {"amount": 1}).failure is None
    assert world.now_ms - began_ms <= ELECTION_MS + 600


@pytest.mark.slow
def test_a_refused_connection_triggers_failover_without_a_timeout() -> None:
    world, _ = sleeping_world(shards=40)
    victim = max(world.nodes.values(), key=lambda node: len(led_by(world, node)))
    lost = led_by(world, victim)
    victim.crash()
    others = [node for node in world.nodes.values() if node.up]
    began_ms = world.now_ms
    world.run_until(lambda: all(any(node.core.replicas[shard].serves for node in others) for shard in lost))
    assert world.now_ms - began_ms <= 500


def test_a_crash_triggers_failover_without_a_timeout_for_a_just_quiesced_follower() -> None:
    world, _ = tallies("a")
    leader = world.leader("a")
    shard = leader.core.routing.shard_of("tally", "a")
    followers = [node.core.replicas[shard] for node in world.nodes.values() if node is not leader]
    client = world.client(leader.name)
    while not any(follower.raft.quiesced for follower in followers) or not client.replies:
        assert world.now_ms < 20 * ELECTION_MS
        assert client.insist(Kind.SEND, "a", "add", {"amount": 1}).failure is None
        world.run(ELECTION_MS / 10)
    leader.crash()
    began_ms = world.now_ms
    world.run_until(lambda: any(follower.serves for follower in followers))
    assert world.now_ms - began_ms <= ELECTION_MS / 2


@pytest.mark.slow
def test_active_groups_are_notified_of_a_failure_a_few_per_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    """A node with thousands of them would stand still just when they need other leaders."""
    monkeypatch.setattr(peer_failures, "NOTIFIED_PER_TURN", 2)
    world = World(shards=12)
    keys = [f"d{number}" for number in range(40)]
    client = world.start(*keys)
    victim = next(node for node in world.nodes.values() if node is not client.node)
    told: list[int] = []
    peer_unreachable = ShardReplica.peer_unreachable

    def note(replica: ShardReplica, node: NodeId, now_ms: float, turn: ReadyBuilder) -> None:
        if replica.node == client.node.name:
            told.append(replica.id)
        peer_unreachable(replica, node, now_ms, turn)

    monkeypatch.setattr(ShardReplica, "peer_unreachable", note)
    client.submit_all(*[client.operation(Kind.SEND, key, "add", {"amount": 1}) for key in keys])
    world.run(2)
    awake = {shard for shard, replica in client.node.core.replicas.items() if not replica.raft.quiesced}
    assert len(awake) > 4
    victim.crash()
    assert 0 < len(told) <= 4, "by the lost connection, and by the end of the process"
    world.run_until(lambda: awake <= set(told))
    world.run_until(lambda: world.settled_without(victim))


def test_waiting_groups_are_notified_once_despite_repeated_events(monkeypatch: pytest.MonkeyPatch) -> None:
    """While a peer's connection takes no more, every turn loses messages to it."""
    monkeypatch.setattr(peer_failures, "NOTIFIED_PER_TURN", 1)
    world = World(shards=4)
    core = world.start().node.core
    monkeypatch.setattr(Raft, "quiesced", False)
    failures = core.replica_set.peer_failures
    told: list[int] = []
    monkeypatch.setattr(ShardReplica, "peer_unreachable", lambda replica, *_: told.append(replica.id))
    for _ in range(10):
        failures.messages_lost(NodeId("n2"), world.now_ms)
    assert set(told) == set(core.replicas), "none waits for ever"
    del told[:-1]  # the last time one was told at once
    while failures.busy:
        failures.tick(world.now_ms)
    assert sorted(told) == sorted(core.replicas)
