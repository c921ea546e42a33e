"""Helpers for moving replicas in a simulated cluster."""

from __future__ import annotations

import contextlib
from collections.abc import Callable

from cluster.errors import RetryableError
from cluster.ids import NodeId, ReplicaId, ShardId
from cluster.shard.placement.move import Action, ConfigurationStatus, Step
from cluster.shard.replica import ShardReplica
from tests.node.core.actors import Actor, Writer, settle, written_once
from tests.node.core.world import SimulatedNode, World, tallies

SHARD = ShardId(1)
KEY = "a"
"""A document of SHARD, wherever that is."""


def started(nodes: int = 4, **more: object) -> World:
    """Four nodes and one shard, on the first three of them."""
    world, _ = tallies(KEY, nodes=nodes, shards=1, **more)
    return world


def leader_of(world: World) -> SimulatedNode:
    """The serving leader with the highest term. Runs until there is one."""
    world.run_until(lambda: any(node.core.replicas[SHARD].serves for node in world.holders(SHARD)))
    leading = [node for node in world.holders(SHARD) if node.core.replicas[SHARD].serves]
    return max(leading, key=lambda node: node.core.replicas[SHARD].raft.term)


def replica_at(world: World, name: str) -> ShardReplica:
    return world.nodes[NodeId(name)].core.replicas[SHARD]


def followers(world: World) -> list[str]:
    leader = leader_of(world)
    return [node.name for node in world.holders(SHARD) if node is not leader]


def status(world: World) -> ConfigurationStatus:
    found = leader_of(world).core.replica_set.changes.status(SHARD)
    assert found is not None
    return found


def holders(world: World) -> list[str]:
    return [node.name for node in world.holders(SHARD)]


def step_of(world: World, leaving: str | None, joining: str | None, shard: ShardId = SHARD) -> Step | None:
    """Take one step of a move at the leader; None if there is no leader."""
    old, new = (NodeId(name) if name is not None else None for name in (leaving, joining))
    for node in world.holders(shard):
        if node.core.replicas[shard].leads:
            with contextlib.suppress(RetryableError):
                return node.core.replica_set.changes.move_step(shard, old, new, world.now_ms)
    return None


def move(
    world: World,
    leaving: str | None,
    joining: str | None,
    actors: list[Actor] | None = None,
    on_step: Callable[[Step], None] = lambda step: None,
    within_ms: float = 60_000,
    shard: ShardId = SHARD,
) -> list[Step]:
    """Complete a move while `actors` work. Returns the steps that it took."""
    steps: list[Step] = []
    ends_ms = world.now_ms + within_ms
    while world.now_ms < ends_ms:
        step = step_of(world, leaving, joining, shard)
        if step is not None:
            steps.append(step)
            if step.action is Action.DONE:
                return steps
            on_step(step)
        for _ in range(5):
            for actor in actors or []:
                actor.step()
            world.run(2)
    raise AssertionError(f"the move does not end: {steps[-5:]}")


def finish(world: World, writers: list[Writer], members: int = 3) -> None:
    """Repair all faults. Then everything is written once and in order, replicas agree, and only members hold the shard."""
    world.boot_all()
    world.mend()
    settle(world, writers, lambda: all(writer.done for writer in writers), 20_000)
    world.run_until(lambda: settled(world, members))
    written_once(world, writers, KEY)
    world.run_until(lambda: len(set(world.records(KEY))) == 1)


def settled(world: World, members: int) -> bool:
    """Whether exactly the members of the newest configuration hold the shard, and every node's map names them."""
    now = status(world)
    places = {(member.replica, member.node) for member in now.members}
    held: set[tuple[ReplicaId, NodeId]] = {
        (node.core.replicas[SHARD].replica, node.name) for node in world.nodes.values() if SHARD in node.core.replicas
    }
    maps = [node.core.routing.map.shard(SHARD).replicas for node in world.nodes.values()]
    named = [{(place.replica, place.node) for place in replicas} for replicas in maps]
    return len(places) == members and held == places and not now.learners and all(each == places for each in named)
