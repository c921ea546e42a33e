"""A pytest plugin for the process that runs the last release's tests. See test_programs.py."""

from __future__ import annotations

from pathlib import Path

import pytest

import cluster.examples


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--examples", type=Path, required=True, help="the directory that replaces `cluster.examples`")


def pytest_configure(config: pytest.Config) -> None:
    examples = config.getoption("examples")
    cluster.examples.__path__ = [str(examples)]
    cluster.examples.__file__ = str(examples / "__init__.py")
    config.addinivalue_line("markers", "chaos: uses the `chaos` fixture")
    for marker in ("slow", "extended", "timeout"):
        config.addinivalue_line("markers", f"{marker}: used by the release's own test suite, and ignored here")


def pytest_itemcollected(item: pytest.Item) -> None:
    if "chaos" in getattr(item, "fixturenames", ()):
        item.add_marker("chaos")
