"""Shared setup for all suites: the `tests/harness` plugins, fast collection, file order, and per-suite timing."""

from __future__ import annotations

import gc
import os
import signal
import sys
from collections import defaultdict
from collections.abc import Iterator
from functools import partial
from itertools import chain, zip_longest
from unittest.mock import patch

import psutil
import pytest
from hypothesis.strategies import text

pytest_plugins = [
    "tests.harness.analyses",
    "tests.harness.examples",
    "tests.harness.fuzz_round",
    "tests.harness.large_stack",
    "tests.harness.orphans",
    "tests.harness.tiers",
    "tests.harness.timeouts",
    "tests.harness.workers",
]

# Shared modules whose assertions are the checks of tests, so their failures should show the values.
pytest.register_assert_rewrite(
    "tests.client.text_editors",
    "tests.examples.players",
    "tests.node.core.example_clients",
    "tests.node.core.storm",
    "tests.node.restore.split_cluster",
    "tests.queries.consumers",
    "tests.queries.driver",
    "tests.queries.episodes",
    "tests.queries.sites",
    "tests.shard.system.access_cluster",
    "tests.simulate.lifetimes",
)

COMPUTE = (
    "compatibility",
    "documents/portability",
    "documents/prices",
    "leaks",
    "operations",
    "round_trips",
    "queries",
    "chaos",
)
"""The folders with the longest files among those that keep a core busy."""
WAIT = (
    "production",
    "deploy",
    "smoke",
    "editors",
    "manual",
    "node/membership",
    "upgrade",
    "end_to_end",
    "node/transport",
    "cli",
    "tools",
    "foreign",
    "harness",
)
"""The folders that mostly wait for processes, sockets and disks, those with the longest files first."""
LAST = ("tests/upgrade/test_grown_cluster.py",)
"""The files whose servers need two cores to meet their deadlines. They run when the other workers are about to finish."""
YOUNG_OBJECTS_MAX = 20_000
"""The allocations between two garbage collections. With Python's default, a test's live objects are scanned many times."""

# Container images like to forbid that compiled modules are kept. Then each of the hundreds of nodes and commands that tests
# start would compile the whole package anew, which takes longer than all else that it does until it serves.
sys.dont_write_bytecode = False
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
for _name in [name for name in os.environ if name.startswith("OTEL_")]:
    del os.environ[_name]  # nodes would send spans to the developer's collector

# A shell starts what runs in its background deaf to Ctrl-C, and whatever a test starts would inherit that.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

_seconds: defaultdict[str, float] = defaultdict(float)
_counts: defaultdict[str, int] = defaultdict(int)


@pytest.hookimpl(wrapper=True)
def pytest_sessionstart(session: pytest.Session) -> Iterator[None]:
    """While the workers collect, build the tables of characters that Hypothesis keeps on disk. Otherwise each worker builds
    them, which takes seconds.
    """
    yield
    if session.config.getoption("numprocesses", None):
        text().validate()


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    """Modules and thousands of tests stay until the end. No garbage collection looks at them, now or during the tests."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(YOUNG_OBJECTS_MAX)
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Iterator[None]:
    """Each worker begins with other folders, and finds compiled what another one has compiled."""
    report = yield
    worker = os.environ.get("PYTEST_XDIST_WORKER", "")
    if worker and collector.nodeid == "tests":
        first = int(worker.removeprefix("gw")) * len(report.result) // int(os.environ["PYTEST_XDIST_WORKER_COUNT"])
        report.result = [*report.result[first:], *report.result[:first]]
    return report


@pytest.fixture(scope="session", autouse=True)
def _memory_of_nodes() -> Iterator[None]:
    """A node or router in this process counts only the memory beyond what earlier tests have left. Otherwise each new one
    would stand still for seconds, to collect the whole heap.
    """
    from cluster.node.sizing import memory_bytes_max  # after the collection, which decides the order of imports

    def bound(cache_bytes_max: int) -> int:
        return memory_bytes_max(cache_bytes_max) + psutil.Process().memory_info().rss

    with patch("cluster.node.node.memory_bytes_max", bound), patch("cluster.node.router.node.memory_bytes_max", bound):
        yield


def suite_of(node: str) -> str:
    """The layer that a test belongs to, from its node id."""
    return "/".join(node.partition("::")[0].split("/")[:2])


def rank_in(folders: tuple[str, ...], file: str) -> int:
    """The index of the folder that has a file, or the number of folders if none has it."""
    return next((index for index, folder in enumerate(folders) if file.startswith(f"tests/{folder}/")), len(folders))


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Workers take one file after the other. Long ones come first, so that all workers end together. Those that wait run
    beside those that compute, and none is left for the end, when it would leave the cores idle.
    """
    files: defaultdict[str, list[pytest.Item]] = defaultdict(list)
    if "PYTEST_XDIST_WORKER" in os.environ:
        items.sort(key=lambda item: item.path)  # they have collected the same tests in different orders
    for item in items:
        files[item.nodeid.partition("::")[0]].append(item)
    last = [item for name in LAST for item in files.pop(name, ())]
    waiting = sorted((name for name in files if rank_in(WAIT, name) < len(WAIT)), key=partial(rank_in, WAIT))
    computing = sorted(files.keys() - set(waiting), key=lambda name: (rank_in(COMPUTE, name), -len(files[name]), name))
    beside = chain.from_iterable(zip_longest(computing, waiting, fillvalue=""))
    items[:] = chain(*(files[name] for name in beside if name), last)


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    suite = suite_of(report.nodeid)
    _seconds[suite] += report.duration
    _counts[suite] += report.when == "call"


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    if len(_seconds) < 2:
        return
    total = sum(_seconds.values())
    terminalreporter.section("time per suite")
    for suite, seconds in sorted(_seconds.items(), key=lambda pair: -pair[1]):
        terminalreporter.write_line(f"{suite:<28}{_counts[suite]:>6} tests {seconds:>8.1f} s {seconds / total:>6.0%}")


@pytest.fixture
def unfinished_upgrade() -> Iterator[None]:
    """Make new clusters, real or simulated, require only the previous release, so that they serve code of earlier formats."""
    from cluster.node.membership import required_version
    from cluster.simulate import node

    previous = required_version.PROTOCOL_VERSION_MIN
    with patch.object(required_version, "PROTOCOL_VERSION_MAX", previous), patch.object(node, "PROTOCOL_MAX", previous):
        yield
