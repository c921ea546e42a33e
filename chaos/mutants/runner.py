"""Runs the simulator against each mutant, and counts the seeds until a checker detects it. This search is called a hunt.

A seed catches a mutant if it passes without the mutant and, with it, fails in one of the expected checkers
(`expected_checkers.py`). A seed that also fails without the mutant indicates a real bug: the result lists it under `sick`, and
the hunt continues.

Seeds run in order. Seeds that cannot expose the mutant (`Mutant.reach`) are skipped and not counted. A mutant with a recorded
privacy case (`Mutant.case`) is run against that case on `simulate()` instead, and one with a cell of `chaos/runaways/` against
that cell.
"""

from __future__ import annotations

import multiprocessing
import time
from collections.abc import Callable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from dataclasses import asdict, dataclass
from functools import lru_cache
from itertools import islice
from typing import Any

from chaos.mutants import CATALOGUE
from chaos.mutants.expected_checkers import MEANT
from chaos.mutants.mutant import Mutant
from chaos.privacy.matrix import Matrix
from chaos.runaways.cells import Cell
from chaos.runaways.simulation import measure
from chaos.sim.batch import Suite
from chaos.sim.run import Outcome, run
from chaos.sim.scenario import Scenario

MUTANTS: dict[str, Mutant] = {mutant.name: mutant for mutant in CATALOGUE}
assert len(MUTANTS) == len(CATALOGUE), "two planted bugs have the same name"
SEEDS_MAX = 300
"""A bug counts as missed after this many seeds."""
DRAWN_PER_SEED_MAX = 100
"""Scenarios drawn for each seed that is to be run. So at least one seed in this many must have what a bug needs."""
VERDICTS_KEPT = 4096
"""Seeds whose verdict without a planted bug is cached. Most bugs are caught by the same few seeds."""


@dataclass(frozen=True, slots=True)
class MutantResult:
    """The result of running simulator seeds against one mutant until a checker detects it.

    reach: the name of the seed filter; empty if all seeds were eligible.
    seeds: the number of seeds run.
    seconds: the CPU time, including the runs without the mutant.
    seed: the seed that detected the mutant, or None if it survived.
    checker, what: the checker that failed, and its message.
    sick: the seeds that also fail without the mutant.
    stumbled: the seeds that fail with the mutant, but in a checker that is not expected to detect this mutant.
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

    def row(self) -> dict[str, Any]:
        """The result as plain values, for JSON. The keys are stable."""
        return {**asdict(self), "seconds": round(self.seconds, 2)}


def hunt(name: str, first: int = 1, seeds_max: int = SEEDS_MAX) -> MutantResult:
    """Run seeds with one bug planted until a seed fails that passes without it."""
    mutant = MUTANTS[name]
    if mutant.case:
        return _hunt_in_case(mutant, first)
    if mutant.cell is not None:
        return _hunt_in_cell(mutant, mutant.cell, first)
    named = (name, mutant.layer, mutant.story, mutant.reach.name)
    began = time.process_time()
    sick: list[int] = []
    stumbled: list[int] = []
    seeds = 0
    for scenario in islice(_reaching(mutant, first, seeds_max), seeds_max):
        seeds += 1
        with mutant.planted():
            outcome = run(scenario)
        assert not _raised_itself(mutant, outcome), f"the planting code of {name} raised: {outcome.violation}"
        if not outcome.failed:
            continue
        seed = scenario.seed
        if fails_by_itself(seed, mutant.reach.suite):
            sick.append(seed)
            continue
        if outcome.checker not in ((mutant.checker,) if mutant.checker else MEANT[mutant.layer]):
            stumbled.append(seed)
            continue
        taken_s = time.process_time() - began
        return MutantResult(
            *named, True, seeds, taken_s, seed, outcome.checker, outcome.violation, tuple(sick), tuple(stumbled)
        )
    return MutantResult(*named, False, seeds, time.process_time() - began, None, "", "", tuple(sick), tuple(stumbled))


def _hunt_in_case(mutant: Mutant, seed: int) -> MutantResult:
    """Run the recorded case of a bug. One seed is enough, because it only chooses the secrets."""
    began = time.process_time()
    planted, plain = Matrix(seed), Matrix(seed)
    with mutant.planted():
        planted.run_named(mutant.case)
    plain.run_named(mutant.case)
    named, taken_s = (mutant.name, mutant.layer, mutant.story, mutant.case), time.process_time() - began
    found = next((failure for failure in planted.failures if failure.checker in MEANT[mutant.layer]), None)
    if found is None or plain.failures:
        return MutantResult(*named, False, 1, taken_s, None, "", "", sick=(seed,) * bool(plain.failures))
    return MutantResult(*named, True, 1, taken_s, seed, found.checker, found.report)


def _hunt_in_cell(mutant: Mutant, cell: Cell, seed: int) -> MutantResult:
    """Run the recorded cell of a bug. Cells are deterministic, so the seed is only reported."""
    began = time.process_time()
    with mutant.planted():
        problem = measure(cell, nodes=3).problem
    is_sick = bool(measure(cell, nodes=3).problem)
    named, taken_s = (mutant.name, mutant.layer, mutant.story, str(cell)), time.process_time() - began
    if is_sick or not problem:
        return MutantResult(*named, False, 1, taken_s, None, "", "", sick=(seed,) * is_sick)
    return MutantResult(*named, True, 1, taken_s, seed, MEANT[mutant.layer][0], problem)


def _reaching(mutant: Mutant, first: int, seeds_max: int) -> Iterator[Scenario]:
    """The scenarios of the seeds from `first` on in which the bug can show. `Reach.first` takes precedence."""
    if mutant.reach.first is not None:
        first = mutant.reach.first
    return filter(mutant.reach.reaches, map(mutant.reach.suite.draw, range(first, first + DRAWN_PER_SEED_MAX * seeds_max)))


@lru_cache(VERDICTS_KEPT)
def fails_by_itself(seed: int, suite: Suite) -> bool:
    """Whether a seed fails without a planted bug."""
    return run(suite.draw(seed)).failed


def _raised_itself(mutant: Mutant, outcome: Outcome) -> bool:
    """Whether the planting code itself raised. Every seed would catch such a bug."""
    return outcome.checker == "exceptions" and mutant.plant.__code__.co_filename in outcome.violation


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
