"""Tests `moot bench runaways`."""

import pytest

from tests.cli.terminal import called


@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        ("--trigger alarm", "unknown trigger 'alarm'"),
        ("--language cobol", "unknown language 'cobol'"),
        ("--trigger flows --language javascript", "none of these"),
        ("--trigger listing-gate", "not secure"),
        ("--trigger alarms --count 1", "cannot be combined"),
    ],
)
def test_cells_that_cannot_be_measured_are_refused(tmp_path, arguments, told):
    done = called("bench", "runaways", *arguments.split(), cwd=tmp_path)
    assert done.code == 2
    assert told in done.err


@pytest.mark.extended
def test_a_cell_is_measured_on_real_nodes(tmp_path):
    chosen = ["--trigger", "webhooks", "--language", "python", "--runs", "1"]
    found = called("bench", "runaways", *chosen, "--seconds", "2", "--json", cwd=tmp_path).json
    (row,) = found["runaways"]
    assert (row["place"], row["language"], row["runs"]) == ("webhooks", "python", 1)
    assert found["longest_wait_budgets"] == row["wait_budgets"]
