"""Tests `moot bench failures`."""

import pytest

from chaos.bench.failures import find_problems
from tests.cli.terminal import called


@pytest.mark.parametrize(
    ("mib", "collections", "problems"), [([80, 90, *[100] * 8], 0, 0), ([*range(100, 110)], 0, 1), ([100] * 10, 1, 1)]
)
def test_growth_after_the_warm_up_and_full_collections_are_problems(mib, collections, problems):
    assert len(list(find_problems("n1", mib, collections))) == problems


@pytest.mark.slow
@pytest.mark.extended
def test_every_request_fails_as_intended(tmp_path):
    found = called("bench", "failures", "--failures=100", "--nodes=1", "--folder=.", "--json", cwd=tmp_path).json
    assert found["transient_errors"] == 0
    assert {row["server"]: row["full_collections"] for row in found["servers"]} == {"n1": 0, "r1": 0}
