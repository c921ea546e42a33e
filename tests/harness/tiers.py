"""A pytest plugin that splits the tests into tiers: the markers `slow` and `extended`, and the option `--tier`."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

TIERS = ("fast", "slow", "extended")
EXTENDED_TIMEOUT_S = 1800
"""The default timeout of an extended test. The longest take eight minutes beside the other workers."""
SLOW_DIRECTORIES = (
    "tests/chaos/bench",
    "tests/chaos/live",
    "tests/chaos/mutants",
    "tests/chaos/play",
    "tests/costs",
    "tests/editors",
    "tests/end_to_end",
    "tests/foreign",
    "tests/manual",
    "tests/operations",
    "tests/production",
    "tests/documents/typescript",
)
"""Every test in these directories is slow. The fast tier does not even import them."""
_MARKS_ALL_SLOW = re.compile(r"^pytestmark = (?:\[[^\]]*)?pytest\.mark\.slow\b", re.MULTILINE)
"""The source of a file whose tests are all slow. The fast tier does not import it either."""
_MAY_MARK_SLOW = re.compile(r"mark\.(?:slow|extended)|tests\.seeds")
"""What the source of any other file with slow tests contains. The slow tier does not import the remaining files."""
_HIDDEN = pytest.StashKey[bool]()
"""Set on a slow test in one of those remaining files. It fails, also in the fast tier, instead of running in neither."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", choices=TIERS, help="run only the tests of this tier (default: all)")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "slow: left out of `make test`, because it is expensive or needs an external program")
    config.addinivalue_line("markers", "extended: a slow test that does not fit into CI; `make test-extended` runs it")


def _in_slow_directory(path: Path, config: pytest.Config) -> bool:
    return f"{path}/".startswith(tuple(f"{config.rootpath / directory}/" for directory in SLOW_DIRECTORIES))


def _looks_fast(file: Path, config: pytest.Config) -> bool:
    return not _in_slow_directory(file, config) and not _MAY_MARK_SLOW.search(file.read_text())


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    match config.getoption("tier"):
        case "fast" if _in_slow_directory(collection_path, config):
            return True
        case "fast" if collection_path.match("test_*.py") and _MARKS_ALL_SLOW.search(collection_path.read_text()):
            return True
        case "slow" | "extended" if collection_path.match("test_*.py") and _looks_fast(collection_path, config):
            return True
    return None


def pytest_runtest_setup(item: pytest.Item) -> None:
    if item.stash.get(_HIDDEN, False):
        pytest.fail(f"the slow tier would miss this test: write `pytest.mark.slow` in {item.path.name} itself", pytrace=False)


@pytest.hookimpl(tryfirst=True)  # before `-m` looks at the markers
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    slow_files = {path for path in {item.path for item in items} if _in_slow_directory(path, config)}
    marked_files = {item.path for item in items if item.get_closest_marker("slow")}
    hiding_files = {path for path in marked_files if _looks_fast(path, config)}
    tiers: dict[str, list[pytest.Item]] = {tier: [] for tier in TIERS}
    for item in items:
        if item.path in slow_files or item.get_closest_marker("extended"):
            item.add_marker("slow")
        if item.get_closest_marker("extended") and not item.get_closest_marker("timeout"):
            item.add_marker(pytest.mark.timeout(EXTENDED_TIMEOUT_S))
        slow = item.get_closest_marker("slow") is not None
        item.stash[_HIDDEN] = hidden = slow and item.path in hiding_files
        slow_tier = "extended" if item.get_closest_marker("extended") else "slow"
        tiers[slow_tier if slow and not hidden else "fast"].append(item)
    if tier := config.getoption("tier"):
        items[:] = tiers.pop(tier)
        config.hook.pytest_deselected(items=[item for others in tiers.values() for item in others])


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, exitstatus: int, config: pytest.Config) -> None:
    tier = config.getoption("tier")
    if tier and exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
        terminalreporter.write_line(f"No selected test is in the {tier} tier. `make test-all ARGS=...` runs all.", yellow=True)
    elif tier == "fast":
        terminalreporter.write_line("This was the fast tier. `make test-all` also runs the other tests.")
