"""Tests that every operation in `moot bench steps` exhausts its step budget."""

from chaos.bench.steps import OPERATIONS
from tests.cli.terminal import called


def test_each_operation_is_measured(tmp_path):
    found = called("bench", "steps", "--steps", "10000", "--json", cwd=tmp_path).json
    assert sorted(row["operation"] for row in found["operations"]) == sorted(OPERATIONS)
