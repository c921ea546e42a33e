"""Tests for replicas that delete a split-off range without creating the child."""

from __future__ import annotations

import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId
from cluster.node.core.node_metadata import Phase
from cluster.node.core.replicas.split_cleanup import PATIENT_ROUNDS
from cluster.shard.health import HealthEvent
from cluster.shard.messages.copies import CopyReply
from cluster.shard.messages.ready import InviteItem
from cluster.shard.storage import keys
from tests.node.core.moving import move, step_of
from tests.node.core.replicas.splitting import AT, CHILD, KEYS, PARENT, STAYS, started
from tests.node.core.world import SHORT_LOGS, SimulatedNode, World, tallies

pytestmark = pytest.mark.slow


def returned(*, child_moves: bool = False) -> tuple[World, SimulatedNode]:
    """Restart a follower that has missed a split and needs a snapshot. child_moves: n4 takes its place in the child."""
    world, client = tallies(*KEYS, nodes=4 if child_moves else 3, shards=1, compaction=SHORT_LOGS)
    late = next(node for node in world.others(world.leader_of(PARENT)) if node is not client.node)
    late.crash()
    world.tell_system("split", {"shard": PARENT, "at": AT})
    world.run_until(lambda: all(len(node.core.metadata.current.shard_map.shards) == 3 for node in world.others(late)))
    for amount in range(60):
        assert client.insist(Kind.SEND, STAYS, "add", {"amount": amount}).failure is None
    if child_moves:
        move(world, late.name, "n4", shard=CHILD)
        world.run(2_000)
    assert world.leader_of(PARENT).core.replicas[PARENT].raft.snapshot.index > late.core.replicas[PARENT].raft.last_index
    late.boot()
    return world, late


def is_narrowed(node: SimulatedNode) -> bool:
    return PARENT in node.core.replicas and node.core.replicas[PARENT].cache.interval[1] == AT


def phase(node: SimulatedNode) -> Phase | None:
    aside = node.core.replica_set.registry.aside.get(keys.aside(PARENT))
    return None if aside is None else aside.phase


def test_a_follower_makes_no_copy_if_three_other_nodes_have_the_child() -> None:
    world, late = returned(child_moves=True)
    world.run_until(lambda: is_narrowed(late) or phase(late) is not None, 3_000)
    assert phase(late) is None


def test_a_copy_is_kept_until_the_node_has_the_child() -> None:
    world, late = returned()
    late.ignore(InviteItem)
    world.run_until(lambda: is_narrowed(late), 8_000)
    world.run(3_000)
    assert phase(late) is Phase.ASIDE
    late.crash(lose_unsynced=False)
    late.boot()
    world.run_until(lambda: phase(late) is None, 8_000)
    assert late.core.replicas[CHILD].stored.lacking is None


@pytest.mark.parametrize("full_at", [Phase.LEAVING, Phase.ASIDE])
def test_a_copy_that_fills_the_disk_is_dropped_for_the_snapshot(full_at: Phase) -> None:
    world, late = returned()
    is_deaf = True
    late.ignore(CopyReply, lambda _: is_deaf)
    world.run_until(lambda: phase(late) is full_at)
    late.core.disk.set_room("the disk is full", world.now_ms)
    is_deaf = full_at is Phase.LEAVING
    world.run_until(lambda: phase(late) is None and PARENT in late.core.replicas, 4_000)
    late.core.disk.set_room("", world.now_ms)
    world.run(5_000)
    assert phase(late) is None
    assert is_narrowed(late) != is_deaf
    is_deaf = False
    world.run_until(lambda: is_narrowed(late), 4_000)


def test_a_replica_is_copied_aside_once_a_full_disk_has_room_again() -> None:
    world, late = returned()
    late.ignore(InviteItem)
    world.run_until(lambda: PARENT in late.core.replica_set.registry.narrowing)
    assert phase(late) is None
    late.core.disk.set_room("the disk is full", world.now_ms)
    world.run(2_000)
    late.core.disk.set_room("", world.now_ms)
    world.run_until(lambda: is_narrowed(late), 8_000)
    assert phase(late) is Phase.ASIDE


def with_learner() -> tuple[World, SimulatedNode]:
    world, _ = tallies(*KEYS, nodes=4, shards=1)
    learner = world.nodes[NodeId("n4")]
    step_of(world, None, "n4")
    world.run_until(lambda: PARENT in learner.core.replicas and learner.core.replicas[PARENT].applied > 0)
    return world, learner


def test_a_learner_soon_applies_an_ordinary_split_without_a_copy() -> None:
    world, learner = with_learner()
    world.tell_system("split", {"shard": PARENT, "at": AT})
    world.run_until(lambda: is_narrowed(learner) or phase(learner) is not None, 2_000)
    assert phase(learner) is None
    assert CHILD not in learner.core.replicas


def test_a_learner_of_an_idle_shard_applies_the_split_after_its_copy() -> None:
    """The leader has sent the commit index once, and does not know that the replica was reopened."""
    world, learner = with_learner()
    learner.ignore(CopyReply)
    world.tell_system("split", {"shard": PARENT, "at": AT})
    world.run_until(lambda: phase(learner) is Phase.ASIDE, 30_000)
    world.run_until(lambda: is_narrowed(learner), 5_000)


def test_a_halted_replica_needs_no_new_copy_for_the_entries_after_the_split() -> None:
    world, learner = with_learner()
    learner.ignore(CopyReply)
    narrowing = learner.core.replica_set.splits._narrowing
    world.tell_system("split", {"shard": PARENT, "at": AT})
    world.run_until(lambda: PARENT in narrowing._waiting)
    narrowing._waiting[PARENT].rounds = PATIENT_ROUNDS
    world.run_until(lambda: phase(learner) is Phase.ASIDE and PARENT in learner.core.replicas)
    replica = learner.core.replicas[PARENT]
    replica.health = replica.health.after(HealthEvent.APPLY_FAILED, "halted by the test")
    copied = replica.raft.last_index
    assert world.client("n1").insist(Kind.SEND, STAYS, "add", {"amount": 1}).failure is None
    world.run_until(lambda: replica.raft.last_index > copied)
    assert not is_narrowed(learner)
    assert narrowing.may_drop(replica, AT)


def lose_log(world: World, node: SimulatedNode) -> None:
    replica = node.core.replicas[PARENT]
    replica.health = replica.health.after(HealthEvent.LOG_LOST, "lost by the test")
    node.core.replica_changed(replica, world.now_ms)


@pytest.mark.parametrize("full_at", [Phase.LEAVING, Phase.ASIDE])
def test_a_lost_replica_on_a_full_disk_is_erased_once_the_voters_confirm_their_copies(full_at: Phase) -> None:
    world, _ = started()
    node = world.others(world.leader_of(PARENT))[0]
    is_deaf = True
    node.ignore(CopyReply, lambda _: is_deaf)
    lose_log(world, node)
    world.run_until(lambda: phase(node) is full_at)
    node.core.disk.set_room("the disk is full", world.now_ms)
    world.run(3_000)
    assert phase(node) is full_at
    is_deaf = False
    world.run_until(lambda: phase(node) is None, 4_000)
    node.core.disk.set_room("", world.now_ms)
    world.run_until(lambda: PARENT not in node.core.replica_set.registry.lost or phase(node) is not None)
    assert phase(node) is None
