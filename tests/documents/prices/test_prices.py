"""Tests that every callable name has a recipe and does work in proportion to its steps. survey.py generates the calls.

CI runs each recipe and a sample of the other calls. The extended tier runs all of them, which takes some minutes.
"""

import re
import subprocess
import sys

import pytest

from cluster.documents.meter import SEMANTICS
from tests.documents.prices.sized_values import PLANTED
from tests.pythons import ROOT
from tests.seeds import at_both_sizes

pytestmark = pytest.mark.slow


DEARER = {
    # Format 2 changed the results: set equality, and the text of values such as ranges, views and tables.
    1: r".*a [!=]= b|.*(f'\{a|'%s' %).*|str|format|print|repr",
    3: r".*typing\.(Deque|DefaultDict|OrderedDict)\b.*",  # calling these aliases created Python's own, unmetered containers
}
"""By bundle format, a pattern for the names that cost less in it, or in an earlier one, than in the newest."""


def surveyed(mode, in_full):
    """The findings, each as a list of columns, and the totals."""
    command = [sys.executable, "-m", "tests.documents.prices.survey", mode, *(["--full"] if in_full else [])]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr[-2000:]
    *findings, totals = done.stdout.splitlines()
    return [line.split("\t") for line in findings], [int(total) for total in totals.split()]


@at_both_sizes
def test_every_name_has_a_recipe_and_is_charged_for_its_work(in_full):
    findings, (names, _) = surveyed("count", in_full)
    assert names > 900
    planted = {statement: unit for unit, (statement, _) in PLANTED.items()}
    assert [(name, text) for name, text in findings if name not in planted] == []
    for statement, unit in planted.items():
        assert any(name == statement and f" {unit} for " in text for name, text in findings), f"{unit} are not counted"


@at_both_sizes
def test_no_call_uses_more_of_the_budget_than_in_an_earlier_format(in_full):
    findings, compared = surveyed("compare", in_full)
    assert len(compared) == (SEMANTICS - 1 if in_full else 2)
    assert min(compared) > 2_500
    unexpected = [
        (format, text)
        for name, format, text in findings
        if not any(int(format) <= last and re.fullmatch(pattern, name) for last, pattern in DEARER.items())
    ]
    assert unexpected == []
