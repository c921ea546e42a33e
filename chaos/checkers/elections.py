"""A node has room for only so many elections at a time, and a group that sleeps holds none of it.

Clients use all shards of a run, which wakes them and gives the room back. Nobody would do that among thousands of idle shards.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode


class Elections(Checker):
    """See the module."""

    def turned(self, node: SimulatedNode) -> None:
        schedule = node.core._schedule
        for shard in schedule.standing:
            if shard not in schedule.ready and node.core.replicas[shard].raft.asleep:
                raise Violation("elections", f"shard {shard} sleeps on {node.name}, and holds room for an election")
