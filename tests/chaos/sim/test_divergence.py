"""Tests that simulated clusters detect a nondeterministic handler and converge to identical replicas."""

from __future__ import annotations

from dataclasses import replace

import pytest

from chaos.plans.faults import Divergence, LeaderCrash
from chaos.sim.report import failure_lines
from chaos.sim.run import Outcome, run
from chaos.sim.scenario import draw
from cluster.ids import NodeId
from tests.chaos.sim.scenarios import trimmed
from tests.seeds import share

pytestmark = pytest.mark.slow


def planted(seed: int, victim: str, *more: LeaderCrash, everywhere: bool = False, thaws: bool = False) -> Outcome:
    """Run a cluster with this seed's limits in which handlers see a wrong value for two seconds, on one node or on all. No node
    is away for long: then the others may be unable to decide.
    """
    fault = Divergence(500.0, 2_500.0, NodeId(victim), everywhere)
    return run(replace(trimmed(draw(seed), every=2), faults=(fault, *more), thaws=thaws, placement=None))


@pytest.mark.parametrize(("seed", "victim"), share([(1, "n3"), (2, "n2"), (3, "n3"), (4, "n1"), (5, "n2")], 1))
def test_a_document_that_diverges_on_one_node_is_found_and_healed(seed: int, victim: str) -> None:
    outcome = planted(seed, victim)
    assert not outcome.failed, "\n".join(failure_lines(outcome))
    assert outcome.marks["divergences_found"] >= 3, "every node knows the report"
    assert outcome.marks["heals"] >= 1
    assert "divergences_undecided" not in outcome.marks


@pytest.mark.extended
@pytest.mark.parametrize("seed", share(range(6, 9), 1))
def test_a_document_that_diverges_is_healed_although_leaders_die(seed: int) -> None:
    outcome = planted(
        seed, "n2", LeaderCrash(1_500.0, 2_000.0, 1, "applied", 0.0), LeaderCrash(2_200.0, 2_600.0, 1, "sent", 1.0)
    )
    assert not outcome.failed, "\n".join(failure_lines(outcome))
    assert outcome.marks.get("divergences_found")


@pytest.mark.parametrize("seed", share([1, 3], 1))
@pytest.mark.extended
def test_an_undecided_divergence_resumes_after_an_operator_thaws_it(seed: int) -> None:
    """While handlers see wrong values, the document freezes again in its new epoch, and is thawed again."""
    outcome = planted(seed, "n1", LeaderCrash(1_700.0, 2_100.0, 1, "applied", 0.0), everywhere=True, thaws=True)
    assert not outcome.failed, "\n".join(failure_lines(outcome))
    assert outcome.marks["divergences_undecided"] >= 1
    assert outcome.marks["thaws"] >= 1


@pytest.mark.extended
def test_without_an_operator_a_frozen_document_stays_frozen() -> None:
    outcome = planted(1, "n1", everywhere=True)
    assert not outcome.failed, "\n".join(failure_lines(outcome))
    assert outcome.marks["divergences_undecided"] >= 1
    assert not outcome.marks.get("thaws")
