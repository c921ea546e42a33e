"""Tests for a snapshot that skips a split, and so deletes the receiver's copy of the child's documents."""

from __future__ import annotations

import pytest

from cluster.core.node_metadata import Phase
from cluster.session.operations import Kind
from cluster.shard.messages.ready import CopyReply
from tests.core.replicas.test_splits import AT, CHILD, PARENT, STAYS, ignore, split, started
from tests.core.world import SHORT_LOGS, SimulatedNode, World

pytestmark = pytest.mark.slow


def returned(*, is_confirmed: bool) -> tuple[World, SimulatedNode]:
    """Restart a follower that has missed a split and needs a snapshot."""
    world, client = started(compaction=SHORT_LOGS)
    client.decide("require", protocol=4)
    late = next(node for node in world.others(world.leader_of(PARENT)) if node is not client.node)
    late.crash()
    split(world)
    for amount in range(60):
        assert client.insist(Kind.SEND, STAYS, "add", {"amount": amount}).failure is None
    late.boot()
    if not is_confirmed:
        ignore(late, CopyReply, lambda _: True)
    return world, late


def is_narrowed(node: SimulatedNode) -> bool:
    return PARENT in node.core.replicas and node.core.replicas[PARENT].cache.interval[1] == AT


def phase(node: SimulatedNode) -> Phase | None:
    aside = node.core._held.aside.get(PARENT)
    return None if aside is None else aside.phase


def test_a_follower_makes_no_copy_if_the_child_is_healthy() -> None:
    world, late = returned(is_confirmed=True)
    world.run_until(lambda: is_narrowed(late) or phase(late) is not None, 3_000)
    assert phase(late) is None


def test_a_reserve_is_kept_until_the_child_confirms_its_copies() -> None:
    world, late = returned(is_confirmed=False)
    world.run_until(lambda: is_narrowed(late), 8_000)
    world.run_until(lambda: CHILD in late.core.replicas)
    world.run(3_000)
    assert phase(late) is Phase.ASIDE
    late.crash(lose_unsynced=False)
    late.boot()
    world.run_until(lambda: phase(late) is None, 4_000)


@pytest.mark.parametrize("full_at", [Phase.LEAVING, Phase.ASIDE])
def test_a_copy_that_fills_the_disk_makes_way_for_the_snapshot(full_at: Phase) -> None:
    world, late = returned(is_confirmed=True)
    is_deaf = True
    ignore(late, CopyReply, lambda _: is_deaf)
    world.run_until(lambda: phase(late) is full_at)
    late.core.set_room("the disk is full", world.now_ms)
    is_deaf = full_at is Phase.LEAVING
    world.run_until(lambda: phase(late) is None and PARENT in late.core.replicas, 4_000)
    late.core.set_room("", world.now_ms)
    world.run(5_000)
    assert phase(late) is None
    assert is_narrowed(late) != is_deaf
    is_deaf = False
    world.run_until(lambda: is_narrowed(late), 4_000)
