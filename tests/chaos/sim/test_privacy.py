"""Tests for noninterference: a viewer cannot distinguish two runs, and the comparison detects leaks.

`make fuzz` runs fresh seeds.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from itertools import count

import pytest

from chaos.checkers.noninterference import Noninterference, Transcript
from chaos.checkers.violation import Violation
from chaos.plans.privacy import CONTROL_SPACE, Circumstance, Episode, Interruption
from chaos.sim.batch import PRIVACY
from chaos.sim.privacy.actions import ACTIONS, write
from chaos.sim.privacy.model import hidden_steps
from chaos.sim.report import failure_lines
from chaos.sim.run import Outcome, run
from chaos.sim.scenario import Scenario
from cluster.foundation.session.operations import Reply
from tests.seeds import first_seed, fuzz_seed, share


def only(scenario: Scenario, keeps: Callable[[Episode], bool]) -> Scenario:
    """The scenario with fewer episodes."""
    assert scenario.privacy is not None
    return replace(scenario, privacy=replace(scenario.privacy, episodes=tuple(filter(keeps, scenario.privacy.episodes))))


def quiet(seed: int, keeps: Callable[[Episode], bool]) -> Scenario:
    """The scenario of a seed, with fewer episodes and without random faults."""
    return replace(only(PRIVACY.draw(seed), keeps), faults=(), sites=False)


def passing(scenario: Scenario) -> Outcome:
    outcome = run(scenario)
    assert not outcome.failed, "\n".join(failure_lines(outcome, suite=PRIVACY))
    return outcome


@pytest.mark.slow
def test_no_action_leaks_in_any_circumstance():
    marks = passing(quiet(5, lambda episode: True)).marks
    assert {f"{action}/{circumstance}" for action in ACTIONS for circumstance in Circumstance} <= marks.keys()


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "interruption"), share(list(enumerate(Interruption, 1)), 2))
def test_no_action_leaks_across_an_interruption(seed, interruption):
    """A split leaves some documents behind, so it needs more of them."""
    played = [Circumstance.RESUMES_IN_A_BATCH, *[Circumstance.RESUMES_ALONE] * (interruption is Interruption.SPLIT)]
    marks = passing(quiet(seed, lambda episode: episode.circumstance in played)).marks
    assert {f"{action}/{interruption}" for action in ACTIONS} <= marks.keys()


@pytest.mark.slow
def test_random_faults_cause_no_leak():
    """A gating run has time for only one action."""
    scenario = next(each for each in map(PRIVACY.draw, count(first_seed())) if each.faults)
    passing(scenario if fuzz_seed() is not None else only(scenario, lambda episode: episode.action == "closed_gate"))


def test_the_model_hides_a_value_only_if_no_position_shows_it():
    hide, secret, erase, show = ACTIONS["hidden_field"].steps
    close, *_, reopen = ACTIONS["closed_gate"].steps
    assert hidden_steps([hide, secret, erase, show]) == {1}
    assert hidden_steps([close, secret, erase, reopen]) == {1}
    assert hidden_steps([hide, secret, show, erase]) == set()
    assert hidden_steps([secret, hide, erase, show]) == set()
    assert hidden_steps([close, write("poster")]) == set()


def transcript(hidden: bytes, shown: bytes, at_ms: float = 1.0) -> Transcript:
    made = Transcript()
    made.add(("room", "a"), at_ms, Reply(1, payload=hidden))
    made.add((CONTROL_SPACE, "a"), 2.0, Reply(2, payload=shown))
    return made


@pytest.mark.parametrize(
    ("variant", "later", "checker"),
    [
        pytest.param(1, transcript(b"other", b"other"), "noninterference", id="other bytes"),
        pytest.param(1, transcript(b"same", b"other", at_ms=1.5), "noninterference", id="another time"),
        pytest.param(1, Transcript(), "noninterference", id="a missing reply"),
        pytest.param(1, transcript(b"same", b"same"), "controls", id="a shown value makes no difference"),
        pytest.param(0, transcript(b"same", b"other"), "determinism", id="two runs of the same world differ"),
    ],
)
def test_the_checker_rejects_invalid_runs(variant, later, checker):
    comparison = Noninterference()
    comparison.judge(0, transcript(b"same", b"same"))
    with pytest.raises(Violation) as raised:
        comparison.judge(variant, later)
    assert raised.value.checker == checker
