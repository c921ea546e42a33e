"""Checks that every replica, in any role, retains its log until the size or the age of the log forbids it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.ids import NodeId, ReplicaId, ShardId

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World


class RetainedLogs(Checker):
    """A checker that fails the run if a node truncates a log before it has had any reason to.

    Runs with erasures are exempt, because their logs expire within seconds.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = world.scenario.limits.kept_entries is None and not world.scenario.erasures
        self._starts: dict[NodeId, dict[tuple[ShardId, ReplicaId, int], int]] = {}
        """Where each log started, for the nodes that have had enough space since they booted."""

    def booted(self, node: SimulatedNode) -> None:
        self._starts[node.name] = {}

    def turned(self, node: SimulatedNode) -> None:
        core = node.core
        if core.tasks.log_budget.deadline_ms < float("inf") or core.disk.short_of_room:
            self._starts.pop(node.name, None)
        if (starts := self._starts.get(node.name)) is None:
            return
        for replica in core.replicas.values():
            start = replica.log.snapshot.index
            before = starts.setdefault((replica.id, replica.replica, replica.cache.generation), start)
            if start > max(before, 1, replica.log_size.skipped) and not replica.cache.purged.floors:
                raise Violation("log retention", f"{node.name} needlessly truncated shard {replica.id} up to entry {start}")
