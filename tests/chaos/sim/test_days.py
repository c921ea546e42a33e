"""Tests that scenarios in which machines join, leave and fail complete under other faults and pass all checkers."""

from __future__ import annotations

import pytest

from chaos.checkers.availability import Availability, availability
from chaos.sim import days, days_batch
from chaos.sim.days import MARK_AT_END, MembershipScenario
from chaos.sim.days_batch import replay_command, run_stories, scenario_of
from chaos.sim.report import failure_lines
from chaos.sim.run import Outcome, run
from tests.seeds import first_seed, share

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("story", share(MembershipScenario, 1), ids=lambda story: story.value)
@pytest.mark.extended
def test_every_scenario_completes_despite_concurrent_faults(story: MembershipScenario) -> None:
    """`make fuzz` varies the seed and the story. Some of the ordinary seeds have a story too."""
    seed = first_seed()
    outcome = run(scenario_of(story, seed, with_faults=True))
    assert not outcome.failed, "\n".join(failure_lines(outcome, replay_command(story, seed)))
    assert outcome.marks[MARK_AT_END[story]] == 1


SMALL = 31
"""The seed of a small cluster with few clients."""


@pytest.fixture(scope="module")
def rolled() -> Outcome:
    """A rolling restart in which nothing else fails."""
    return run(scenario_of(MembershipScenario.ROLL, SMALL, with_faults=False))


@pytest.mark.extended
def test_a_rolling_restart_barely_delays_writes(rolled: Outcome) -> None:
    """A node transfers leadership before it stops, and the next one waits until all are healthy. Elections take longer."""
    assert not rolled.failed
    assert rolled.availability is not None
    assert rolled.availability.share > 0.9


@pytest.mark.extended
def test_the_unwell_scenario_fails_if_a_frozen_node_is_replaced(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(days, "FROZEN_S", 14.0)
    outcome = run(scenario_of(MembershipScenario.UNWELL, SMALL, with_faults=False))
    assert outcome.checker == "days"
    assert "all nodes are healthy, but" in outcome.violation


@pytest.mark.extended
def test_a_seed_with_a_scenario_is_reproducible(rolled: Outcome) -> None:
    assert run(scenario_of(MembershipScenario.ROLL, SMALL, with_faults=False)).trace == rolled.trace


@pytest.mark.extended
def test_scenario_results_have_stable_keys(rolled: Outcome, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(days_batch, "run", lambda scenario: rolled)
    runs: list[None] = []
    (told,) = run_stories([MembershipScenario.ROLL], range(3, 4), 1, lambda: runs.append(None))
    row = told.row()
    assert len(runs) == row["runs"] == 2
    assert row["failures"] == []
    assert row["alone"]["pause_ms_median"] == row["alone"]["pause_ms_max"] > 0
    assert 0 < row["beside_faults"]["available"] <= 1


def test_availability_is_the_longest_pause_and_the_share_of_windows_with_an_answer() -> None:
    assert availability([50, 150, 160, 900, 5_000], 0, 1_000) == Availability(740, 0.3)
    assert availability([], 0, 1_000) == Availability(1_000, 0.0)
