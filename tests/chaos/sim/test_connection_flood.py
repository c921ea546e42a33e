"""Tests that a node keeps working while unauthenticated connections exhaust its file descriptors."""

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
def test_a_node_continues_when_out_of_file_descriptors(seed: int) -> None:
    outcome = run(replace(trimmed(draw(seed), every=8), flooded=True))
    assert not outcome.violation, (outcome.checker, outcome.violation)
    assert outcome.marks["connections_flooded"] == 1
