"""Runs each membership scenario of `chaos.sim.days` with many seeds: alone, to show its own cost, and with other faults."""

from __future__ import annotations

import multiprocessing
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, field, replace
from statistics import median
from typing import Any

from chaos.checkers.availability import Availability
from chaos.sim.days import DEPLOY_PHASES, MEANING, MembershipScenario, draw_story
from chaos.sim.randomness import Streams
from chaos.sim.run import Outcome, run
from chaos.sim.scenario import Scenario, draw

PHASES = {
    MembershipScenario.GROW: 5,
    MembershipScenario.REPLACE: 4,
    MembershipScenario.ZONE: 4,
    MembershipScenario.ROLL: 2,
    MembershipScenario.UNWELL: 4,
    MembershipScenario.STOLEN: 5,
    MembershipScenario.DEPLOY: DEPLOY_PHASES,
    MembershipScenario.RENEW: 2,
}
"""The duration of each scenario without other faults, in multiples of SAFETY_MS."""


@dataclass(slots=True)
class MembershipResults:
    """The availability measurements and failures of one membership scenario over many seeds.

    alone: the results of runs without other faults.
    beside_faults: the results of runs with other faults.
    """

    story: MembershipScenario
    alone: list[Availability] = field(default_factory=list)
    beside_faults: list[Availability] = field(default_factory=list)
    failures: list[Outcome] = field(default_factory=list)

    def add(self, outcome: Outcome, *, with_faults: bool) -> None:
        if outcome.failed:
            self.failures.append(outcome)
        if outcome.availability is not None:
            (self.beside_faults if with_faults else self.alone).append(outcome.availability)

    def row(self) -> dict[str, Any]:
        """The results as one value with stable keys."""
        return {
            "story": self.story.value,
            "what": MEANING[self.story],
            "runs": len(self.alone) + len(self.beside_faults) + len(self.failures),
            "alone": figures(self.alone),
            "beside_faults": figures(self.beside_faults),
            "failures": [
                {
                    "seed": each.seed,
                    "checker": each.checker,
                    "what": each.violation,
                    "replay": replay_command(self.story, each.seed),
                }
                for each in self.failures
            ],
        }


def figures(found: list[Availability]) -> dict[str, Any]:
    """Summarize the longest write outages and the share of available time windows. Values are None without runs."""
    if not found:
        return {"pause_ms_median": None, "pause_ms_max": None, "available": None}
    pauses = [each.pause_ms for each in found]
    shares = [each.share for each in found]
    return {
        "pause_ms_median": round(median(pauses)),
        "pause_ms_max": round(max(pauses)),
        "available": round(sum(shares) / len(shares), 4),
    }


def scenario_of(story: MembershipScenario, seed: int, *, with_faults: bool) -> Scenario:
    """The simulator scenario for a seed and a membership scenario. with_faults: whether to keep the seed's other faults."""
    plan = draw_story(Streams(seed), story)
    assert plan is not None
    scenario = draw(seed, replace(plan, phases=PHASES[story]))
    return scenario if with_faults else replace(scenario, faults=(), errands=())


def replay_command(story: MembershipScenario, seed: int) -> str:
    """The command that replays a membership scenario with a seed."""
    return f"moot chaos days --story {story.value} --first {seed} --seeds 1"


def run_stories(
    stories: list[MembershipScenario], seeds: range, jobs: int, on_run: Callable[[], None]
) -> list[MembershipResults]:
    """Run each membership scenario with each seed, without and with other faults. on_run: called after each run."""
    runs = [(story, with_faults, seed) for story in stories for seed in seeds for with_faults in (False, True)]
    results = {story: MembershipResults(story) for story in stories}
    scenarios = [scenario_of(story, seed, with_faults=with_faults) for story, with_faults, seed in runs]
    for (story, with_faults, _), outcome in zip(runs, _outcomes(scenarios, jobs), strict=True):
        results[story].add(outcome, with_faults=with_faults)
        on_run()
    return list(results.values())


def _outcomes(scenarios: list[Scenario], jobs: int) -> Iterator[Outcome]:
    if jobs <= 1:
        yield from map(run, scenarios)
        return
    with ProcessPoolExecutor(jobs, mp_context=multiprocessing.get_context("spawn")) as pool:
        yield from pool.map(run, scenarios)
