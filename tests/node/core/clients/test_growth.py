"""Tests that work does not grow quadratically. They count operations instead of measuring time."""

from __future__ import annotations

from collections.abc import ItemsView
from contextlib import nullcontext
from types import SimpleNamespace
from typing import Any

import pytest

from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId
from cluster.node.core.placement.confchange import REPLACING_MS
from cluster.node.core.snapshot.history import PULLS_MAX, HistoryPuller
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.persistence.snapshot import MissingHistory
from cluster.shard.proposals.asks import Asks
from tests.node.core.alarm_cluster import Worker, with_clock
from tests.node.core.clients.calls import asked
from tests.node.core.world import World, tallies


class Counted(dict[Any, Any]):
    """Counts the entries that are looked at when all are."""

    looked_at = 0

    def items(self) -> ItemsView[Any, Any]:
        self.looked_at += len(self)
        return super().items()


@pytest.mark.parametrize("count", [100, 1_000])
def test_operations_in_flight_are_scanned_once_however_many_shards_change_leaders(count: int) -> None:
    """When a node dies, a turn can see thousands of new leaders, with thousands of operations on their way."""
    world, client = tallies(shards=1)
    old, new = [name for name in world.names if name != client.node.name]
    streams = client.node.core.clients.streams
    owed = streams._inflight._by_node[old] = Counted()
    for number in range(count):
        owed[(client.number, 1_000_000 + number)] = (ShardId(number), world.now_ms)
    for number in range(count):
        streams.leader_changed(ShardId(number), NodeId(new), world.now_ms)
    ((stream, given_up),) = streams.deliveries(world.now_ms)
    assert (stream, len(given_up), len(owed)) == (client.number, count, 0)
    assert owed.looked_at == count


@pytest.mark.slow
@pytest.mark.parametrize("count", [4, 40])
def test_an_ask_affects_only_the_workers_that_it_addresses(count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    world, client = with_clock(shards=1)
    workers = [Worker(world, client, f"w{number}") for number in range(count)]
    waits = [worker.order(wait=True) for worker in workers]
    world.run(50)
    looked_at: list[tuple[str, str]] = []
    available = Asks._available

    def counted(self: Asks, name: tuple[str, str], *more: Any) -> bool:
        looked_at.append(name)
        return available(self, name, *more)

    monkeypatch.setattr(Asks, "_available", counted)
    for worker in reversed(workers):
        asked(world, client, "a", who=worker.who)
    world.run(50)
    assert all(number in client.replies for number in waits)
    assert len(looked_at) == count


class Lacks:
    """The stored state of a replica without its history. Counts how often it is looked at."""

    looked_at = 0
    ahead_of_log = False
    changed = None

    @property
    def lacking(self) -> MissingHistory:
        Lacks.looked_at += 1
        return MissingHistory(LogIndex(0), LogIndex(9), b"")


def without_history(number: int) -> Any:
    """A replica of this shard."""
    raft = SimpleNamespace(configuration=SimpleNamespace(places=((1, "n1"), (2, "n2"))), leader=2)
    members = SimpleNamespace(node_of=lambda replica: NodeId("n2"))
    return SimpleNamespace(id=ShardId(number), replica=ReplicaId(1), node="n1", raft=raft, members=members, stored=Lacks())


def test_of_thousands_of_shards_without_history_a_turn_visits_only_requesting_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    """After a node has lost its store, that is all its shards."""
    monkeypatch.setattr(Lacks, "looked_at", 0)
    puller = HistoryPuller(1_000.0)
    for number in range(1_000):
        puller.look_after(without_history(number), 0.0)
    asked = ReadyBuilder()
    puller.tick(0.0, asked, nullcontext)
    assert [item.shard for item in asked.raft_after_sync[NodeId("n2")]] == list(range(PULLS_MAX))
    Lacks.looked_at = 0
    puller.tick(1.0, asked, nullcontext)
    assert puller.deadline_ms == 1_000.0
    assert Lacks.looked_at == PULLS_MAX


def test_a_restarted_replica_requests_its_history_once() -> None:
    puller, asked = HistoryPuller(1_000.0), ReadyBuilder()
    for _ in range(3):
        puller.look_after(without_history(1), 0.0)
        puller.forget(ShardId(1))
    puller.tick(0.0, asked, nullcontext)
    assert not asked.raft_after_sync
    puller.look_after(without_history(1), 0.0)
    puller.tick(0.0, asked, nullcontext)
    assert len(asked.raft_after_sync[NodeId("n2")]) == 1


def test_a_replica_that_is_replaced_is_remembered_only_while_its_node_reports_the_loss() -> None:
    changes = World(shards=1).nodes[NodeId("n1")].core.replica_set.changes
    changes.replaces(ShardId(1), NodeId("n2"), 0.0)
    assert "n2" in changes.hold_reason(ShardId(1), REPLACING_MS)
    assert not changes.hold_reason(ShardId(2), REPLACING_MS)
    assert not changes.hold_reason(ShardId(1), REPLACING_MS + 1)
    assert not changes._replacing


def test_a_replica_stops_requesting_history_that_all_peers_have_deleted() -> None:
    replica, completed = without_history(1), []
    replica.time_at = lambda now_ms, wall_ms: int(now_ms)
    replica.stored.lacks_only_older = lambda before_ms: before_ms > 0
    replica.stored.history_complete = completed.append
    replica.stored.inherits_until_ms = 0.0
    puller = HistoryPuller(1_000.0, keep_ms=lambda: 500_000.0)
    puller.look_after(replica, 0.0)
    while not completed and puller.deadline_ms < 1_000_000.0:
        now_ms = puller.deadline_ms
        puller.tick(now_ms, ReadyBuilder(), nullcontext)
    assert 500_000.0 < now_ms < 700_000.0
    assert puller.deadline_ms == float("inf")
