"""Base classes of checkers. `chaos.checkers.observer` defines the events that they receive."""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.observer import Observer

if TYPE_CHECKING:
    from chaos.sim.world import World


class Checker(Observer):
    """An observer of one simulated run that raises `Violation` if an invariant is violated. It never modifies the cluster."""


class WorkloadChecker(Checker):
    """A checker for the simulator's built-in documents.

    It is disabled when the simulator runs a document author's chaos test, because that test's spaces may have the same names as
    the built-in ones.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = world.scenario.authored is None
