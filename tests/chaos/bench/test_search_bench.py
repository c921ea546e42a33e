"""Tests `moot bench search` at a small size. The benchmark verifies its own results."""

from pathlib import Path

import pytest

from chaos.bench.search.report import LABELS
from tests.cli.terminal import called

pytestmark = [pytest.mark.slow, pytest.mark.extended]


SMALL = ("bench", "search", "--documents", "30", "--shards", "2", "--searches", "5", "--rounds", "1")


def test_results_equal_those_of_sqlite_across_writes_restarts_failovers_and_deployments(tmp_path: Path) -> None:
    done = called(*SMALL, "--json", cwd=tmp_path)
    assert done.code == 0, done.out + done.err
    assert LABELS.keys() == done.json["runs"][0]["moot"].keys()
    assert LABELS.keys() <= done.json.keys()


def test_one_node_reports_each_size_without_failovers(tmp_path: Path) -> None:
    done = called(*SMALL, "--documents", "10", "--nodes", "1", cwd=tmp_path)
    assert done.code == 0, done.out + done.err
    assert (done.out.count("first sum after a restart"), done.out.count("after a failover")) == (2, 0)
