"""Runs an author's test in simulated clusters, one per seed. The test is in memory, or in a file that each process loads."""

from __future__ import annotations

from chaos.authored.coverage import ChaosCoverage
from chaos.authored.loading import load_test
from chaos.authored.report import Failure
from chaos.checkers.violation import Violation
from chaos.sim.authored import note_reached, plan_of
from chaos.sim.run import Outcome, run
from chaos.sim.scenario import Scenario, draw_authored
from cluster.chaos.declaration import Declaration


def draw_test(place: str, seed: int) -> Scenario:
    """Generate the scenario of a seed for the test at `place` (`FILE::CLASS`)."""
    return draw_authored(seed, plan_of(load_test(place), seed))


def run_seed(declaration: Declaration, seed: int, reached: ChaosCoverage | None = None) -> Failure | None:
    """Run one seed of a test. Returns the failure, if any, and adds the run's coverage to `reached`."""
    broken: list[Violation] = []
    outcome = run(draw_authored(seed, plan_of(declaration, seed)), on_violation=broken.append)
    if reached is not None:
        note_reached(outcome.marks, reached)
    return failure_of(outcome, broken[0].__cause__ if broken else None) if outcome.failed else None


def failure_of(outcome: Outcome, cause: BaseException | None = None) -> Failure:
    """Convert the outcome of a failed run into the failure that the author sees."""
    return Failure(outcome.seed, outcome.checker, outcome.violation, outcome.document, outcome.story, cause)
