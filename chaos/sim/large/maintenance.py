"""A phase in which an operator puts a host into maintenance, and powers it off until it counts as dead.

The host must hand over its leaderships first, every shard must accept writes without it, and its replicas must not be rebuilt.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from types import SimpleNamespace
from typing import TYPE_CHECKING, Final, cast

from chaos.checkers.violation import Violation
from chaos.plans.operations import ScheduledOperation
from chaos.sim.node import SimulatedNode
from cluster.errors import Unavailable
from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.node.admin.context import AdminContext
from cluster.node.admin.leader_messages import SetMaintenanceRequest
from cluster.node.admin.maintenance import DURATION_MS_MAX, RETRY_AFTER_MS, set_maintenance_as_leader
from cluster.shard.replica import ShardReplica

if TYPE_CHECKING:
    from chaos.plans.large import LargePlan
    from chaos.sim.world import World

CHECKER: Final = "maintenance"
WITHIN_MS: Final = 30_000.0
"""The deadline for each step."""
REBUILD_MS: Final = 3_000.0
"""Long enough for the controller to replace a replica once it is allowed to."""


def maintain_host(world: World, plan: LargePlan) -> None:
    """Take the host `plan.maintained` through maintenance. The cluster must have converged."""
    names = [each.node for each in plan.members if each.host == plan.maintained]
    _set_maintenance(world, plan.maintained, DURATION_MS_MAX)

    def handed_over() -> bool:
        return len({each.id for each in _leaders(world) if each.node not in names}) == len(world.splits.shard_map.shards)

    _await(world, handed_over, "the host has not handed over its leaderships")
    held = _replicas_on(world, names)
    for name in names:
        world.note("dies", name, "for maintenance")
        world.nodes[name].kill(0.0, host_down=True)
    _write_to_every_shard(world)
    survivors = [node.membership for node in world.running() if node.membership is not None]
    _await(world, lambda: all(each.holds_dead(name) for each in survivors for name in names), "the host does not count as dead")
    world.run_until(world.now_ms + plan.rules.dead_after_ms + REBUILD_MS)
    _await(world, lambda: handed_over() and not world.history.open, "a shard is unavailable without the host")
    if replaced := held - _replicas_on(world, names):
        shard, name = min(replaced)
        raise Violation(CHECKER, f"the replica of shard {shard} on {name} was replaced during maintenance")
    for name in names:
        world.nodes[name].restart()
    _set_maintenance(world, plan.maintained, 0)
    world.marks["hosts_maintained"] += 1


def _await(world: World, holds: Callable[[], bool], otherwise: str) -> None:
    if not world.run_until(world.now_ms + WITHIN_MS, holds):
        raise Violation(CHECKER, f"after {WITHIN_MS:.0f} ms, {otherwise}")


def _leaders(world: World) -> list[ShardReplica]:
    return [replica for node in world.running() for replica in node.core.replicas.values() if replica.serves]


def _replicas_on(world: World, names: list[NodeId]) -> set[tuple[ShardId, NodeId]]:
    return {(each.id, node) for each in _leaders(world) for _, node in each.raft.configuration.places if node in names}


def _write_to_every_shard(world: World) -> None:
    shard_map = world.splits.shard_map
    for each in shard_map.shards[1:]:
        key = next(key for key in map("maintained{}".format, count()) if shard_map.shard_of("ledger", key) == each.shard)
        world.after(
            0.0,
            "work",
            ScheduledOperation(0.0, each.shard % len(world.clients), Kind.CREATE, "ledger", key, "", b'{"first":0}'),
        )


def _set_maintenance(world: World, host: str, duration_ms: int) -> None:
    node = next(world.nodes[each.node] for each in _leaders(world) if each.id == SYSTEM_SHARD)
    assert node.membership is not None
    call = node.membership.loop.begin(_insist(node, SetMaintenanceRequest(duration_ms=duration_ms, host=host)))
    _await(world, call.done, f"SetMaintenance has not succeeded for {host}")


async def _insist(node: SimulatedNode, request: SetMaintenanceRequest) -> None:
    """Repeat the request on the leader of the system shard until no shard blocks it."""
    assert node.membership is not None
    context = SimpleNamespace(
        core=node.core,
        system_document=node.membership.system_document,
        nodes=node.membership.members.node_statuses,
        wall_ms=lambda: node.wall_ms,
    )
    while True:
        with suppress(Unavailable):
            if not (await set_maintenance_as_leader(cast(AdminContext, context), request)).blockers:
                return
        await asyncio.sleep(RETRY_AFTER_MS / 1000)
