"""A pytest plugin for the process that runs an earlier release's tests. See test_programs.py."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

import cluster.examples
from cluster.documents.state.values import blob
from cluster.foundation import session
from cluster.foundation.session import operations

MOVED = {"cluster.documents.state.blob": blob, "cluster.session": session, "cluster.session.operations": operations}
"""Internal modules that no manual named, but that the tests of the released examples import."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--examples", type=Path, required=True, help="the directory that replaces `cluster.examples`")


def pytest_configure(config: pytest.Config) -> None:
    sys.modules.update(MOVED)
    examples = config.getoption("examples")
    cluster.examples.__path__ = [str(examples)]
    cluster.examples.__file__ = str(examples / "__init__.py")
    config.addinivalue_line("markers", "chaos: uses the `chaos` fixture")
    for marker in ("slow", "extended", "timeout"):
        config.addinivalue_line("markers", f"{marker}: used by the release's own test suite, and ignored here")


def pytest_itemcollected(item: pytest.Item) -> None:
    if "chaos" in getattr(item, "fixturenames", ()):
        item.add_marker("chaos")
