"""Tests that simulated clusters detect a nondeterministic handler and converge to identical replicas."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest

from chaos.plans.faults import Divergence, LeaderCrash
from chaos.sim.scenario import Scenario
from cluster.ids import NodeId
from tests.chaos.sim.scenarios import matching, reaching, trimmed
from tests.seeds import share

pytestmark = pytest.mark.slow


def diverging(victim: str, *more: LeaderCrash, everywhere: bool = False, thaws: bool = False) -> Iterator[Scenario]:
    """Scenarios in which handlers see a wrong value for two seconds, on one node or on all.

    No node is down for long, because the others might then be unable to decide.
    """
    fault = Divergence(500.0, 2_500.0, NodeId(victim), everywhere)
    for scenario in matching(lambda each: each.story is None):
        yield replace(trimmed(scenario, every=2), faults=(fault, *more), thaws=thaws, placement=None)


@pytest.mark.parametrize("victim", share(["n3", "n2", "n1"], 1))
def test_a_document_that_diverges_on_one_node_is_found_and_healed(victim: str) -> None:
    outcome = reaching(diverging(victim), "heals")
    assert outcome.marks["divergences_found"] >= 3, "every node knows the report"
    assert "divergences_undecided" not in outcome.marks


@pytest.mark.extended
def test_a_document_that_diverges_is_healed_although_leaders_die() -> None:
    crashes = LeaderCrash(1_500.0, 2_000.0, 1, "applied", 0.0), LeaderCrash(2_200.0, 2_600.0, 1, "sent", 1.0)
    reaching(diverging("n2", *crashes), "divergences_found")


@pytest.mark.extended
def test_an_undecided_divergence_resumes_after_an_operator_thaws_it() -> None:
    """While handlers see wrong values, the document freezes again in its new epoch, and is thawed again."""
    crash = LeaderCrash(1_700.0, 2_100.0, 1, "applied", 0.0)
    reaching(diverging("n1", crash, everywhere=True, thaws=True), "divergences_undecided", "thaws")


@pytest.mark.extended
def test_without_an_operator_a_frozen_document_stays_frozen() -> None:
    assert not reaching(diverging("n1", everywhere=True), "divergences_undecided").marks.get("thaws")
