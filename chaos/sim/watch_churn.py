"""Viewers that close a watch just as their gateway loses its leader, and reopen it shortly afterwards.

The gateway fails over within milliseconds, so clients that leave at random times would almost never hit this window.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from chaos.checkers.observer import Observer
from chaos.plans.faults import SAFETY_MS
from chaos.plans.operations import ScheduledOperation
from chaos.sim.randomness import Streams
from cluster.foundation.session.operations import Kind
from cluster.ids import NodeId

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.scenario import Scenario
    from chaos.sim.world import World

SHARE: Final = 0.25
"""Share of seeds with this behavior."""
LEAVING_SHARE: Final = 0.3
"""Share of the affected watches that are closed. The others must resume at the next leader."""
AWAY_MS: Final = (0.0, 10.0, 200.0)


def is_impatient(scenario: Scenario) -> bool:
    """Whether this seed closes watches during failovers."""
    return scenario.authored is None and Streams(scenario.seed).named("impatient").random() < SHARE


class WatchChurn(Observer):
    """An observer that closes and reopens watches during leader failovers.

    It affects only those documents for which the workload itself also closes watches.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = is_impatient(world.scenario)
        self._source = world.streams.named("impatience")
        self._names = {(work.space, work.key) for work in world.scenario.work if work.kind is Kind.UNWATCH}
        self._seen_ms: dict[tuple[NodeId, int], float] = {}
        """For each gateway process: the retry time of the last watch that was considered."""

    def turned(self, node: SimulatedNode) -> None:
        waiting = node.core.clients.streams._failover._queue
        if not waiting or self.world.now_ms > self.world.began_ms + SAFETY_MS:
            return
        life = (node.name, node.generation)
        lost = [watch for watch in waiting.values() if watch.retry_ms > self._seen_ms.get(life, -math.inf)]
        if lost:
            self._seen_ms[life] = max(watch.retry_ms for watch in lost)
        for name in dict.fromkeys((watch.operation.space, watch.operation.key) for watch in lost):
            if name in self._names:
                self._leave(node, name)

    def _leave(self, gateway: SimulatedNode, name: tuple[str, str]) -> None:
        for number, client in enumerate(self.world.clients):
            watches_here = name in client.watching and client.stream is not None and client.stream.node is gateway
            if watches_here and self._source.random() < LEAVING_SHARE:
                self.world.marks["left_between_leaders"] += 1
                self.world.after(0.0, "work", ScheduledOperation(SAFETY_MS, number, Kind.UNWATCH, *name))
                self.world.after(self._source.choice(AWAY_MS), "work", ScheduledOperation(SAFETY_MS, number, Kind.WATCH, *name))
