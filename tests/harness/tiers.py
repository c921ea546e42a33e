"""A pytest plugin that splits the tests into a fast and a slow tier: the marker `slow` and the option `--tier`."""

from __future__ import annotations

from pathlib import Path

import pytest

SLOW_DIRECTORIES = (
    "tests/chaos/authored/live",
    "tests/chaos/bench",
    "tests/chaos/live",
    "tests/chaos/mutants",
    "tests/chaos/play",
    "tests/end_to_end",
    "tests/foreign",
    "tests/manual",
    "tests/typescript",
)
"""Every test in these directories is slow. The fast tier does not even import them."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", choices=("fast", "slow"), help="run only the tests of this tier (default: both)")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "slow: left out of `make test`, because it is expensive or needs an external program")


def _in_slow_directory(path: Path, config: pytest.Config) -> bool:
    return f"{path}/".startswith(tuple(f"{config.rootpath / directory}/" for directory in SLOW_DIRECTORIES))


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    return True if config.getoption("tier") == "fast" and _in_slow_directory(collection_path, config) else None


@pytest.hookimpl(tryfirst=True)  # before `-m` looks at the markers
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    slow_files = {path for path in {item.path for item in items} if _in_slow_directory(path, config)}
    tiers: dict[str, list[pytest.Item]] = {"fast": [], "slow": []}
    for item in items:
        if item.path in slow_files:
            item.add_marker("slow")
        tiers["slow" if item.get_closest_marker("slow") else "fast"].append(item)
    if tier := config.getoption("tier"):
        items[:] = tiers.pop(tier)
        config.hook.pytest_deselected(items=tiers.popitem()[1])


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, exitstatus: int, config: pytest.Config) -> None:
    tier = config.getoption("tier")
    if tier and exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
        terminalreporter.write_line(f"No selected test is in the {tier} tier. `make test-all ARGS=...` runs both.", yellow=True)
    elif tier == "fast":
        terminalreporter.write_line("This was the fast tier. `make test-slow` runs the other tests.")
