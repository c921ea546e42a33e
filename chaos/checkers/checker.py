"""The bases of checkers. `chaos.sim.observer` has the events that they hear of."""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.sim.observer import Observer

if TYPE_CHECKING:
    from chaos.sim.world import World


class Checker(Observer):
    """Checks one run. It raises Violation if a promise is broken, and does not change the state of the cluster."""


class WorkloadChecker(Checker):
    """Knows what the simulator's own documents should do. An author's test does without it: its spaces may have their names."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = world.scenario.authored is None
