"""Tests that repairs, forks and erasures apply once and in order on every replica while nodes, disks and networks fail."""

from __future__ import annotations

from dataclasses import replace

import pytest

from chaos.sim.erasures import DOCUMENTS
from chaos.sim.run import run
from chaos.sim.scenario import draw
from tests.chaos.sim.scenarios import trimmed
from tests.seeds import share

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("seed", share((3, 11, 17, 29, 42), 1))
@pytest.mark.extended
def test_operator_edits_apply_once_and_in_order(seed: int) -> None:
    outcome = run(replace(trimmed(draw(seed)), operator_edits=True))
    assert not outcome.violation, (outcome.checker, outcome.violation)
    assert (outcome.marks["repairs"], outcome.marks["forks"]) == (6, 1)


def test_a_restore_starts_an_epoch_and_repeats_no_message() -> None:
    outcome = run(replace(trimmed(draw(11)), operator_edits=True))
    assert not outcome.violation, (outcome.checker, outcome.violation)
    assert outcome.marks["states_restored"] == 2


@pytest.mark.parametrize("seed", share((5, 6, 7, 11), 1))
def test_an_erasure_leaves_no_data_behind(seed: int) -> None:
    outcome = run(replace(trimmed(draw(seed)), erasures=True))
    assert not outcome.violation, (outcome.checker, outcome.violation)
    assert outcome.marks["erasures"] == DOCUMENTS


def test_some_seeds_have_operator_edits() -> None:
    drawn = sum(draw(seed).operator_edits for seed in range(200))
    assert 200 * 0.05 < drawn < 200 * 0.25
