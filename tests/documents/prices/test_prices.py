"""Tests that every callable name has a recipe and does work in proportion to its steps. survey.py generates the calls.

CI runs each recipe and a sample of the other calls. Set ALL_SEEDS=1 to run all of them, which takes some minutes.
"""

import subprocess
import sys

import pytest

from tests.documents.prices.sized_values import PLANTED
from tests.pythons import ROOT

pytestmark = pytest.mark.slow


def surveyed(*arguments):
    """The findings as pairs of a name and a text, and the number of names."""
    command = [sys.executable, "-m", "tests.documents.prices.survey", "count", *arguments]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr[-2000:]
    *findings, totals = done.stdout.splitlines()
    return [line.split("\t") for line in findings], int(totals.split()[0])


def test_every_name_has_a_recipe_and_is_charged_for_its_work():
    findings, names = surveyed()
    assert names > 900
    planted = {statement: unit for unit, (statement, _) in PLANTED.items()}
    assert [(name, text) for name, text in findings if name not in planted] == []
    for statement, unit in planted.items():
        assert any(name == statement and f" {unit} for " in text for name, text in findings), f"{unit} are not counted"
