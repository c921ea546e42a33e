"""Tests for when the dashboard's poller looks for the nodes again."""

import asyncio
import time
from functools import partial
from types import SimpleNamespace
from unittest.mock import AsyncMock

from cluster.errors import Unavailable
from cluster.tools.dashboard import poller
from cluster.tools.dashboard.poller import ROUTES_KEPT_S, MetricsPoller
from tests.skipped_time import elapsed_s, run_for
from tests.tools.stub_nodes import StubNodes


def lookups(monkeypatch, down, seconds):
    """Return the times at which two nodes are looked up, if these go down after the first round."""
    monkeypatch.setattr(poller, "time", SimpleNamespace(monotonic=elapsed_s, time_ns=time.time_ns))
    nodes = StubNodes("n1", "n2", GetCounters={})
    times = []

    def routes():
        times.append(elapsed_s())
        return nodes.routes

    run_for(seconds, MetricsPoller(routes, None, lambda: nodes.down.update(down), bool).follow_counters())
    return times


def test_nodes_that_respond_are_looked_up_once(monkeypatch):
    assert lookups(monkeypatch, [], ROUTES_KEPT_S + 2.5) == [0]


def test_a_silent_node_is_looked_up_at_intervals(monkeypatch):
    assert lookups(monkeypatch, ["n2"], 2 * ROUTES_KEPT_S + 2.5) == [0, ROUTES_KEPT_S, 2 * ROUTES_KEPT_S]


def test_a_failed_lookup_is_repeated_in_every_round(monkeypatch):
    assert lookups(monkeypatch, ["n1", "n2"], ROUTES_KEPT_S + 2.5) == [0, ROUTES_KEPT_S, ROUTES_KEPT_S + 1, ROUTES_KEPT_S + 2]


async def test_the_gateway_is_a_node_that_reported_its_counters():
    nodes = StubNodes("n1", "n2", GetCounters={})
    nodes.answers["n1"]["GetCounters"] = Unavailable("no response")
    sampled = asyncio.Event()
    metrics = MetricsPoller(lambda: nodes.routes, None, sampled.set, bool)
    following = asyncio.create_task(metrics.follow_counters())
    await sampled.wait()
    following.cancel()
    assert await metrics.find_gateway() == nodes.by_name["n2"]


def test_a_status_that_is_no_longer_refreshed_is_not_current(monkeypatch):
    monkeypatch.setattr(poller, "time", SimpleNamespace(monotonic=elapsed_s))
    monkeypatch.setattr(poller, "overview_data", AsyncMock(return_value={"reachable": True}))
    for is_watched in (True, False):
        metrics = MetricsPoller(list, None, bool, partial(bool, is_watched))
        run_for(2.5, metrics.follow_status())
        assert metrics.is_current is is_watched
