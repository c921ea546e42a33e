"""Runs an author's test in simulated clusters, one per seed. The test is in memory, or in a file that each process loads."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from chaos.authored.coverage import ChaosCoverage
from chaos.authored.loading import load_test
from chaos.authored.progress import OnProgress
from chaos.authored.report import Failure, shrunk_line
from chaos.checkers.violation import Violation
from chaos.sim.authored import plan_of
from chaos.sim.run import Outcome, run
from chaos.sim.scenario import Scenario, draw_authored
from chaos.sim.shrink import Shrinker
from cluster.chaos.declaration import Declaration

SHRINK_RUNS: Final = 80


def draw_test(place: str, seed: int) -> Scenario:
    """Generate the scenario of a seed for the test at `place` (`FILE::CLASS`)."""
    return draw_authored(seed, plan_of(load_test(place), seed))


def run_seed(
    declaration: Declaration, seed: int, reached: ChaosCoverage | None = None, on_progress: OnProgress | None = None
) -> Failure | None:
    """Run one seed of a test. Returns the failure, if any, and adds the run's coverage to `reached`."""
    broken: list[Violation] = []
    outcome = run(draw_authored(seed, plan_of(declaration, seed)), on_violation=broken.append)
    if reached is not None:
        reached.marks.update(outcome.marks)
    return failure_of(outcome, broken[0].__cause__ if broken else None) if outcome.failed else None


def shrink(declaration: Declaration, failure: Failure, on_progress: OnProgress | None = None) -> Failure:
    """Rerun a failed seed with fewer faults and steps, and return the failure of the shortest run."""
    drawn = draw_authored(failure.seed, plan_of(declaration, failure.seed))
    small = Shrinker(drawn, SHRINK_RUNS).shrink()
    broken: list[Violation] = []
    outcome = run(small.scenario, on_violation=broken.append)
    shortest = failure_of(outcome, broken[0].__cause__ if broken else None)
    return replace(shortest, shrunk=shrunk_line(_size_of(drawn), _size_of(small.scenario), small.runs))


def _size_of(scenario: Scenario) -> tuple[int, int]:
    assert scenario.authored is not None, "only an author's test has steps"
    return len(scenario.faults), len(scenario.authored.steps)


def failure_of(outcome: Outcome, cause: BaseException | None = None) -> Failure:
    """Convert the outcome of a failed run into the failure that the author sees."""
    return Failure(outcome.seed, outcome.checker, outcome.violation, outcome.document, outcome.story, cause)
