"""Makes a gateway raise an exception while it delivers events to a session, as a bug in the gateway would.

The node must fail only that stream (`cluster.node.core.containment`). The usual checkers verify that every operation still gets
exactly one response, and that viewers catch up.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.plans.faults import SAFETY_MS
from cluster.ids import NodeId, ShardId
from cluster.node.core.containment import Containment

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

SHARE: Final = 0.2
"""Share of the ordinary seeds in which deliveries fail."""
FAILS: Final = 0.02
"""The probability that a delivery fails during the safety phase of such a seed."""


class FailedDelivery(Exception):
    """An injected exception, which is also the node's `Reporter` until it is reported. Any other exception ends the run."""

    def __init__(self, containment: Containment) -> None:
        super().__init__("an injected failure of a delivery")
        self._containment = containment
        containment.reporter = self

    def report_halt(self, shard: ShardId, cause: str, error: Exception | None) -> None:
        raise AssertionError(f"a failed delivery halted shard {shard}: {cause}")

    def connection_failed(self, peer: NodeId | None, error: Exception) -> None:
        assert error is self, "nothing else runs between the exception and its report"
        self._containment.reporter = None


class FailedDeliveries:
    """The source of the failed deliveries of one run."""

    def __init__(self, world: World) -> None:
        scenario = world.scenario
        self._world = world
        self._source = world.streams.named("failed deliveries")
        plans = (
            scenario.story,
            scenario.authored,
            scenario.aimed,
            scenario.focus,
            scenario.large,
            scenario.disasters,
            scenario.privacy,
        )
        self._is_armed = scenario.sites and all(plan is None for plan in plans) and self._source.random() < SHARE

    def strike(self, node: SimulatedNode) -> None:
        """Called before a delivery. Sometimes raises FailedDelivery."""
        world = self._world
        if self._is_armed and 0 < world.began_ms <= world.now_ms < world.began_ms + SAFETY_MS and self._source.random() < FAILS:
            world.marks["deliveries_failed"] += 1
            raise FailedDelivery(node.core.context.containment)
