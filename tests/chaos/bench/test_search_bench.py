"""Tests `moot bench search` at a small size. The benchmark verifies its own results."""

from pathlib import Path

import pytest

from cluster.cli.bench.search import FIGURES
from tests.cli.terminal import called

pytestmark = [pytest.mark.slow, pytest.mark.extended]


def test_searches_are_correct_across_edits_a_revocation_and_a_failover(tmp_path: Path) -> None:
    done = called("bench", "search", "--documents", "30", "--shards", "2", "--searches", "5", "--json", cwd=tmp_path)
    assert done.code == 0, done.out + done.err
    assert FIGURES.keys() <= done.json.keys()
