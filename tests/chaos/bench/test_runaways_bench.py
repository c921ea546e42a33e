"""Tests `moot bench runaways`."""

from unittest.mock import Mock

import pytest

from chaos.bench.runaways import bench_runaways
from chaos.bench.unmetered_runaways import bench_unmetered_runaways
from chaos.runaways.cells import cells
from tests.cli.terminal import called


@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        ("--trigger alarm", "unknown trigger 'alarm'"),
        ("--language cobol", "unknown language 'cobol'"),
        ("--trigger flows --language javascript", "none of these"),
        ("--trigger listing-gate", "not secure"),
        ("--trigger alarms --count 1", "cannot be combined"),
        ("--workload reports", "unknown workload 'reports'"),
        ("--workload report --runs 1", "cannot be combined"),
        ("--compare", "require --workload"),
    ],
)
def test_cells_that_cannot_be_measured_are_refused(tmp_path, arguments, told):
    done = called("bench", "runaways", *arguments.split(), cwd=tmp_path)
    assert done.code == 2
    assert told in done.err


@pytest.mark.parametrize(
    ("arguments", "benchmark", "chosen"),
    [
        ("", bench_unmetered_runaways, {"count": 50}),
        ("--count 3", bench_unmetered_runaways, {"count": 3}),
        ("--trigger all", bench_runaways, {"cells": [cell for cell in cells() if not cell.trigger.secure], "seconds": 15}),
    ],
)
def test_cells_are_measured_only_on_request(tmp_path, monkeypatch, arguments, benchmark, chosen):
    measured = Mock(return_value={"runaways": [], "longest_wait_ms": 0, "longest_wait_budgets": 0})
    monkeypatch.setattr("cluster.cli.bench.commands.run_benchmark", measured)
    assert called("bench", "runaways", *arguments.split(), cwd=tmp_path).code == 0
    measured.assert_called_once_with(benchmark, None, **chosen)


@pytest.mark.extended
def test_a_cell_is_measured_on_real_nodes(tmp_path):
    chosen = ["--trigger", "webhooks", "--language", "python", "--runs", "1"]
    found = called("bench", "runaways", *chosen, "--seconds", "2", "--json", cwd=tmp_path).json
    (row,) = found["runaways"]
    assert (row["place"], row["language"], row["runs"]) == ("webhooks", "python", 1)
    assert found["longest_wait_budgets"] == row["wait_budgets"]
