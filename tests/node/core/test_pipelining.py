"""Tests for commands, reads and elections in a cluster whose nodes are far apart, in virtual time."""

import random

import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import ShardId
from cluster.raft.config import RaftConfig
from cluster.raft.pacing import GAPS_MAX
from tests.node.core.world import World

ROUND_TRIP_MS = 70


def far_apart(round_trip_ms=ROUND_TRIP_MS, shards=1):
    """Return a world with the tally `a`, and a client at its leader."""
    world = World(shards=shards, raft=RaftConfig(notice_after_ms=50, standby_delay_ms=10))
    world.start("a")
    world.delay_ms = lambda sender, receiver, lane: round_trip_ms / 2
    world.run(2_000)
    leader = world.leader("a")
    leader.skip_slow_start("add")
    return world, world.client(leader.name)


def latencies_ms(world, client, kind, pauses_ms):
    """Send an operation after each pause, and return how long each took."""
    sent_ms, took_ms = {}, {}

    def has_all():
        took_ms.update({number: world.now_ms - sent_ms[number] for number in client.replies.keys() - took_ms.keys()})
        return len(took_ms) == len(sent_ms)

    for pause_ms in pauses_ms:
        for _ in range(pause_ms):
            world.run(1)
            has_all()
        sent_ms[client.submit(kind, "a", "add" if kind == Kind.SEND else "")] = world.now_ms
    world.run_until(has_all)
    assert all(reply.failure is None for (reply,) in client.replies.values())
    return list(took_ms.values())


@pytest.mark.parametrize("kind", [Kind.SEND, Kind.READ])
def test_concurrent_operations_each_take_one_round_trip(kind):
    world, client = far_apart()
    source = random.Random(1)
    pauses_ms = [round(source.expovariate(1 / 10)) for _ in range(100)]
    assert max(latencies_ms(world, client, kind, pauses_ms)) <= 1.1 * ROUND_TRIP_MS


@pytest.mark.parametrize(("sync_ms", "entries_max"), [(0, GAPS_MAX), (20, 4), (2 * ROUND_TRIP_MS, 1)])
def test_batches_grow_with_the_local_time(sync_ms, entries_max):
    world, client = far_apart()
    world.sync_ms = lambda: sync_ms
    client.call(Kind.SEND, "a", "add")
    client.replies.clear()
    raft = client.node.core.replicas[world.shard_of("a")].raft
    before = raft.last_index
    latencies_ms(world, client, Kind.SEND, [1] * 5 * ROUND_TRIP_MS)
    assert raft.last_index - before <= 5 * entries_max + 1


def test_a_rejection_waits_for_the_uncommitted_commands_that_make_the_command_valid():
    """The heartbeats that confirm the rejection overtake the entries, which wait for the disks."""
    world, client = far_apart()
    large = {f"field{number}": 1 for number in range(5_000)}
    client.result(Kind.DELETE, "a")
    world.sync_ms = lambda: 30
    client.submit(Kind.CREATE, "a")
    world.run(10)
    raft = client.node.core.replicas[world.shard_of("a")].raft
    created = raft.last_index
    reply = client.call(Kind.SEND, "a", "missing", large)
    assert raft.applied_index >= created
    assert reply.failure.reason == "UNKNOWN_CHANNEL", "until the creation is applied, the document appears deleted"


def test_a_batch_never_follows_an_uncommitted_entry_of_another_kind():
    world, client = far_apart()
    replica = client.node.core.replicas[world.shard_of("a")]
    command = replica.proposer.batcher.builder.build(client.operation(Kind.SEND, "a", "add"))
    index = replica.proposer.propose_now([command], world.now_ms, client.node.core.context.turn)
    client.submit(Kind.SEND, "a", "add")
    world.run_until(lambda: replica.raft.last_index > index)
    assert replica.raft.commit_index == index


def test_every_shard_of_a_killed_node_needs_one_election():
    world, client = far_apart(140, shards=8)
    led = [shard for shard in map(ShardId, range(9)) if world.leader_of(shard) is client.node]
    terms = [client.node.core.replicas[shard].raft.term for shard in led]
    world.go_on_without(client.node)
    assert [world.leader_of(shard).core.replicas[shard].raft.term - 1 for shard in led] == terms
