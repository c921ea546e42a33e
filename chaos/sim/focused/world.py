"""The world of a focused run."""

from __future__ import annotations

from chaos.checkers.equal_histories import EqualHistories
from chaos.checkers.observer import Observer
from chaos.sim.scenario import Scenario
from chaos.sim.world import World


class FocusedWorld(World):
    """A world with only the workloads and BUGGIFY sites that its seed has chosen."""

    def __init__(self, scenario: Scenario) -> None:
        assert scenario.focus is not None
        super().__init__(scenario)
        self.sites.focus_on(scenario.focus.subjects if scenario.sites else ())

    def _observers(self) -> tuple[Observer, ...]:
        for workload in (self.late_deployment, self.access_changes, self.late_repeats, self.keyless_calls):
            workload.needed = False
        return (*super()._observers(), EqualHistories(self))
