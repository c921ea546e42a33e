"""Checks the detection and containment of wrong clocks.

Every node learns the clock offsets of its peers, so that operators can see which clock to correct. A single wrong clock must
not advance document time, which would be irreversible because alarms would fire.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from chaos.checkers.checker import WorkloadChecker
from chaos.checkers.violation import Violation
from chaos.plans.faults import ClocksAhead, WrongClock
from cluster.ids import ShardId
from cluster.node.core.clocks import ROUND_TRIP_MS_MAX

if TYPE_CHECKING:
    from chaos.sim.world import World

ERROR_MS_MAX: Final = ROUND_TRIP_MS_MAX
"""The tolerance for a measured offset: half a round trip, plus the monotonic clock's drift since the last heartbeat."""
OTHER_FAULTS_MS: Final = 600_000.0
"""An upper bound on how far clock jumps and fast clocks advance the time, even if they affect most nodes."""


class ClockOffsetChecker(WorkloadChecker):
    """A checker that verifies that nodes measure their peers' clock offsets.

    It also checks that a single wrong clock does not advance the time that documents see.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        faults = world.scenario.faults
        self._ahead_ms_max = math.inf
        if any(isinstance(fault, WrongClock) for fault in faults):
            self._ahead_ms_max = OTHER_FAULTS_MS + sum(fault.by_ms for fault in faults if isinstance(fault, ClocksAhead))

    def stamped(self, shard: ShardId, index: int, time_ms: int) -> None:
        """Check the timestamp of a committed entry."""
        if (ahead_ms := time_ms - self.world.true_wall_ms) > self._ahead_ms_max:
            raise Violation(
                "time",
                f"only one clock is wrong, but the timestamp of entry {index} of shard {shard} is {ahead_ms // 1000} s ahead",
            )

    def behind(self) -> list[str]:
        """The clock offsets that a node still estimates wrongly. Some heartbeats may have been too slow for a measurement."""
        running = {node.name: node for node in self.world.running()}
        return [
            f"{node.name} wrongly estimates that the clock of {peer} is {ahead_ms:.0f} ms ahead of its own"
            for node in running.values()
            for peer, ahead_ms in node.core.context.clocks.peers_ahead_ms().items()
            if peer in running and abs(ahead_ms - (running[peer].wall_ms - node.wall_ms)) > ERROR_MS_MAX
        ]
