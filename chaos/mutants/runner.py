"""Runs seeds against each mutant until a checker detects it or a budget of events is spent. This search is called a hunt.

A seed catches a mutant if it fails with the mutant and passes without it. A seed that fails both ways indicates a real bug: the
result lists it under `sick`, and the hunt continues. The budget counts events, so the verdict does not depend on the machine.

A mutant that names a case of `chaos/privacy/` or a cell or backlog of `chaos/runaways/` runs there instead.
"""

from __future__ import annotations

import multiprocessing
import os
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from dataclasses import asdict, dataclass, replace
from functools import lru_cache
from itertools import islice
from typing import Any, NamedTuple

from chaos.checkers.violation import Violation
from chaos.mutants import CATALOGUE
from chaos.mutants.mutant import Mutant
from chaos.privacy.matrix import Matrix
from chaos.runaways import backlog
from chaos.runaways.cells import Cell
from chaos.runaways.simulation import measure
from chaos.sim.batch import Suite
from chaos.sim.run import Outcome, run
from chaos.sim.scenario import Scenario

MUTANTS: dict[str, Mutant] = {mutant.name: mutant for mutant in CATALOGUE}
assert len(MUTANTS) == len(CATALOGUE), "two planted bugs have the same name"
EVENTS_MAX = 1_500_000
"""The budget of a hunt. No further seed starts once the runs with the mutant have simulated this many events."""
SEEDS_MAX = 300
"""The default limit on the seeds of a hunt, which allows about as many events."""
VERDICTS_KEPT = 4096
"""Seeds whose verdict without a planted bug is cached. Most bugs are caught by the same few seeds."""


@dataclass(frozen=True, slots=True)
class MutantResult:
    """The result of running simulator seeds against one mutant until a checker detects it.

    reach: a description of the scenarios.
    seeds: the number of seeds run.
    seconds: the CPU time, including the runs without the mutant.
    seed: the seed that detected the mutant, or None if it survived.
    checker, what: the checker that failed, and its message.
    sick: the seeds that also fail without the mutant.
    stumbled: the seeds that fail with the mutant, but in a checker that does not count for it.
    events: the number of events simulated with the mutant.
    sickness: how the first of the `sick` seeds fails without the mutant.
    """

    name: str
    layer: str
    story: str
    reach: str
    caught: bool
    seeds: int
    seconds: float
    seed: int | None
    checker: str
    what: str
    sick: tuple[int, ...] = ()
    stumbled: tuple[int, ...] = ()
    events: int = 0
    sickness: str = ""

    def row(self) -> dict[str, Any]:
        """The result as plain values, for JSON. The keys are stable."""
        return {**asdict(self), "seconds": round(self.seconds, 2)}


class _Trial(NamedTuple):
    """One run with a mutant.

    what: the violation; empty if the run passed.
    control: the violation of the same run without the mutant, if any.
    """

    seed: int
    checker: str
    what: str
    control: str
    events: int = 0


def hunt(name: str, first: int = 1, seeds_max: int = SEEDS_MAX) -> MutantResult:
    """Run seeds with one bug planted, until a seed fails that passes without it or the budget is spent."""
    mutant, began = MUTANTS[name], _cpu_seconds()
    reach = mutant.case or str(mutant.cell or mutant.reach.name)
    result = MutantResult(name, mutant.layer, mutant.story, reach, False, 0, 0.0, None, "", "")
    for trial in islice(_trials(mutant, first), seeds_max):
        result = replace(result, seeds=result.seeds + 1, events=result.events + trial.events)
        if trial.control:
            result = replace(result, sick=(*result.sick, trial.seed), sickness=result.sickness or trial.control)
        elif trial.what and mutant.is_detected_by(trial.checker):
            result = replace(result, caught=True, seed=trial.seed, checker=trial.checker, what=trial.what)
        elif trial.what:
            result = replace(result, stumbled=(*result.stumbled, trial.seed))
        if result.caught or result.events >= EVENTS_MAX:
            break
    return replace(result, seconds=_cpu_seconds() - began)


def _cpu_seconds() -> float:
    """The CPU time of this process and of the branches that it has forked."""
    return sum(os.times()[:4])


def _trials(mutant: Mutant, first: int) -> Iterable[_Trial]:
    if mutant.case:
        return [_try_case(mutant, first)]
    if mutant.cell is not None:
        return [_try_cell(mutant, mutant.cell, first)]
    return (_try_scenario(mutant, scenario) for scenario in mutant.reach.scenarios(first))


def _try_scenario(mutant: Mutant, scenario: Scenario) -> _Trial:
    with mutant.planted():
        outcome = run(scenario)
    assert not _raised_itself(mutant, outcome), f"the planting code of {mutant.name} raised: {outcome.violation}"
    control = control_failure(scenario.seed, mutant.reach.suite) if outcome.failed else ""
    return _Trial(scenario.seed, outcome.checker, outcome.violation, control, outcome.events)


def _try_case(mutant: Mutant, seed: int) -> _Trial:
    """One seed is enough for a privacy case, because it only chooses the secrets."""
    planted, plain = Matrix(seed), Matrix(seed)
    with mutant.planted():
        planted.run_named(mutant.case)
    plain.run_named(mutant.case)
    checker, what = next(
        ((each.checker, each.report) for each in planted.failures if mutant.is_detected_by(each.checker)), ("", "")
    )
    return _Trial(seed, checker, what, plain.failures[0].report if plain.failures else "")


def _try_cell(mutant: Mutant, cell: Cell | backlog.Backlog, seed: int) -> _Trial:
    """Cells are deterministic, so the seed is only reported."""
    with mutant.planted():
        checker, problem = _judge_cell(cell)
    _, control = _judge_cell(cell)
    return _Trial(seed, checker, problem, control)


def _judge_cell(cell: Cell | backlog.Backlog) -> tuple[str, str]:
    """Return the checker that fails and its message, which is empty if the cell passes."""
    if isinstance(cell, Cell):
        return "runaways", measure(cell, nodes=3).problem
    try:
        backlog.check(cell)
    except Violation as violation:
        return violation.checker, violation.what
    return "", ""


@lru_cache(VERDICTS_KEPT)
def control_failure(seed: int, suite: Suite) -> str:
    """How a seed fails without a mutant. Empty if it passes."""
    outcome = run(suite.draw(seed))
    return f"{outcome.checker}: {outcome.violation}" if outcome.failed else ""


def _raised_itself(mutant: Mutant, outcome: Outcome) -> bool:
    """Whether the innermost frame of an exception is in the planting code, which is then out of date."""
    return outcome.checker == "exceptions" and mutant.plant.__code__.co_filename in outcome.violation.rpartition('File "')[2]


def hunt_all(
    names: list[str], jobs: int, first: int, seeds_max: int, on_end: Callable[[MutantResult], None]
) -> list[MutantResult]:
    """Hunt each of `names`. Returns the results in that order. on_end: called with each result as soon as it is there."""
    found: dict[str, MutantResult] = {}
    for result in _hunts(names, jobs, first, seeds_max):
        found[result.name] = result
        on_end(result)
    return [found[name] for name in names]


def _hunts(names: list[str], jobs: int, first: int, seeds_max: int) -> Iterator[MutantResult]:
    if jobs <= 1:
        for name in names:
            yield hunt(name, first, seeds_max)
        return
    # New interpreters, because a forked one would inherit the threads of the progress display.
    with ProcessPoolExecutor(jobs, mp_context=multiprocessing.get_context("spawn")) as pool:
        waiting: set[Future[MutantResult]] = {pool.submit(hunt, name, first, seeds_max) for name in names}
        try:
            while waiting:
                done, waiting = wait(waiting, return_when=FIRST_COMPLETED)
                for future in done:
                    yield future.result()
        finally:
            for future in waiting:
                future.cancel()
