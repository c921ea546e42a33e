"""Minimizes a failing scenario: fewer faults, operations and clients, and shorter faults, while the same checker fails.

This is delta debugging (Zeller and Hildebrandt, 2002) over lists. It works because faults and operations are values, and
because removing one leaves the random numbers of all others unchanged.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import TypeVar

from chaos.authored.progress import OnProgress
from chaos.authored.shrinking import shrink_list
from chaos.authored.steps import Step
from chaos.plans.aimed import Trigger
from chaos.plans.disasters import Disaster
from chaos.plans.disasters import Step as ComposedStep
from chaos.plans.privacy import Episode
from chaos.sim.run import Outcome, run
from chaos.sim.scenario import Scenario

Item = TypeVar("Item")

RUNS_MAX = 400


@dataclass(slots=True)
class ShrinkResult:
    """The result of shrinking: the smallest failing scenario found so far, its outcome, and the number of runs used."""

    scenario: Scenario
    outcome: Outcome
    runs: int


class Shrinker:
    """A delta debugger that minimizes a failing scenario by keeping each smaller variant that fails the same checker."""

    def __init__(
        self,
        scenario: Scenario,
        runs_max: int = RUNS_MAX,
        on_run: Callable[[Scenario], None] | None = None,
        on_progress: OnProgress | None = None,
    ) -> None:
        """Raises ValueError if the scenario does not fail."""
        outcome = run(scenario, on_progress=on_progress)
        if not outcome.failed:
            raise ValueError(f"seed {scenario.seed} does not fail")
        self.best = ShrinkResult(scenario, outcome, 1)
        self._runs_max = runs_max
        self._passed: list[Scenario] = []
        """Candidates that did not fail, cached because each round generates many of them again."""
        self._on_run = on_run
        self._on_progress = on_progress

    def shrink(self) -> ShrinkResult:
        """Shrink until nothing more can be left out, or `runs_max` is reached."""
        if self.best.scenario.topology is not None:
            self._fails(replace(self.best.scenario, topology=None))
        if self.best.scenario.story is not None:
            self._fails(replace(self.best.scenario, story=None))
        if self.best.scenario.crowd is not None:
            self._fails(replace(self.best.scenario, crowd=None))
        if self.best.scenario.archive is not None:
            self._fails(replace(self.best.scenario, archive=None))
        if self.best.scenario.help_desk:
            self._fails(replace(self.best.scenario, help_desk=False))
        if self.best.scenario.limits.restarted:
            self._fails(replace(self.best.scenario, limits=replace(self.best.scenario.limits, restarted=False)))
        self._fails(replace(self.best.scenario, sites=False))
        size = -1
        while size != (size := self._size()) and self.best.runs < self._runs_max:
            if self.best.scenario.aimed is not None:
                marks = self.best.outcome.marks
                self._fails(self._with_triggers([each for each in self.best.scenario.aimed.triggers if each.mark in marks]))
                self._shrink_list(self.best.scenario.aimed.triggers, self._with_triggers)
            if self.best.scenario.disasters is not None:
                self._shrink_list(self.best.scenario.disasters.disasters, self._with_disasters)
                self._shrink_list(self.best.scenario.disasters.steps, self._with_composed_steps)
            if self.best.scenario.privacy is not None:
                self._shrink_list(self.best.scenario.privacy.episodes, self._with_episodes)
            self._shrink_list(self.best.scenario.faults, lambda kept: replace(self.best.scenario, faults=tuple(kept)))
            self._shrink_list(self.best.scenario.errands, lambda kept: replace(self.best.scenario, errands=tuple(kept)))
            self._shrink_list(self.best.scenario.upgrades_ms, lambda kept: replace(self.best.scenario, upgrades_ms=tuple(kept)))
            self._shrink_list(self.best.scenario.splits_ms, lambda kept: replace(self.best.scenario, splits_ms=tuple(kept)))
            self._shrink_list(self.best.scenario.bounds, lambda kept: replace(self.best.scenario, bounds=tuple(kept)))
            self._shrink_list(self.best.scenario.rollouts, lambda kept: replace(self.best.scenario, rollouts=tuple(kept)))
            self._shrink_list(self.best.scenario.work, lambda kept: replace(self.best.scenario, work=tuple(kept)))
            if self.best.scenario.authored is not None:
                if len(self.best.outcome.taken) < len(self.best.scenario.authored.steps):
                    self._fails(self._with_steps(self.best.outcome.taken))
                self._shrink_list(self.best.scenario.authored.steps, self._with_steps)
                continue  # only parts that have names are left out, and every actor belongs to the test
            self._shorten_faults()
            self._drop_idle_clients()
        return self.best

    def _with_steps(self, kept: Sequence[Step]) -> Scenario:
        assert self.best.scenario.authored is not None
        return replace(self.best.scenario, authored=replace(self.best.scenario.authored, steps=tuple(kept)))

    def _with_triggers(self, kept: Sequence[Trigger]) -> Scenario:
        assert self.best.scenario.aimed is not None
        return replace(self.best.scenario, aimed=replace(self.best.scenario.aimed, triggers=tuple(kept)))

    def _with_disasters(self, kept: Sequence[Disaster]) -> Scenario:
        assert self.best.scenario.disasters is not None
        return replace(self.best.scenario, disasters=replace(self.best.scenario.disasters, disasters=tuple(kept)))

    def _with_composed_steps(self, kept: Sequence[ComposedStep]) -> Scenario:
        assert self.best.scenario.disasters is not None
        return replace(self.best.scenario, disasters=replace(self.best.scenario.disasters, steps=tuple(kept)))

    def _with_episodes(self, kept: Sequence[Episode]) -> Scenario:
        assert self.best.scenario.privacy is not None
        return replace(self.best.scenario, privacy=replace(self.best.scenario.privacy, episodes=tuple(kept)))

    def _size(self) -> int:
        scenario = self.best.scenario
        events = (
            scenario.faults,
            scenario.errands,
            scenario.upgrades_ms,
            scenario.splits_ms,
            scenario.bounds,
            scenario.rollouts,
            scenario.aimed.triggers if scenario.aimed is not None else (),
            scenario.disasters.disasters if scenario.disasters is not None else (),
            scenario.disasters.steps if scenario.disasters is not None else (),
            scenario.privacy.episodes if scenario.privacy is not None else (),
        )
        steps = scenario.authored.steps if scenario.authored is not None else ()
        return sum(map(len, events)) * 1_000 + len(scenario.work) + len(steps)

    def _fails(self, candidate: Scenario) -> bool:
        """Run a candidate, and keep it if the same checker fails."""
        if self.best.runs >= self._runs_max or candidate in self._passed:
            return False
        self.best.runs += 1
        outcome = run(candidate, on_progress=self._on_progress)
        failed = outcome.failed and outcome.checker == self.best.outcome.checker
        if failed:
            self.best = ShrinkResult(candidate, outcome, self.best.runs)
        else:
            self._passed.append(candidate)
        if self._on_run is not None:
            self._on_run(self.best.scenario)
        return failed

    def _shrink_list(self, items: Sequence[Item], with_items: Callable[[Sequence[Item]], Scenario]) -> None:
        shrink_list(items, lambda kept: self._fails(with_items(kept)))

    def _shorten_faults(self) -> None:
        for place in range(len(self.best.scenario.faults)):
            while True:
                faults = self.best.scenario.faults
                fault = faults[place]
                length = fault.end_ms - fault.start_ms
                if length < 50.0:
                    break
                shorter = replace(fault, end_ms=round(fault.start_ms + length / 2))
                if not self._fails(replace(self.best.scenario, faults=(*faults[:place], shorter, *faults[place + 1 :]))):
                    break

    def _drop_idle_clients(self) -> None:
        """Leave out the last clients if they have nothing to do."""
        scenario = self.best.scenario
        named = [work.client for work in scenario.work]
        named += [fault.client for fault in scenario.faults if hasattr(fault, "client")]
        needed = max(named, default=0) + 1
        if needed < scenario.clients:
            self._fails(replace(scenario, clients=needed))
