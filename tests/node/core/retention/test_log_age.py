"""Tests that the logs of idle shards are eventually truncated."""

from __future__ import annotations

import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import ShardId
from cluster.node.core.config import CoreConfig
from tests.node.core.world import World, tallies

SHARD = ShardId(1)
KEPT_MS = 3_000.0


def started() -> World:
    world, client = tallies("a", shards=1, core=CoreConfig(log_kept_ms=KEPT_MS))
    assert client.insist(Kind.SEND, "a", "add", {"amount": 3}).failure is None
    return world


def in_logs(world: World) -> list[int]:
    """How many entries each node has in its log of the shard."""
    logs = [node.core.replicas[SHARD].log for node in world.nodes.values() if node.up]
    return [log.last_index - log.snapshot.index for log in logs]


def test_an_idle_log_is_eventually_empty() -> None:
    world = started()
    world.run(KEPT_MS / 2)
    assert min(in_logs(world)) >= 2, "not before its time"
    world.run(2 * KEPT_MS)
    assert in_logs(world) == [0, 0, 0]
    for node in world.nodes.values():
        node.crash()
        node.boot()
    assert world.client(world.names[0]).insist(Kind.SEND, "a", "add", {"amount": 1}).payload == b"4"


@pytest.mark.slow
def test_logs_are_truncated_immediately_when_disk_space_is_low() -> None:
    """A full disk takes no commands, so its logs do not grow, and would never be cut for their length."""
    world, _ = tallies("a", shards=1, core=CoreConfig(log_kept_ms=1e9))
    world.run(10_000)
    assert min(in_logs(world)) >= 2
    for node in world.nodes.values():
        node.core.disk.short_of_room = True
    world.run(10_000)
    assert in_logs(world) == [0, 0, 0]


@pytest.mark.slow
def test_a_leader_keeps_what_a_missing_follower_needs() -> None:
    world = started()
    leader = world.leader("a")
    missing = next(node for node in world.nodes.values() if node is not leader)
    missing.crash()
    assert world.client(leader.name).insist(Kind.SEND, "a", "add", {"amount": 1}).payload == b"4"
    world.run(3 * KEPT_MS)
    assert leader.core.replicas[SHARD].log.last_index > leader.core.replicas[SHARD].log.snapshot.index
    missing.boot()
    world.run(3 * KEPT_MS)
    assert in_logs(world) == [0, 0, 0]
