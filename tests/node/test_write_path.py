"""Holds the write path to a budget of bytecode instructions, so that it cannot grow unnoticed."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from tests.pythons import OTHERS, OWN, ROOT

MODULE = "tests.node.write_path"
BUDGETS = {
    "3.11": {"apply": 1542, "message": 20293},
    "3.12": {"apply": 1442, "message": 18976},
    "3.13": {"apply": 1467, "message": 19399},
    "3.14": {"apply": 1532, "message": 20556},
}
SLACK = 0.01
"""It applies in both directions, so that a gain lowers the budget too."""


def test_every_supported_python_has_budgets():
    assert BUDGETS.keys() == {OWN, *OTHERS}


@pytest.mark.slow
def test_the_write_path_matches_its_budgets():
    command = [sys.executable, "-m", MODULE, "--json"]
    counts = json.loads(subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True, timeout=300).stdout)
    assert counts == pytest.approx(BUDGETS[OWN], rel=SLACK), (
        f"the write path runs {counts} instructions on Python {OWN}, but its budgets are {BUDGETS[OWN]}. Compare the output of "
        f"`python -m {MODULE}` before and after your change, then remove the extra work or update BUDGETS."
    )
