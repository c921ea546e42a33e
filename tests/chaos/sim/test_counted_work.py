"""Tests that nodes do bounded work for unauthenticated clients, table windows, and one page of a long history."""

from __future__ import annotations

from dataclasses import replace

import pytest

from chaos.sim.run import run
from chaos.sim.scenario import draw
from tests.chaos.sim.scenarios import trimmed
from tests.seeds import share

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("seed", share((1, 2, 3, 4, 5), 1))
@pytest.mark.extended
def test_nodes_do_bounded_work(seed: int) -> None:
    outcome = run(replace(trimmed(draw(seed), every=8), work_counted=True))
    assert not outcome.violation, (outcome.checker, outcome.violation)
    assert outcome.marks["work_counted"] == 1
