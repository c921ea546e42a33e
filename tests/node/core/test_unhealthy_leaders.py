"""Tests that a leader with corrupt state or a hung disk is replaced promptly and without data loss."""

from __future__ import annotations

import msgspec
import pytest

from cluster.errors import InvalidBundle
from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId
from cluster.node.core.config import CoreConfig
from cluster.raft.election import BEHIND_ENTRIES
from cluster.shard.compaction import CompactionConfig
from cluster.shard.health import HealthEvent
from cluster.shard.messages.divergence import ChainMark, CompareRequest
from cluster.shard.reads.totals import Totals
from cluster.shard.replica import ShardReplica
from tests.node.core.alarm_cluster import leader_of, send, view, with_clock
from tests.node.core.corruption import SHARD, rot
from tests.node.core.tally import BUNDLE, session_id
from tests.node.core.world import SimulatedNode, World, tallies

MARK = ChainMark("tally", "a", 1, 1, b"")
ELECTION_TIMEOUT_MS = CoreConfig().election_timeout_ms


def started(**more: object) -> World:
    world, _ = tallies(*"abc", shards=1, **more)
    world.run_until(lambda: len({node.core.replicas[SHARD].applied for node in world.nodes.values()}) == 1)
    return world


class UnfitLoader:
    """That of a node without the package that the code needs."""

    def load(self, bundle: bytes) -> None:
        raise InvalidBundle("a package is missing")


def disable(node: SimulatedNode) -> ShardReplica:
    """As after a restart of this node without the package. Returns its replica."""
    replica = node.core.replicas[SHARD]
    replica.save_all(node.core._turn)
    node.world.run(5)
    replica.cache.documents.clear()
    node.core.programs._programs.clear()
    node.core.programs._loader = UnfitLoader()  # type: ignore[assignment]
    return replica


def leads(world: World) -> list[NodeId]:
    return [node.name for node in world.nodes.values() if node.up and node.core.replicas[SHARD].serves]


def test_a_leader_with_corrupt_state_hands_over_in_a_few_round_trips() -> None:
    world = started()
    leader = world.leader("a")
    client = world.client(next(name for name in world.names if name != leader.name))
    rot(leader, "a")
    began_ms = world.now_ms
    assert client.insist(Kind.SEND, "a", "add", {"amount": 4}).failure is None
    assert leader.core.replicas[SHARD].raft.term > 1
    assert leads(world) != [leader.name]
    assert world.now_ms - began_ms < ELECTION_TIMEOUT_MS / 2, "nobody waited for a timeout"
    world.run_until(lambda: not leader.core.replicas[SHARD].health.damaged)
    world.run_until(lambda: len(set(world.records("a"))) == 1)


def test_a_corrupt_replica_is_repaired_by_a_quiescent_leader_that_it_had_lost_track_of() -> None:
    """It has no election timer, at which other replicas rediscover their leader."""
    world = started()
    leader = world.leader("a")
    sick = world.others(leader)[0]
    replica = sick.core.replicas[SHARD]
    world.run_until(lambda: leader.core.replicas[SHARD].raft.quiesced and replica.raft.quiesced)
    world.cut_off(sick.name, leader.name)
    replica.found_unreadable("rot", sick.core._turn)
    sick.core.replica_changed(replica, world.now_ms)
    world.run_until(lambda: replica.leader_node is None)
    world.cut = set()
    world.run_until(lambda: not replica.health.damaged, within_ms=10_000)


@pytest.mark.slow
def test_a_replica_that_was_repaired_takes_over_although_nothing_is_written() -> None:
    """The entries that arrived while it was damaged no longer count as unapplied."""
    world = started()
    leader = world.leader("a")
    sick, client = world.others(leader)[0], world.client(leader.name)
    replica = sick.core.replicas[SHARD]
    rot(sick, "a")
    for amount in range(2 * BEHIND_ENTRIES):
        assert client.insist(Kind.SEND, "a", "add", {"amount": amount}).failure is None
    assert replica.health.damaged
    world.run_until(lambda: not replica.health.damaged)
    leader.core.replica_set.changes.transfer(SHARD, sick.name, world.now_ms)
    world.run(ELECTION_TIMEOUT_MS)
    assert leads(world) == [sick.name]


def test_an_unhealthy_leader_tries_the_next_voter_if_the_first_is_unhealthy_too() -> None:
    """A damaged voter would only hand over again, so it refuses leadership."""
    world = started()
    leader = world.leader("a")
    others = [node for node in world.nodes.values() if node is not leader]
    sick, well = others if others[0].core.replicas[SHARD].replica < others[1].core.replicas[SHARD].replica else others[::-1]
    for node in (sick, leader):
        node.core.replica_set.transfers._receiving.look_after = lambda replica, turn: None  # type: ignore[method-assign]
        node.core.replicas[SHARD].health = node.core.replicas[SHARD].health.after(HealthEvent.STATE_UNREADABLE, "rot")
        node.core.replica_changed(node.core.replicas[SHARD], world.now_ms)
    began_ms = world.now_ms
    world.run_until(lambda: leads(world) == [well.name])
    assert world.now_ms - began_ms < 2.5 * ELECTION_TIMEOUT_MS
    assert world.client(sick.name).insist(Kind.SEND, "a", "add", {"amount": 4}).failure is None


@pytest.mark.slow
def test_corruption_found_while_sending_a_snapshot_aborts_it_and_the_next_leader_resumes() -> None:
    small = CoreConfig(snapshot_chunk_bytes=100)
    world = started(compaction=CompactionConfig(every_entries=10, kept_entries=4, lagging_entries=6), core=small)
    late = next(node for node in world.nodes.values() if node is not world.leader("a") and node.name != "n1")
    late.crash()
    client = world.client(world.leader("a").name)
    for amount in range(60):
        assert client.insist(Kind.SEND, "abc"[amount % 3], "add", {"amount": amount}).failure is None
    sender = world.leader("a")
    rot(sender, "c")
    late.boot()
    world.run_until(lambda: bool(sender.core.replicas[SHARD].health.damaged))
    partial = late.core.replicas[SHARD].stored.partial
    assert partial is not None
    assert partial.after >= b"tally\0a"
    world.run_until(lambda: late.core.replicas[SHARD].cache.generation == 1)
    world.run_until(lambda: not any(node.core.replicas[SHARD].health.damaged for node in world.nodes.values()))
    world.run_until(lambda: all(len(set(world.records(key))) == 1 for key in "abc"))


# -- code that one node cannot run ---------------------------------------------------------------------------------------


def test_an_alarm_fires_although_the_leader_cannot_run_its_document() -> None:
    world, client = with_clock(shards=1)
    send(client, "a", "arm", name="x", after_ms=500)
    leader = leader_of(world, "a")
    replica = disable(leader)
    world.run(1_000)
    assert "a package is missing" in replica.health.halted
    assert leads(world) not in ([], [leader.name])
    assert view(client, "a")["rung"] == ["x"]


def test_alarms_continue_when_a_halted_leader_resumes_in_its_term() -> None:
    """A node without peers stays the leader."""
    world, client = with_clock(nodes=1, shards=1)
    send(client, "a", "repeat", name="x", every_ms=1_000)
    node = leader_of(world, "a")
    replica = node.core.replicas[SHARD]
    node.marker.halts = True
    world.run_until(lambda: bool(replica.health.halted))
    node.marker.halts = False
    client.deploy("other", BUNDLE)  # any decision ends a halt
    world.run(3_500)
    assert view(client, "a")["rung"] == ["x"] * 4


@pytest.mark.parametrize("work", ["advance", "housekeep"])
def test_a_leader_that_cannot_run_the_code_of_an_aggregate_hands_over(work: str, monkeypatch: pytest.MonkeyPatch) -> None:
    world = started()
    leader = world.leader("a")
    replica = disable(leader)
    monkeypatch.setattr(Totals, work, lambda totals, *given: totals._state_of(leader.core.metadata.space("tally")))
    replica.reader._get_totals()._awaited = work == "advance"
    leader.core._schedule.ready[SHARD] = leader.core._schedule.untidy[SHARD] = None
    world.run_until(lambda: leads(world) not in ([], [leader.name]))
    assert "a package is missing" in replica.health.halted


def test_a_node_that_cannot_run_a_document_does_not_compare_it() -> None:
    world = started()
    leader = world.leader("a")
    follower = next(node for node in world.nodes.values() if node is not leader)
    replica = disable(follower)
    asked = CompareRequest(SHARD, leader.core.replicas[SHARD].replica, replica.replica, 1, replica.applied, [MARK])
    follower.core.replica_set.divergences.on_item(replica, asked, world.now_ms, follower.core._turn)
    world.run(50)
    assert follower.core.replicas[SHARD].health.cause == ""


# -- disks that hang -----------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_leader_whose_disk_hangs_steps_down_within_an_election_timeout_and_rejoins() -> None:
    """Trap 21: if it still sent heartbeats, all clients would wait for its disk."""
    world = started()
    leader = world.leader("a")
    client = world.client(next(name for name in world.names if name != leader.name))
    leader.syncs = False
    began_ms = world.now_ms
    client.submit(Kind.SEND, "a", "add", {"amount": 0})
    world.run_until(lambda: not leader.core.replicas[SHARD].leads, within_ms=1.3 * ELECTION_TIMEOUT_MS)
    assert world.now_ms - began_ms >= 0.9 * ELECTION_TIMEOUT_MS, "an ordinary stall costs nobody anything"
    for sequence in range(1, 20):
        send = {"session": session_id(5), "sequence": sequence}
        assert client.insist(Kind.SEND, "a", "add", {"amount": 100 + sequence}, **send).failure is None
    assert world.now_ms - began_ms < 4 * ELECTION_TIMEOUT_MS, "writes go on elsewhere"
    assert leads(world) not in ([], [leader.name])
    leader.syncs = True
    world.run_until(lambda: len(set(world.records("a"))) == 1)
    numbers = msgspec.json.decode(client.insist(Kind.READ, "a").payload)["numbers"]
    assert [number for number in numbers if number > 100] == [100 + sequence for sequence in range(1, 20)]
    for node in world.others(leader):
        node.crash()
    world.boot_all()
    world.run_until(world.settled)
    assert world.client(leader.name).insist(Kind.SEND, "a", "add", {"amount": 1}).failure is None


def test_a_leader_does_not_acknowledge_entries_that_its_hung_disk_has_not_stored() -> None:
    """An entry can be committed by the other nodes. The leader does not count itself."""
    world = started()
    leader = world.leader("a")
    leader.syncs = False
    client = world.client(leader.name)
    number = client.submit(Kind.SEND, "a", "add", {"amount": 7})
    world.run(300)
    replica = leader.core.replicas[SHARD]
    assert replica.raft.persisted_index < replica.raft.last_index
    assert client.replies[number][0].failure is None, "two others have it durably"
    for node in world.others(leader):
        node.syncs = False
    stuck = client.submit(Kind.SEND, "a", "add", {"amount": 8})
    world.run(300)
    assert stuck not in client.replies


def test_a_node_that_stalls_in_a_sync_is_replaced_and_follows_afterwards() -> None:
    """A sync in the thread of the event loop stops the heartbeats too, so the other nodes elect a leader."""
    world = started()
    leader = world.leader("a")
    client = world.client(next(name for name in world.names if name != leader.name))
    leader.paused_until_ms = world.now_ms + 8_000
    began_ms = world.now_ms
    assert client.insist(Kind.SEND, "a", "add", {"amount": 4}).failure is None
    assert world.now_ms - began_ms < 4 * ELECTION_TIMEOUT_MS
    world.run_until(lambda: world.now_ms > leader.paused_until_ms + 500)
    assert not leader.core.replicas[SHARD].leads
    world.run_until(lambda: len(set(world.records("a"))) == 1)
