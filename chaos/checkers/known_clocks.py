"""Every node learns how wrong the clocks of its peers are, so that operators are told which one to set.

One wrong clock does not move the time of documents ahead. That could not be taken back: alarms would have rung.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from chaos.checkers.checker import WorkloadChecker
from chaos.checkers.violation import Violation
from chaos.sim.faults import ClocksAhead, WrongClock
from cluster.core.clocks import ROUND_TRIP_MS_MAX
from cluster.ids import ShardId

if TYPE_CHECKING:
    from chaos.sim.world import World

ERROR_MS_MAX: Final = ROUND_TRIP_MS_MAX
"""Half a round trip, and what the monotonic clock of a node is off by since the last heartbeat."""
OTHER_FAULTS_MS: Final = 600_000.0
"""Clocks that jump or run fast move the time by less, also if they are those of most nodes."""


class KnownClocks(WorkloadChecker):
    """See the module."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        faults = world.scenario.faults
        self._ahead_ms_max = math.inf
        if any(isinstance(fault, WrongClock) for fault in faults):
            self._ahead_ms_max = OTHER_FAULTS_MS + sum(fault.by_ms for fault in faults if isinstance(fault, ClocksAhead))

    def stamped(self, shard: ShardId, index: int, time_ms: int) -> None:
        """An entry with this time is committed."""
        if (ahead_ms := time_ms - self.world.true_wall_ms) > self._ahead_ms_max:
            raise Violation("time", f"one clock is wrong, and entry {index} of shard {shard} is {ahead_ms // 1000} s ahead")

    def behind(self) -> list[str]:
        """The clocks that a node still takes for other ones than they are. Some heartbeats may have been too slow to tell."""
        running = {node.name: node for node in self.world.running()}
        return [
            f"{node.name} takes the clock of {peer} to be {ahead_ms:.0f} ms ahead of its own"
            for node in running.values()
            for peer, ahead_ms in node.core.clocks.peers_ahead_ms().items()
            if peer in running and abs(ahead_ms - (running[peer].wall_ms - node.wall_ms)) > ERROR_MS_MAX
        ]
