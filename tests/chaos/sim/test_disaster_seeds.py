"""Tests that simulated runs with disasters uphold their guarantees. `make fuzz` runs fresh seeds."""

from __future__ import annotations

import pytest

from chaos.sim.batch import DISASTERS
from chaos.sim.report import failure_lines
from chaos.sim.run import run
from tests.seeds import first_seed, fuzz_seed

pytestmark = pytest.mark.slow

FRESH_SEEDS = 20
"""For each round of `make fuzz`. Other runs have time for only one seed."""


@pytest.mark.parametrize("offset", range(1 if fuzz_seed() is None else FRESH_SEEDS))
@pytest.mark.extended
def test_the_operator_repairs_the_disasters_of_a_seed(offset):
    outcome = run(DISASTERS.scenario(first_seed() + offset))
    assert not outcome.failed, "\n".join(failure_lines(outcome, suite=DISASTERS))
