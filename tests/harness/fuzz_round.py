"""A pytest plugin for one round of `make fuzz`: selects the tests that depend on the seed, and records those that fail.

A test depends on the seed if it uses Hypothesis, or if it or one of its fixtures refers to a function of `tests.seeds`,
directly or through other top-level definitions of the same file.
"""

from __future__ import annotations

import ast
import inspect
from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path

import pytest
from hypothesis import is_hypothesis_test

from tests.seeds import chance

SEED_SOURCES = {"chance", "first_seed", "sample", "seeds", "share", "stride"}


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--fuzz-round", type=Path, metavar="FILE", help="run only tests that depend on the seed; append failed ones to FILE"
    )


def pytest_configure(config: pytest.Config) -> None:
    if (failures := config.getoption("fuzz_round")) and not hasattr(config, "workerinput"):
        config.pluginmanager.register(FailureLog(failures))


class FailureLog:
    """A pytest plugin that appends the ID of each failed test to a file immediately, because the round may be interrupted."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            with self._path.open("a") as log:
                print(report.nodeid, file=log)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if not config.getoption("fuzz_round"):
        return
    selected = {item for item in items if _depends_on_seed(item)}
    config.hook.pytest_deselected(items=[item for item in items if item not in selected])
    # Shuffle the files, so that runs that are shorter than a round do not all test the same ones.
    files = sorted({item.path for item in selected})
    chance().shuffle(files)
    items[:] = sorted((item for item in items if item in selected), key=lambda item: files.index(item.path))


def _depends_on_seed(item: pytest.Item) -> bool:
    if not isinstance(item, pytest.Function):
        return False
    fixtures = [definition.func for stack in item._fixtureinfo.name2fixturedefs.values() for definition in stack]
    return is_hypothesis_test(item.obj) or any(map(_refers_to_seed, [item.function, *fixtures]))


@cache
def _refers_to_seed(function: Callable[..., object]) -> bool:
    function = inspect.unwrap(function)
    return function.__qualname__.partition(".")[0] in _seeded_names(inspect.getfile(function))


@cache
def _seeded_names(file: str) -> set[str]:
    """The top-level names of a module whose definitions lead to a function of `tests.seeds`."""
    source = Path(file).read_text()
    if "tests.seeds" not in source:
        return set()
    body = ast.parse(source).body
    imports = [node for node in body if isinstance(node, ast.ImportFrom) and node.module == "tests.seeds"]
    seeded = {alias.asname or alias.name for node in imports for alias in node.names if alias.name in SEED_SOURCES}
    uses = {name: set(_names(node, ast.Load)) for node in body for name in _defined_by(node)}
    while more := {name for name, used in uses.items() if used & seeded} - seeded:
        seeded |= more
    return seeded


def _defined_by(node: ast.stmt) -> list[str]:
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
        return [node.name]
    return list(_names(node, ast.Store))


def _names(node: ast.AST, context: type[ast.expr_context]) -> Iterator[str]:
    return (child.id for child in ast.walk(node) if isinstance(child, ast.Name) and isinstance(child.ctx, context))
