"""Fixtures for tests with clusters of real processes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from chaos.live.hooks import HookedLauncher
from chaos.live.processes import LiveCluster
from cluster.tools.local.examples import EXAMPLES, example
from tests.end_to_end.clusters import kept_running
from tests.leaks import processes


@pytest.fixture(autouse=True)
def _for_a_busy_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    """Commands wait for a node that stands still for some seconds, and writers leave most of the processor to the cluster."""
    monkeypatch.setattr("cluster.cli.cluster_calls.OPEN_TIMEOUT_MS", 20_000)
    monkeypatch.setattr("chaos.live.load.PACE_S", 0.2)


@pytest.fixture(scope="session")
def shared_cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    """Three nodes with the example document types. No controller gives shards to other leaders in the middle of a test."""
    live = LiveCluster(tmp_path_factory.mktemp("shared") / "cluster", shards=4, http=True, settings={"placement": "off"})
    request.config.pluginmanager.register(EndAfterLastUse(live, request.session.items))
    site = tmp_path_factory.mktemp("hooks") / "site"
    with closing(HookedLauncher(site, [processes.install])) as live.local.launcher:
        yield from kept_running(live, {name: example(name) for name in EXAMPLES})


@pytest.fixture(scope="module")
def _no_leaks(shared_cluster: LiveCluster) -> Iterator[None]:
    """Check the shared cluster for leaks after each file. A check after each test would cost too much."""
    yield
    asyncio.run(processes.assert_no_leaks(shared_cluster))


class EndAfterLastUse:
    """A pytest plugin that kills the shared cluster after the last test that uses it.

    Other suites take minutes, and idle nodes use CPU time.
    """

    def __init__(self, live: LiveCluster, items: list[pytest.Item]) -> None:
        last = max(place for place, item in enumerate(items) if "shared_cluster" in getattr(item, "fixturenames", ()))
        self._live = live
        self._later = set(items[last + 1 :])

    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        if item in self._later:
            self._later.clear()
            self._live.local.kill_all()


@pytest.fixture(name="live")
async def whole_cluster(shared_cluster: LiveCluster, _no_leaks: None) -> AsyncIterator[LiveCluster]:
    """The cluster that tests share. Each uses its own keys, and may kill and pause nodes: they are started again after it."""
    if not shared_cluster.running():  # tests run in another order than they were collected in, so it was killed too early
        shared_cluster.start_all()
        await shared_cluster.healthy()
    before = [node.pid for node in shared_cluster.nodes]
    yield shared_cluster
    for node in shared_cluster.nodes:
        shared_cluster.local.resume(node)
    shared_cluster.start_all()
    if [node.pid for node in shared_cluster.nodes] != before:
        await shared_cluster.healthy()


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """The folder for a test's own cluster."""
    return tmp_path / "cluster"
