"""Tests that repairs, forks and erasures apply once and in order on every replica while nodes, disks and networks fail."""

from __future__ import annotations

import pytest

from chaos.sim.erasures import DOCUMENTS
from chaos.sim.scenario import draw
from tests.chaos.sim.scenarios import matching, reaching, trimmed

pytestmark = pytest.mark.slow


def test_repairs_forks_and_restores_apply_once_and_in_order() -> None:
    marks = reaching(map(trimmed, matching(lambda each: each.operator_edits and each.story is None)), "states_restored").marks
    assert (marks["repairs"], marks["forks"], marks["states_restored"]) == (6, 1, 2)


def test_an_erasure_leaves_no_data_behind() -> None:
    marks = reaching(map(trimmed, matching(lambda each: each.erasures and each.story is None)), "erasures").marks
    assert marks["erasures"] == DOCUMENTS


def test_some_seeds_have_operator_edits() -> None:
    drawn = sum(draw(seed).operator_edits for seed in range(200))
    assert 200 * 0.05 < drawn < 200 * 0.25
