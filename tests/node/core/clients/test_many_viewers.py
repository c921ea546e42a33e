"""Tests that replies stay in order when viewers are served in time slices. Here each slice serves one viewer."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import ShardId
from cluster.node.core.clients import streams, watch_failover
from cluster.node.core.clients.watches import Watch
from cluster.node.core.config import CoreConfig
from cluster.node.core.outbox import Ready
from cluster.node.core.schedule import Schedule
from cluster.raft.config import RaftConfig
from cluster.raft.events import Transfer
from cluster.shard.reads import fanout, reader
from cluster.shard.reads.viewers import DEFAULT_GROUP_LIMITS, WatchGroupLimits
from cluster.shard.waiting import reads as waiting_reads
from tests.node.core.world import Client, SimulatedNode, World, tallies
from tests.seeds import share, thinned

pytestmark = pytest.mark.slow

VIEWERS = 12


def move_leader(world: World, shard: ShardId) -> None:
    """Hand the shard to another node."""
    leader = world.leader_of(shard)
    replica = leader.core.replicas[shard]
    successor = next(node.core.replicas[shard].replica for node in world.holders(shard) if node is not leader)
    replica.handle(Transfer(successor), world.now_ms, leader.core._turn)
    leader.core.replica_changed(replica, world.now_ms)


def check_order(client: Client, *, moved: bool) -> None:
    """The client's deltas join, and the client saw each change before, or with, the answer at its position. A change of leader
    interrupts watches, so then answers may come first.
    """
    at = (0, -1)
    for event in client.order:
        if isinstance(event, Reply):
            assert moved or at == (0, -1) or event.failure is not None or (event.epoch, event.index) <= at
        else:
            assert event.reset or (event.from_epoch, event.from_index) == at
            at = (event.epoch, event.index)


@pytest.mark.parametrize("moved", [False, True])
@pytest.mark.parametrize(
    "watch_group_limits", thinned([DEFAULT_GROUP_LIMITS, WatchGroupLimits(2, 1, 1), WatchGroupLimits(1, 1, 500)], 3)
)
@pytest.mark.parametrize("seed", share(range(3), 1))
def test_each_clients_view_is_consistent_with_its_responses(
    seed: int, watch_group_limits: WatchGroupLimits, moved: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(streams, "WATCHES_SERVED_AT_ONCE", 1)
    monkeypatch.setattr(fanout, "VIEWERS_AT_ONCE", 1)
    monkeypatch.setattr(waiting_reads, "READS_AT_ONCE", 1)
    monkeypatch.setattr("cluster.shard.read_server.READS_AT_ONCE", 1)
    monkeypatch.setattr(watch_failover, "WATCHES_REOPENED_AT_ONCE", 1)
    world, _ = tallies("a", shards=1, seed=seed, core=CoreConfig(apply_slice_ms=0.0), watch_group_limits=watch_group_limits)
    clients = [world.client(world.names[number % 3]) for number in range(VIEWERS)]
    for client in clients:
        client.submit(Kind.WATCH, "a")
    shard = clients[0].node.core.routing.shard_of("tally", "a")
    for number in range(150):
        writer = world.random.choice(clients)
        writer.submit(Kind.SEND, "a", "add", {"amount": number})
        world.random.choice(clients).submit(Kind.READ, "a")
        if moved and number % 50 == 25:
            move_leader(world, shard)
        world.run(world.random.choice((0, 1, 1, 40)))
    last = clients[0].insist(Kind.SEND, "a", "add", {"amount": 1})
    assert last.failure is None
    world.run_until(lambda: all(client.deltas and client.deltas[-1].index >= last.index for client in clients))
    for client in clients:
        check_order(client, moved=moved)


def test_viewers_of_a_shard_without_a_leader_wait_together(monkeypatch: pytest.MonkeyPatch) -> None:
    """If each of them tried again and again, a few thousand would keep a gateway busy until there is a majority."""
    tried = []
    resubscribe = streams.Streams._resubscribe
    monkeypatch.setattr(streams.Streams, "_resubscribe", lambda *arguments: (tried.append(1), resubscribe(*arguments)))
    world, _ = tallies("a", shards=1)
    leader = world.leader("a")
    gateway, other = (node for node in world.holders(leader.core.routing.shard_of("tally", "a")) if node is not leader)
    viewers = [world.client(gateway.name) for _ in range(VIEWERS)]
    for viewer in viewers:
        viewer.submit(Kind.WATCH, "a")
    world.run_until(lambda: all(viewer.deltas for viewer in viewers))
    leader.crash()
    other.crash()
    world.run(600)
    assert len(tried) <= 3 * VIEWERS, "each looked for the next leader a few times at first"
    other.boot()
    changed = viewers[0].insist(Kind.SEND, "a", "add", {"amount": 1})
    world.run_until(lambda: all(viewer.deltas[-1].index >= changed.index for viewer in viewers))


def test_viewers_that_no_node_serves_get_an_error() -> None:
    """Also those that wait for their first view, together with others that have had one."""
    waiting, now_ms = watch_failover.WatchFailover(Schedule()), 1_000.0
    shard_map = World(shards=1).nodes["n1"].core.routing.map
    assert not waiting.take_due(now_ms, shard_map, lambda shard: False)
    for number in range(4):
        watch = Watch(Operation(1, Kind.WATCH, "tally", "a", "ann@acme"), ShardId(1), 0, -1, 1, now_ms + 5_000, 0)
        watch.answered = number % 2 == 0
        waiting.await_leader(number, watch, now_ms)
    assert not waiting.take_due(now_ms + 4_000, shard_map, lambda shard: False)
    assert [number for number, _ in waiting.take_due(now_ms + 5_500, shard_map, lambda shard: False)] == [1, 3]
    assert [number for number, _ in waiting.take_due(now_ms + 6_000, shard_map, lambda shard: True)] == [0, 2]
    assert waiting.deadline_ms == float("inf")


@pytest.mark.parametrize("lease_reads", [False, True])
def test_the_time_slice_is_checked_after_each_read_of_a_large_document(
    lease_reads: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Dozens of such reads in one step would hold up the node for minutes."""
    monkeypatch.setattr(reader, "LARGE_BYTES", 0)
    monkeypatch.setattr(fanout, "LARGE_BYTES", 0)
    world, client = tallies("a", shards=1, core=CoreConfig(apply_slice_ms=0.0), raft=RaftConfig(lease_reads=lease_reads))
    leader = world.leader_of(client.node.core.routing.shard_of("tally", "a"))
    answers = _count_answers(leader, monkeypatch)
    asked = [client.submit(kind, "a") for kind in (Kind.READ, Kind.WATCH, Kind.READ) * 10]
    world.run_until(lambda: all(number in client.replies for number in asked))
    assert all(client.replies[number][0].failure is None for number in asked)
    assert [len(client.replies[number]) for number in asked] == [1] * len(asked)
    assert max(answers) <= 2, "one that a quorum confirmed, and one by a lease"


@pytest.mark.parametrize("lease_reads", [False, True])
def test_reads_of_small_documents_are_answered_in_batches(lease_reads: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(waiting_reads, "READS_AT_ONCE", 4)
    monkeypatch.setattr("cluster.shard.read_server.READS_AT_ONCE", 4)
    world, client = tallies("a", shards=1, core=CoreConfig(apply_slice_ms=0.0), raft=RaftConfig(lease_reads=lease_reads))
    leader = world.leader_of(client.node.core.routing.shard_of("tally", "a"))
    answers = _count_answers(leader, monkeypatch)
    asked = [client.submit(Kind.READ, "a") for _ in range(30)]
    world.run_until(lambda: all(number in client.replies for number in asked))
    assert [client.replies[number][0].failure for number in asked] == [None] * len(asked)
    assert max(answers) == 4


def _count_answers(leader: SimulatedNode, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """How many reads each later step of this node answers."""
    counts: list[int] = []
    run, apply = reader.Reader.run, leader.core.apply

    def counted(self: reader.Reader, *arguments: Any) -> None:
        counts[-1] += 1
        run(self, *arguments)

    def step(now_ms: float) -> Ready:
        counts.append(0)
        return apply(now_ms)

    monkeypatch.setattr(reader.Reader, "run", counted)
    monkeypatch.setattr(leader.core, "apply", step)
    return counts
