"""Tests for the scheduler of the node core: which replicas a turn handles, and when timers are due."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import permutations

import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_KEY, LogIndex, NodeId, ShardId
from cluster.node.core.config import CoreConfig
from cluster.node.core.outbox import Ready
from cluster.node.core.schedule import STANDING_MAX, Schedule
from cluster.raft.effects import Role
from cluster.shard.compaction import CompactionConfig
from cluster.shard.messages.ready import StreamKey
from cluster.shard.model.document import LiveDocument
from cluster.shard.persistence import cache, housekeeping
from cluster.shard.request_tracker import RequestTracker as ShardRequestTracker
from cluster.shard.storage.engine import Batch
from tests.node.core.world import World, tallies


@dataclass(frozen=True)
class Believer:
    """A core that follows somebody, unless told otherwise."""

    leader: int | None = 1
    role: Role = Role.FOLLOWER


@dataclass(frozen=True)
class RequestTracker:
    """Nobody watches."""

    watched: bool = False
    deadline_ms: float = float("inf")


@dataclass
class Replica:
    """As much of a replica as the schedule asks."""

    id: ShardId
    deadline_ms: float
    due_ms: float = float("inf")
    apply_waits: bool = False
    answers_wait: bool = False
    reads_await_confirmation: bool = False
    has_stored_work: bool = False
    request_tracker: RequestTracker = RequestTracker()
    raft: Believer = Believer()

    @property
    def wakes_ms(self) -> float:
        return self.deadline_ms

    def wake(self) -> None:
        """It never rests."""


def test_a_postponed_deadline_adds_no_timer_and_still_fires() -> None:
    schedule = Schedule()
    replica = Replica(ShardId(1), 100.0)
    for later in range(50):
        replica.deadline_ms = 100.0 + later
        schedule.look_at(replica)  # type: ignore[arg-type]
    assert len(schedule._timers) == 1
    schedule.ring({replica.id: replica}, 120.0, 0)  # type: ignore[dict-item]
    assert not schedule.busy
    assert schedule.deadline_ms == 149.0
    schedule.ring({replica.id: replica}, 149.0, 0)  # type: ignore[dict-item]
    assert list(schedule.take_ready()) == [1]


def test_a_deadline_fires_by_the_wall_clock_even_after_the_clock_is_changed() -> None:
    schedule = Schedule()
    replica = Replica(ShardId(1), float("inf"), due_ms=5_000.0)
    for _ in range(50):  # nothing can be proposed while entries are on their way
        replica.due_ms = float("inf")
        schedule.look_at(replica)  # type: ignore[arg-type]
        replica.due_ms = 5_000.0
        schedule.look_at(replica)  # type: ignore[arg-type]
    assert (len(schedule._due), schedule.due_ms) == (1, 5_000.0)
    schedule.ring({replica.id: replica}, 1.0, 4_999)  # type: ignore[dict-item]
    assert not schedule.busy
    schedule.ring({replica.id: replica}, 2.0, 9_000)  # type: ignore[dict-item]
    assert list(schedule.take_ready()) == [1]


def test_a_backlog_of_one_shard_is_revisited_only_after_a_pause() -> None:
    schedule = Schedule(ring_pause_ms=10.0)
    replica = Replica(ShardId(1), float("inf"), due_ms=5_000.0)
    rung = []
    for wall_ms in range(5_000, 5_100):
        schedule.look_at(replica)  # type: ignore[arg-type]
        schedule.ring({replica.id: replica}, float(wall_ms), wall_ms)  # type: ignore[dict-item]
        rung += [wall_ms] if schedule.take_ready() else []
    assert rung == list(range(5_000, 5_100, 10))
    schedule.look_at(replica)  # type: ignore[arg-type]
    schedule.ring({replica.id: replica}, 200.0, 1_000)  # type: ignore[dict-item]
    replica.due_ms = 900.0  # the clock was set back, and the pause does not last until it is where it was
    schedule.look_at(replica)  # type: ignore[arg-type]
    schedule.ring({replica.id: replica}, 201.0, 1_001)  # type: ignore[dict-item]
    assert list(schedule.take_ready()) == [1]


def test_an_advanced_deadline_fires_on_time() -> None:
    schedule = Schedule()
    replica = Replica(ShardId(1), 100.0)
    schedule.look_at(replica)  # type: ignore[arg-type]
    replica.deadline_ms = 10.0
    schedule.look_at(replica)  # type: ignore[arg-type]
    schedule.ring({replica.id: replica}, 10.0, 0)  # type: ignore[dict-item]
    assert list(schedule.take_ready()) == [1]
    replica.deadline_ms = float("inf")
    schedule.ring({replica.id: replica}, 500.0, 0)  # type: ignore[dict-item]
    assert not schedule.busy


def test_candidates_without_a_majority_do_not_block_other_elections() -> None:
    schedule = Schedule()
    stuck = [Replica(ShardId(number), 100.0, raft=Believer(None, Role.PRE_CANDIDATE)) for number in range(STANDING_MAX)]
    other = Replica(ShardId(STANDING_MAX), 50.0, raft=Believer(None))
    replicas = {replica.id: replica for replica in [*stuck, other]}
    for replica in replicas.values():
        schedule.look_at(replica)  # type: ignore[arg-type]
    schedule.ring(replicas, 50.0, 0)  # type: ignore[arg-type]
    assert not schedule.take_ready()
    schedule.tasks_due = False
    schedule.ring(replicas, 100.0, 0)  # type: ignore[arg-type]
    assert schedule.room_to_stand == STANDING_MAX, "quiescent groups may wake"
    assert schedule.tasks_due, "before the candidates take the room again"
    assert schedule.busy
    schedule.ring(replicas, 100.0, 0)  # type: ignore[arg-type]
    assert list(schedule.take_ready()) == [other.id, *[replica.id for replica in stuck[:-1]]]


def test_a_node_without_a_replica_learns_the_leader_from_rejections() -> None:
    """Otherwise it would ask the replicas in turn for every operation, and two of three would be refused."""
    world, _ = tallies("a", nodes=5, shards=5)
    routing = world.nodes[NodeId("n1")].core.routing
    shard = routing.map.shard(routing.shard_of("tally", "a"))
    outside = next(name for name in world.names if shard.replica_on(name) is None)
    asking = world.client(outside)
    asking.insist(Kind.READ, "a")
    for _ in range(6):
        assert asking.call(Kind.READ, "a").failure is None


def test_an_idle_cluster_leaves_its_shards_alone() -> None:
    """The cost of housekeeping depends on the shards that did something, not on the number of shards."""
    world, client = tallies("a", shards=4)
    client.insist(Kind.SEND, "a", "add", {"amount": 1})
    world.run(8_000)
    assert all(not node.core._schedule.moved for node in world.nodes.values())
    assert all(not replica.cache.unsaved for node in world.nodes.values() for replica in node.core.replicas.values())


@pytest.mark.slow
def test_documents_that_fall_idle_together_are_written_in_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    """There can be thousands each second, which would hold up the node if they were all written in one step."""
    world = World(shards=2, core=CoreConfig(apply_slice_ms=0.0))
    keys = [f"d{number}" for number in range(15)]
    client = world.start(*keys)
    for key in keys:
        client.insist(Kind.SEND, key, "add", {"amount": 1})
    written: list[int] = []
    for node in world.nodes.values():
        monkeypatch.setattr(node.core, "step", partial(_counted, written, node.core.step))
    save = cache.DocumentCache.save

    def counted(self: cache.DocumentCache, live: LiveDocument, batch: Batch) -> None:
        written[-1] += 1
        save(self, live, batch)

    monkeypatch.setattr(cache.DocumentCache, "save", counted)
    world.run(8_000)
    assert (sum(written), max(written)) == (3 * len([*keys, SYSTEM_KEY]), 1)
    assert all(not node.core.busy for node in world.nodes.values())


@pytest.mark.slow
def test_records_of_documents_in_use_are_written_in_slices_too_before_the_log_is_truncated(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """They are never idle, and the log can only be cut where all records have what stood there."""
    world = World(shards=1, compaction=CompactionConfig(every_entries=60, kept_entries=30))
    keys = [f"d{number}" for number in range(15)]
    client = world.start(*keys)
    late: list[int] = []
    cut = cache.DocumentCache.save_older_than

    def counted(self: cache.DocumentCache, index: LogIndex, batch: Batch, log_bytes: float) -> None:
        late.append(sum(live.first_unsaved <= index for live in self.unsaved.values()))
        cut(self, index, batch, log_bytes)

    monkeypatch.setattr(cache.DocumentCache, "save_older_than", counted)
    for number in range(130):
        client.submit(Kind.SEND, keys[number % len(keys)], "add", {"amount": 1})
        world.run(50)
    assert len(late) >= len(world.names)
    assert not any(late)


def _counted(written: list[int], step: Callable[[float, int], Ready], now_ms: float, wall_ms: int) -> Ready:
    written.append(0)
    return step(now_ms, wall_ms)


@pytest.mark.slow
def test_a_stream_that_ends_concerns_only_the_shards_that_it_watched(monkeypatch: pytest.MonkeyPatch) -> None:
    world, client = tallies(shards=16)
    for number in range(32):
        client.insist(Kind.CREATE, f"d{number}")
    told: list[ShardId] = []
    close = ShardRequestTracker.close_stream

    def counted(request_tracker: ShardRequestTracker, stream: StreamKey, *, lost: bool = False) -> None:
        told.append(request_tracker._replica.id)
        close(request_tracker, stream, lost=lost)

    monkeypatch.setattr(ShardRequestTracker, "close_stream", counted)
    watchers = [world.client(client.node.name) for _ in range(32)]
    for number, watcher in enumerate(watchers):
        assert watcher.insist(Kind.WATCH, f"d{number}").failure is None
    last = watchers.pop()
    last.node.driver.close_stream(last.number)
    world.run(50)
    assert told == [world.nodes[client.node.name].core.routing.shard_of("tally", "d31")]
    open_now = [len(replica.fanout) for node in world.nodes.values() for replica in node.core.replicas.values()]
    assert sum(open_now) == 31


@pytest.mark.slow
def test_groups_that_cannot_campaign_yield_their_election_slots() -> None:
    """The nodes do not hear each other at first, so groups come to their turn, and fall asleep without an election."""
    world = World(shards=STANDING_MAX + 6)
    world.cut.update(permutations(world.nodes, 2))
    world.run(3_000)
    world.reconnect()
    world.run(3_000)
    leaders = [shard for node in world.nodes.values() for shard, replica in node.core.replicas.items() if replica.leads]
    assert sorted(leaders) == list(range(STANDING_MAX + 7))


@pytest.mark.parametrize("by_age", [False, True])
def test_housekeeping_writes_the_checkpoints_that_do_not_fit_a_truncation(
    by_age: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cache, "TRUNCATION_SAVES_MAX", 2)
    monkeypatch.setattr(housekeeping, "IDLE_MS", float("inf"))
    world = World(nodes=1, shards=1, compaction=CompactionConfig(kept_entries=1000 if by_age else 0))
    keys = [f"d{number}" for number in range(12)]
    client = world.start(*keys)
    for key in keys:
        client.submit(Kind.SEND, key, "add", {"amount": 1})
    world.run(100)
    core = world.leader("d0").core
    replica = core.replicas[ShardId(1)]
    old = replica.applied if by_age else None
    replica.compactor.compact(world.now_ms, core.context.turn, old)
    assert len(replica.cache.unsaved) == len(keys) - 2
    world.run(3000)
    assert not replica.cache.unsaved
    assert old is None or replica.log.snapshot.index >= old
