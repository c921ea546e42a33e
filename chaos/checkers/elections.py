"""Checks that a quiescent Raft group does not hold one of its node's limited election slots.

In a simulated run, clients wake every shard, which releases a leaked slot. With thousands of idle shards, it would stay leaked.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode


class Elections(Checker):
    """A checker that verifies that a quiescent Raft group does not count toward its node's limit on concurrent elections."""

    def turned(self, node: SimulatedNode) -> None:
        schedule = node.core._schedule
        for shard in schedule.standing:
            if shard not in schedule.ready and node.core.replicas[shard].raft.quiesced:
                raise Violation("elections", f"shard {shard} is quiescent on {node.name}, but still holds an election slot")
