"""Tests the simulator suite that loses nodes while replicas are being retired. `make fuzz` runs fresh seeds."""

from __future__ import annotations

import pytest

from chaos.mutants.runner import hunt
from chaos.sim.batch import CUSTODY
from chaos.sim.report import failure_lines
from chaos.sim.run import run
from tests.seeds import first_seed, fuzz_seed, share

pytestmark = pytest.mark.slow
FRESH_SEEDS = 20


@pytest.mark.parametrize("offset", share(range(2), 1) if fuzz_seed() is None else range(FRESH_SEEDS))
def test_a_seed_passes(offset):
    outcome = run(CUSTODY.scenario(first_seed() + offset))
    assert not outcome.failed, "\n".join(failure_lines(outcome, suite=CUSTODY))


@pytest.mark.extended
def test_a_deletion_that_leaves_too_few_copies_fails_at_once():
    result = hunt("destroyed_without_witnesses", first_seed(), 30)
    assert result.checker == "copies"
    assert "which leaves too few copies" in result.what
