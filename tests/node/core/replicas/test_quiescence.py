"""Tests for quiescent Raft groups, which cost nothing while idle and wake for every event that a timer would have detected."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise

import pytest

from cluster.errors import InvalidRequest
from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId
from cluster.node.core import schedule
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.replicas import unquiesce as waking
from cluster.raft.core import Raft
from cluster.raft.effects import Effects
from cluster.raft.events import Campaign, Event
from tests.node.core.replicas.idle_shards import ELECTION_MS, all_asleep, led_by, replicas, sleeping_document, sleeping_world
from tests.node.core.world import World, tallies

pytestmark = pytest.mark.slow


@contextmanager
def counted_steps(monkeypatch: pytest.MonkeyPatch) -> Iterator[Counter[str]]:
    """Counts the steps of all Raft cores by event."""
    counts: Counter[str] = Counter()
    step = Raft.step

    def counting(self: Raft, event: Event, now_ms: float) -> Effects:
        counts[type(event).__name__] += 1
        return step(self, event, now_ms)

    with monkeypatch.context() as patch:
        patch.setattr(Raft, "step", counting)
        yield counts


def beats_only(world: World, duration_ms: float) -> None:
    """Run, and check that only heartbeats leave the nodes."""
    lanes: Counter[Lane] = Counter()
    send = world.send

    def watching(sender: NodeId, receiver: NodeId, lane: Lane, frame: bytes) -> bool:
        lanes[lane] += 1
        return send(sender, receiver, lane, frame)

    world.send = watching  # type: ignore[method-assign]
    world.run(duration_ms)
    world.send = send  # type: ignore[method-assign]
    assert set(lanes) == {Lane.LIVENESS}, lanes


def test_idle_groups_are_never_visited(monkeypatch: pytest.MonkeyPatch) -> None:
    """For two minutes no Raft core takes a step. The nodes exchange heartbeats, which name no group."""
    world, _ = sleeping_world()
    with counted_steps(monkeypatch) as steps:
        beats_only(world, 120_000)
    assert not steps
    for node in world.nodes.values():
        assert node.core._schedule.deadline_ms == float("inf"), "no timer is left"
        assert not node.core.busy


def test_one_operation_wakes_one_group(monkeypatch: pytest.MonkeyPatch) -> None:
    world, client = sleeping_world()
    began_ms = world.now_ms
    assert client.call(Kind.CREATE, "a").failure is None
    assert world.now_ms - began_ms <= 20, "it is as fast as ever"
    awake = {replica.id for replica in replicas(world) if not replica.raft.quiesced}
    assert awake == {world.nodes[NodeId("n1")].core.routing.shard_of("tally", "a")}
    world.run_until(lambda: all_asleep(world), 10_000)


def test_a_refused_change_wakes_a_group_only_for_a_moment() -> None:
    """The refused event wakes the Raft core too. Without a timer, it would never fall asleep again."""
    world, _ = sleeping_world()
    leader = next(node for node in world.nodes.values() if led_by(world, node))
    shard = led_by(world, leader)[0]
    with pytest.raises(InvalidRequest):
        leader.core.replica_set.changes.transfer(shard, leader.name, world.now_ms)
    assert not leader.core.replicas[shard].raft.quiesced
    world.run_until(lambda: all_asleep(world), 10_000)


def test_a_leader_that_a_background_task_wakes_after_a_stall_is_replaced() -> None:
    """It steps down as it wakes. Unless its node notices, the heartbeats list it forever, and no follower campaigns."""
    world, _ = sleeping_world()
    world.now_ms += 10 * ELECTION_MS
    for node in world.nodes.values():
        for shard in led_by(world, node):
            node.core.replicas[shard].proposer.propose_time(world.now_ms, world.wall_ms, node.core.context.turn)
        assert not led_by(world, node)
    world.run_until(world.settled, 10 * ELECTION_MS)


def test_quiescent_groups_wake_a_few_at_a_time_and_active_ones_first(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the failure of a node would delay all clients until every group has elected a leader."""
    monkeypatch.setattr(waking, "WAKES_PER_TURN", 2)
    world, _ = sleeping_document(shards=40, seed=2)
    leader = world.leader("a")
    used = leader.core.routing.shard_of("tally", "a")
    lost = led_by(world, leader)
    assert len(lost) > 8
    leader.crash()
    other = next(node for node in world.nodes.values() if node.up)
    waiting = other.core.clients.unquiescer
    asking = world.client(other.name)
    asking.submit(Kind.READ, "a")
    sizes: list[int] = []
    woken = None
    while not sizes or sizes[-1]:
        world.run(1)
        sizes.append(waiting.pending)
        if woken is None and not other.core.replicas[used].raft.quiesced:
            woken = len(sizes)
    assert all(before - after <= 2 for before, after in pairwise(sizes))
    assert woken is not None
    assert woken <= 3
    world.run_until(lambda: world.settled_without(leader), 10_000)


def test_a_group_waiting_for_an_election_slot_goes_next_when_it_is_used(monkeypatch: pytest.MonkeyPatch) -> None:
    world, _ = sleeping_world()
    monkeypatch.setattr(schedule, "STANDING_MAX", 0)
    leader = world.leader("a")
    leader.crash()
    world.run(20)
    core = next(node.core for node in world.nodes.values() if node.up)
    assert not core.busy
    core.clients.unquiescer.hasten(core.routing.shard_of("tally", "a"))
    assert core.busy


def test_a_partitioned_node_goes_quiet_and_later_rejoins_its_groups() -> None:
    """Its quiescent leaders learn that their quorum is gone, campaign without success, and follow when the network is back."""
    world, _ = sleeping_world(shards=12)
    victim = max(world.nodes.values(), key=lambda node: len(led_by(world, node)))
    world.cut_off(victim.name)
    world.run(10_000)
    assert led_by(world, victim) == []
    assert all(replica.raft.quiesced and replica.raft.leader is None for replica in victim.core.replicas.values())
    beats_only(world, 10_000)
    world.reconnect()
    world.run_until(lambda: all(replica.raft.leader is not None for replica in replicas(world)), 5_000)
    assert world.settled()
    world.run_until(lambda: all_asleep(world), 10_000)


def test_a_partitioned_quiescent_leader_serves_no_stale_read() -> None:
    world, _ = sleeping_document()
    leader = world.leader("a")
    inside = world.client(leader.name)
    world.cut_off(leader.name)
    read = inside.submit(Kind.READ, "a")
    outside = world.client(next(name for name in world.names if name != leader.name))
    assert outside.insist(Kind.SEND, "a", "add", {"amount": 7}).failure is None
    assert inside.reply_to(read).failure is not None


def test_a_deposed_quiescent_leader_follows_the_new_leader() -> None:
    """It slept behind a connection that lost the messages in one direction only, so no message told it of the new term."""
    world, _ = sleeping_document()
    leader = world.leader("a")
    shard = leader.core.routing.shard_of("tally", "a")
    world.cut = {(leader.name, other) for other in world.names if other != leader.name}
    others = [node for node in world.nodes.values() if node is not leader]
    world.run_until(lambda: any(node.core.replicas[shard].serves for node in others))
    world.reconnect()
    world.run_until(lambda: leader.core.replicas[shard].leader_node is not None, 5_000)
    assert world.settled()
    assert leader.core.replicas[shard].leader_node == world.leader("a").name


def test_a_leader_whose_disk_hangs_loses_its_quiescent_groups_too() -> None:
    """Trap 21: if it still sent heartbeats for them, no other replica would campaign."""
    world, client = sleeping_world(shards=12)
    client.insist(Kind.CREATE, "a")
    leader = world.leader("a")
    lost = led_by(world, leader)
    world.run_until(lambda: all_asleep(world), 10_000)
    leader.syncs = False
    client.submit(Kind.SEND, "a", "add", {"amount": 1})
    others = [node for node in world.nodes.values() if node is not leader]
    world.run_until(lambda: all(any(node.core.replicas[shard].serves for node in others) for shard in lost), 10_000)
    leader.syncs = True
    world.run_until(world.settled, 10_000)
    assert client.insist(Kind.SEND, "a", "add", {"amount": 1}).failure is None


def test_a_restarted_node_rejoins_all_groups() -> None:
    """Trap 50: it has forgotten which entries are committed, and the idle leaders have no new message for it."""
    world, _ = sleeping_document(shards=12)
    victim = min(world.nodes.values(), key=lambda node: len(led_by(world, node)))
    victim.crash()
    world.run(3_000)
    victim.boot()
    world.run_until(lambda: all_asleep(world), 20_000)
    for replica in replicas(world):
        assert replica.raft.commit_index == replica.raft.last_index == replica.applied
    assert len(set(world.records("a"))) == 1


def test_groups_quiesce_despite_a_dead_node(monkeypatch: pytest.MonkeyPatch) -> None:
    """It may be down for long. Its peers do not ask for it in every group once a second."""
    world, _ = sleeping_world(shards=12)
    world.nodes[NodeId("n3")].crash()
    world.run(15_000)
    assert all_asleep(world)
    with counted_steps(monkeypatch) as steps:
        world.run(30_000)
    assert not steps


def test_watches_do_not_keep_a_group_awake_and_follow_it_to_another_leader() -> None:
    world, client = sleeping_world()
    client.insist(Kind.CREATE, "a")
    leader = world.leader("a")
    watcher = world.client(next(name for name in world.names if name != leader.name))
    watch = watcher.submit(Kind.WATCH, "a")
    world.run_until(lambda: watch in watcher.replies)
    world.run_until(lambda: all_asleep(world), 10_000)
    leader.up = False
    began_ms, seen = world.now_ms, len(watcher.deltas)
    writer = world.client(watcher.node.name)
    assert writer.insist(Kind.SEND, "a", "add", {"amount": 4}).failure is None
    world.run_until(lambda: len(watcher.deltas) > seen, 1_000)
    assert world.now_ms - began_ms <= ELECTION_MS + 700


def test_a_follower_that_stopped_campaigning_follows_the_leader_if_it_reaches_only_it() -> None:
    """Two of five voters cannot elect anybody, so it would sleep on. The leader has nothing to send."""
    world, _ = tallies("a", nodes=5, shards=1, replication_factor=5)
    leader = world.leader("a")
    node = world.others(leader)[-1]
    leading, raft = (each.core.replicas[world.shard_of("a")].raft for each in (leader, node))
    world.run_until(lambda: leading.quiesced)
    node.core.replicas[world.shard_of("a")].handle(Campaign(), world.now_ms, node.core._turn)
    world.cut_off(node.name)
    world.run(6 * ELECTION_MS)
    assert (raft.quiesced, raft.leader) == (True, None)
    world.cut -= {(node.name, leader.name), (leader.name, node.name)}
    world.mend()
    world.run(3 * ELECTION_MS)
    assert raft.leader == leading.leader
