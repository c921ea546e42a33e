"""Tests that a healthy document waits for a few budgets at most, whatever triggers the bug of another one and however often."""

import pytest

from chaos.runaways.cells import cells
from chaos.runaways.simulation import count_runs, measure
from chaos.runaways.triggers import TRIGGERS
from tests.seeds import extended

pytestmark = pytest.mark.slow

TURNING = [name for name in TRIGGERS if "turning" in name]
"""The triggers whose handlers are cheap at first."""
IN_CI = {
    *cells(languages=["python"], runs=[100]),
    *cells(["messages", "view-on-changes", *TURNING], runs=[10, 100]),
    *cells(["messages", "export-for-links"], runs=[1, 10]),
}
"""Every trigger in Python with the most runs, and a few in both languages and on three nodes. The others are extended."""


def require_language(cell):
    if cell.language == "javascript":
        pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")


@pytest.mark.parametrize("cell", [cell if cell in IN_CI else extended(cell) for cell in cells()], ids=str)
def test_neighbours_wait_for_a_few_budgets_at_most(cell):
    require_language(cell)
    assert measure(cell, nodes=3 if cell.runs == 10 else 1).problem == ""


@pytest.mark.extended
@pytest.mark.parametrize("cell", [cell for cell in cells(runs=[5]) if not cell.trigger.fits], ids=str)
def test_a_recipe_causes_as_many_runs_as_it_claims(cell):
    require_language(cell)
    assert count_runs(cell) == cell.runs
