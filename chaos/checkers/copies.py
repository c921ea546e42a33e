"""Checks that nodes do not report more replicas to operators than exist."""

from __future__ import annotations

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.node.admin.status import voters_by_shard
from cluster.shard.placement.tolerance import Tolerance


class ReplicaCountChecker(Checker):
    """A checker that verifies that no node reports more replicas to operators than exist.

    It runs at the end of a simulation. All replicas have caught up by then, so the checker counts each running replica as a
    full copy of its shard.
    """

    def finished(self) -> None:
        running = list(self.world.running())
        alive = [node.name for node in running]
        shards = [each.shard for each in self.world.splits.shard_map.shards]
        there = min(sum(shard in node.core.replicas for node in running) for shard in shards)
        for node in running:
            reported = Tolerance(voters_by_shard(node.core), alive).copies
            if reported > there:
                raise Violation(
                    "copies", f"{node.name} reports at least {reported} replicas of every shard, but there are only {there}"
                )
