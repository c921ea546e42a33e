"""Tests that repairs, forks and erasures apply once and in order on every replica while nodes, disks and networks fail."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from chaos.sim.erasures import DOCUMENTS
from chaos.sim.scenario import Scenario, draw
from tests.chaos.sim.scenarios import matching, reaching

pytestmark = pytest.mark.slow


def only(space: str, **enabled: bool) -> Iterator[Scenario]:
    """Generated faults and limits, with the workload of one space and nothing else but the enabled actors."""
    for each in matching(lambda each: each.story is None and all(getattr(each, name) for name in enabled)):
        if work := tuple(work for work in each.work if work.space == space):
            yield Scenario(each.seed, each.limits, each.clients, each.faults, work, **enabled)


def test_repairs_forks_and_restores_apply_once_and_in_order() -> None:
    marks = reaching(only("counter", operator_edits=True), "states_restored").marks
    assert (marks["repairs"], marks["forks"]) == (6, 1)


def test_an_erasure_leaves_no_data_behind() -> None:
    assert reaching(only("counter", erasures=True), "erasures").marks["erasures"] == DOCUMENTS


@pytest.mark.extended
def test_some_seeds_have_operator_edits() -> None:
    drawn = sum(draw(seed).operator_edits for seed in range(200))
    assert 200 * 0.05 < drawn < 200 * 0.25
