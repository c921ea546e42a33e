"""Tests that a healthy document waits for a few budgets at most, whatever triggers the bug of another one and however often."""

import pytest

from chaos.runaways.cells import cells
from chaos.runaways.simulation import count_runs, measure

pytestmark = pytest.mark.slow


def require_language(cell):
    if cell.language == "javascript":
        pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")


@pytest.mark.parametrize("cell", cells(), ids=str)
def test_neighbours_wait_for_a_few_budgets_at_most(cell):
    require_language(cell)
    assert measure(cell, nodes=3 if cell.runs == 10 else 1).problem == ""


@pytest.mark.extended
@pytest.mark.parametrize("cell", [cell for cell in cells(runs=[5]) if not cell.trigger.fits], ids=str)
def test_a_recipe_causes_as_many_runs_as_it_claims(cell):
    require_language(cell)
    assert count_runs(cell) == cell.runs
