"""Tests for fault injection into an existing cluster: the requests and the health check. No cluster is started."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from chaos.live.authored import running_cluster
from chaos.live.authored.impact import ActiveFault
from chaos.live.authored.running_cluster import FAULTS, RunningCluster
from chaos.live.authored.schedule import PlannedFault
from cluster.errors import Unavailable
from cluster.tools.rpc.calls import ClusterAccess


async def test_the_cluster_is_not_healthy_until_its_faults_end(monkeypatch: pytest.MonkeyPatch) -> None:
    """A cut link alone may show in no status: gossip goes on, and the shards keep their leaders."""
    asked: list[tuple[str, dict[str, Any]]] = []
    checked_at_s: list[float] = []
    now_s = 0.0

    async def ask(node: str, method: str, **fields: Any) -> None:
        asked.append((node, fields))

    async def sleep(seconds: float) -> None:
        nonlocal now_s
        now_s += seconds

    async def looks_healthy(places: object) -> None:
        checked_at_s.append(now_s)

    way = ClusterAccess([], lambda who: {})
    tested = RunningCluster(way, {name: way.at(name) for name in ("n1", "n2")})
    monkeypatch.setattr(tested, "ask", ask)
    monkeypatch.setattr(running_cluster, "until_healthy", looks_healthy)
    monkeypatch.setattr(running_cluster, "time", SimpleNamespace(monotonic=lambda: now_s))
    monkeypatch.setattr(running_cluster.asyncio, "sleep", sleep)
    cut = PlannedFault(at_s=0, for_s=0.2, cut="n1 > n2")
    assert await tested.fail({0: ActiveFault(cut, frozenset(), frozenset({("n1", "n2")}))}) == []
    await tested.healthy()
    assert checked_at_s == [running_cluster.ANSWER_S + cut.for_s]
    assert asked == [("n1", {"fault": FAULTS["cut"], "duration_ms": 200, "peers": ["n2"], "delay_ms": 0})]


async def test_a_fault_that_no_node_confirms_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    async def ask(node: str, method: str, **fields: Any) -> None:
        raise Unavailable("it is down")

    way = ClusterAccess([], lambda who: {})
    tested = RunningCluster(way, {"n1": way.at("n1")})
    monkeypatch.setattr(tested, "ask", ask)
    assert await tested.fail({4: ActiveFault(PlannedFault(at_s=0, kill="n1"), frozenset({"n1"}), frozenset())}) == [4]
