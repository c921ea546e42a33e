"""Tests for whole simulated clusters under faults, and for the simulator itself."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from copy import deepcopy
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from chaos.determinism.guard import AmbientAccess, sealed
from chaos.mutants.runner import MUTANTS
from chaos.sim import shrink as shrinking
from chaos.sim.batch import ORDINARY, Totals, sweep
from chaos.sim.coverage import MARKS
from chaos.sim.report import failure_lines, lines_of, summary
from chaos.sim.run import Outcome, run
from chaos.sim.scenario import Scenario, draw
from chaos.sim.shrink import Shrinker
from tests.chaos.sim.scenarios import failing, matching
from tests.seeds import first_seed

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[3]
FRESH_SEEDS_MIN, FRESH_SEEDS_MAX = 3, 60
"""They find what a change has broken outright. Rare faults need hundreds: `moot chaos sim --seeds 200`."""
RARE = {
    "elections",
    "leader_deaths_with_traffic",
    "snapshots_installed",
    "logs_compacted",
    "logs_truncated",
    "restarts",
    "moves_done",
    "leaders_slept",
    "followers_slept",
    "leaderless_slept",
    "woken_by_message",
    "woken_by_liveness",
    "woken_by_request",
    "lease_reads_served",
    "leaders_demoted_by_disk",
    "leaders_without_quorum",
    "leaders_deposed",
    "joint_configurations_left",
    "earlier_terms_committed",
    "committed_without_own_disk",
    "replaced_in_flight",
    "campaigns_called",
    "spaces_deployed_late",
    "alarms_rung",
    "asks_answered",
    "asks_closed",
    "asks_timed_out",
}
"""Marks that a sweep must reach. A mark that no seed reaches tests nothing."""
PROCESSES = 1 if "PYTEST_XDIST_WORKER" in os.environ else 2
"""With several pytest workers, other tests use the other cores."""


@dataclass(frozen=True)
class Swept:
    """A sweep, and the outcome of each of its seeds."""

    totals: Totals
    outcomes: dict[int, Outcome]


@pytest.fixture(scope="module")
def swept() -> Swept:
    """The first seeds, run once for the extended tests that look at passing runs."""
    outcomes: list[Outcome] = []
    totals = sweep(range(first_seed(), first_seed() + FRESH_SEEDS_MIN), PROCESSES, outcomes.append)
    return Swept(totals, {outcome.seed: outcome for outcome in outcomes})


@pytest.fixture(scope="module")
def first_outcome() -> Outcome:
    """The only one of these seeds for which CI has time."""
    return run(ORDINARY.scenario(first_seed()))


def test_the_first_seed_upholds_every_guarantee(first_outcome: Outcome) -> None:
    assert not first_outcome.failed, "\n".join(failure_lines(first_outcome))


@pytest.mark.extended
def test_the_first_seeds_uphold_every_guarantee(swept: Swept) -> None:
    assert not swept.totals.failures, "\n".join(failure_lines(swept.totals.failures[0]))


@pytest.mark.extended
def test_a_range_of_seeds_upholds_every_guarantee(swept: Swept) -> None:
    """Runs as many seeds as it takes to reach every mark. A failing one is printed with the command that replays it."""
    first, totals = first_seed(), deepcopy(swept.totals)
    for seed in range(first + FRESH_SEEDS_MIN, first + FRESH_SEEDS_MAX):
        if totals.failures or (set(totals.marks) >= RARE and len(totals.faults) >= 15):
            break
        totals.add(run(ORDINARY.scenario(seed)))
    told = "\n\n".join("\n".join(failure_lines(outcome)) for outcome in totals.failures[:3])
    assert not totals.failures, f"{len(totals.failures)} of {totals.seeds} seeds from {first} failed\n{told}"
    assert totals.seeds >= FRESH_SEEDS_MIN
    assert set(totals.marks) >= RARE, "seeds that go through nothing prove nothing"
    assert len(totals.faults) >= 15, "most kinds of faults took part"


@pytest.mark.extended
@pytest.mark.parametrize("offset", range(FRESH_SEEDS_MIN, 8))
def test_a_further_seed_passes(offset: int) -> None:
    outcome = run(ORDINARY.scenario(first_seed() + offset))
    assert not outcome.failed, "\n".join(failure_lines(outcome))


@pytest.mark.extended
def test_a_seed_is_reproducible(swept: Swept) -> None:
    """The digests of all events are equal, also in another process with other string hashes."""
    seeds = list(swept.outcomes)
    code = f"from chaos.sim.batch import ORDINARY, run_seeds; print([outcome.trace for outcome in run_seeds({seeds})])"
    environment = {**os.environ, "PYTHONHASHSEED": "4711", "PYTHONPATH": str(ROOT)}
    other = subprocess.run([sys.executable, "-c", code], env=environment, capture_output=True, text=True, check=True)
    own = [swept.outcomes[seed].trace for seed in seeds]
    assert len({outcome.trace for outcome in swept.outcomes.values()}) == FRESH_SEEDS_MIN, "other seeds are other runs"
    assert other.stdout.strip() == str(own)


@pytest.mark.extended
def test_removing_a_fault_leaves_the_others_unchanged(swept: Swept) -> None:
    """Or shrinking would look at another story every time."""
    scenario = max(map(draw, swept.outcomes), key=lambda each: len(each.faults))
    fewer = replace(scenario, faults=scenario.faults[1:])
    assert fewer.faults == scenario.faults[1:]
    assert fewer.work == scenario.work
    assert run(fewer).trace != swept.outcomes[scenario.seed].trace


def test_simulated_code_can_not_reach_the_real_world() -> None:
    with sealed(), pytest.raises(AmbientAccess, match="monotonic"):
        time.monotonic()
    with sealed(), pytest.raises(AmbientAccess, match="urandom"):
        os.urandom(1)
    assert time.monotonic() > 0, "and it is there again afterwards"


def verdict(scenario: Scenario, guilty: bool) -> Outcome:
    """Stands for a run that failed or passed."""
    return Outcome(scenario.seed, "broken" if guilty else "", "a checker", 0, 0.0, 0.0, "", {}, {})


def test_a_failing_seed_shrinks_to_the_smallest_failing_scenario(monkeypatch: pytest.MonkeyPatch) -> None:
    """Here a run fails if one certain fault and one certain call are in it."""
    scenario = next(matching(lambda each: len(each.faults) > 3 and len(each.work) > 200))
    fault, call = max(scenario.faults, key=lambda fault: fault.end_ms - fault.start_ms), scenario.work[len(scenario.work) // 3]

    def judged(scenario: Scenario, **_) -> Outcome:
        guilty = call in scenario.work and any(
            type(each) is type(fault) and each.start_ms == fault.start_ms for each in scenario.faults
        )
        return verdict(scenario, guilty)

    monkeypatch.setattr(shrinking, "run", judged)
    small = Shrinker(scenario).shrink()
    (left,) = small.scenario.faults
    assert (type(left), left.start_ms) == (type(fault), fault.start_ms)
    assert left.end_ms - left.start_ms < 50.0
    assert small.scenario.work == (call,)
    assert small.scenario.errands == ()
    with pytest.raises(ValueError, match="does not fail"):
        Shrinker(replace(scenario, work=()))


def test_shrinking_runs_no_scenario_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    scenario = next(matching(lambda each: len(each.faults) > 3 and len(each.work) > 200))
    calls = scenario.work[3], scenario.work[200]
    tried: list[Scenario] = []

    def judged(scenario: Scenario, **_) -> Outcome:
        assert scenario not in tried
        tried.append(scenario)
        return verdict(scenario, all(call in scenario.work for call in calls))

    monkeypatch.setattr(shrinking, "run", judged)
    assert Shrinker(scenario).shrink().scenario.work == calls


@pytest.mark.extended
def test_a_shrunk_scenario_replays_and_fails_only_with_the_bug() -> None:
    with MUTANTS["quorum_one_short"].planted():
        scenario, _ = failing(matching(lambda each: len(each.faults) > 3))
        small = Shrinker(scenario, runs_max=5).shrink()
        assert len(small.scenario.faults) < len(scenario.faults)
        assert run(small.scenario).trace == small.outcome.trace
    assert not run(small.scenario).failed


def test_a_failing_seed_reports_its_scenario_and_how_to_reproduce_it() -> None:
    with MUTANTS["quorum_one_short"].planted():
        scenario, outcome = failing(matching(lambda each: each.faults))
    lines = failure_lines(outcome)
    assert outcome.checker in lines[0]
    assert f"  replay: moot chaos sim --seed {scenario.seed}" in lines
    whole = lines_of(scenario, outcome)
    assert len(outcome.ring) == 40
    assert set(outcome.ring) <= {line.removeprefix("  ") for line in whole}


def test_events_that_no_seed_reached_are_listed(first_outcome: Outcome) -> None:
    totals = Totals()
    assert summary(totals, 1, 1.0)["marks_unmet"] == sorted(MARKS)
    totals.add(first_outcome)
    told = summary(totals, 3, 1.0)
    assert "answers" not in told["marks_unmet"]
    assert set(told["marks_unmet"]) == {mark for mark in MARKS if told["marks"][mark]["count"] == 0}


@pytest.mark.extended
def test_a_sweep_totals_its_results(swept: Swept) -> None:
    told = summary(swept.totals, 1, 1.0)
    assert told["seeds"] == FRESH_SEEDS_MIN
    assert told["events"] == sum(outcome.events for outcome in swept.outcomes.values())
    assert told["faults"] == dict(sorted(swept.totals.faults.items()))
    assert told["failures"] == []
