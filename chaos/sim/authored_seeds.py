"""Runs an author's test in simulated clusters, one per seed. The test is in memory, or in a file that each process loads."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from chaos.authored.coverage import ChaosCoverage
from chaos.authored.loading import load_test
from chaos.authored.progress import OnProgress
from chaos.authored.report import Failure, shrunk_line
from chaos.checkers.violation import Violation
from chaos.sim.authored.plan import plan_of
from chaos.sim.run import Outcome, run
from chaos.sim.scenario import Scenario, draw_authored
from chaos.sim.shrink import Shrinker, ShrinkResult
from cluster.chaos.declaration import Declaration

SHRINK_RUNS: Final = 80


def draw_test(place: str, seed: int) -> Scenario:
    """Generate the scenario of a seed for the test at `place` (`FILE::CLASS`)."""
    return draw_authored(seed, plan_of(load_test(place), seed))


def run_seed(
    declaration: Declaration, seed: int, reached: ChaosCoverage | None = None, on_progress: OnProgress | None = None
) -> Failure | None:
    """Run one seed of a test. Returns the failure, if any, and adds the run's coverage to `reached`."""
    outcome, failure = _run(draw_authored(seed, plan_of(declaration, seed)), on_progress)
    if reached is not None:
        reached.marks.update(outcome.marks)
    return failure


def shrink(declaration: Declaration, failure: Failure, on_progress: OnProgress | None = None) -> Failure:
    """Rerun a failed seed with fewer faults and steps, and return the failure of the shortest run."""
    shortest, _ = shrink_scenario(draw_authored(failure.seed, plan_of(declaration, failure.seed)), on_progress)
    return shortest


def shrink_scenario(drawn: Scenario, on_progress: OnProgress | None) -> tuple[Failure, Scenario]:
    """Return the failure and the scenario of the shortest run that fails the same check as `drawn`."""
    shrinker = Shrinker(drawn, SHRINK_RUNS, on_progress=on_progress)
    before = _size_of(shrinker.best)
    small = shrinker.shrink()
    _, shortest = _run(small.scenario, on_progress)
    assert shortest is not None, "a scenario has only one outcome"
    return replace(shortest, shrunk=shrunk_line(before, _size_of(small), small.runs)), small.scenario


def _run(scenario: Scenario, on_progress: OnProgress | None) -> tuple[Outcome, Failure | None]:
    broken: list[Violation] = []
    outcome = run(scenario, on_violation=broken.append, on_progress=on_progress)
    if not outcome.failed:
        return outcome, None
    return outcome, failure_of(outcome, broken[0].__cause__ if broken else None)


def _size_of(result: ShrinkResult) -> tuple[int, int]:
    """Return the number of faults that had an effect, and of steps that were taken."""
    return sum(result.outcome.faults.values()), len(result.outcome.taken)


def failure_of(outcome: Outcome, cause: BaseException | None = None) -> Failure:
    """Convert the outcome of a failed run into the failure that the author sees."""
    return Failure(outcome.seed, outcome.checker, outcome.violation, outcome.document, outcome.story, cause)
