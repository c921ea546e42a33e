"""The pytest option that regenerates the expected output of scenarios."""

from __future__ import annotations

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--rewrite", action="store_true", help="write what scenarios say now into tests/raft/scenarios")
