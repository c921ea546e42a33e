"""Checks that members never count a router as a node, serve every running router, and retain nothing of one that is gone."""

from __future__ import annotations

import gc
from collections import deque
from collections.abc import Set
from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.foundation.import_alias import PACKAGE
from cluster.ids import is_router
from cluster.node.core.placement.callers import CallerSampler
from cluster.shard.accounting.traces import Traces
from cluster.shard.messages.placement import ShardState
from cluster.shard.placement.view import ShardReport
from cluster.shard.replica import ShardReplica

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

_CONTAINERS = (dict, list, tuple, set, frozenset, deque)
_SKIPPED = (ShardReplica, Traces, CallerSampler)
"""`chaos.checkers.orphans` checks the replicas. Traces and the samples of a shard's callers are bounded records of the past."""


class Routers(Checker):
    """A checker that verifies that routers leave no trace in the members of a cluster."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = world.scenario.routers > 0

    def turned(self, node: SimulatedNode) -> None:
        core = node.core
        for peer in (*core.peers, *core.connected, *core.context.clocks.peers_ahead_ms()):
            if is_router(peer):
                raise Violation("routers", f"{node.name} counts the router {peer} as a node")

    def behind(self) -> list[str]:
        running = {router.name for router in self.world.routers.current.values()}
        return [
            f"{node.name} serves the routers {sorted(node.core.network.routers.attached)} instead of {sorted(running)}"
            for node in self.world.running()
            if not running == node.core.network.routers.connected == node.core.network.routers.attached.keys()
        ]

    def finished(self) -> None:
        gone = {name for name, router in self.world.routers.processes.items() if not router.up}
        for node in self.world.running():
            if holder := holder_of(node.core, gone):
                raise Violation("routers", f"{node.name} still refers to a router that is gone, in {holder}")


def holder_of(root: object, names: Set[str]) -> str:
    """Return the class of a Moot object that is reachable from `root` and refers to one of `names`, or "" if there is none."""
    seen, pending = {id(root)}, [(root, type(root).__name__)]
    while pending:
        value, owner = pending.pop()
        if isinstance(value, ShardState | ShardReport):
            seen.add(id(value.callers))  # a copy of the leader's sample
        for each in (*value, *value.values()) if isinstance(value, dict) else gc.get_referents(value):
            if type(each) is str and each in names:
                return owner
            own = type(each).__module__.startswith(f"{PACKAGE}.")
            if id(each) not in seen and (own or isinstance(each, _CONTAINERS)) and not isinstance(each, _SKIPPED):
                seen.add(id(each))
                pending.append((each, type(each).__name__ if own else owner))
    return ""
