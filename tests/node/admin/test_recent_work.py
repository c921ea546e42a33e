"""Tests that GetStatus reports the sources of a node's load, and only to operators."""

from __future__ import annotations

import time
from collections import Counter
from types import SimpleNamespace
from typing import Any, cast

import pytest

from cluster.foundation.access import Access, Grant, NodeAccess, Role
from cluster.ids import DocumentId, NodeId
from cluster.node.admin.context import AdminContext
from cluster.node.admin.recent_work import recent_work
from cluster.node.loop import monotonic_ms
from cluster.node.monitoring.call_latency import LatencyHistogram
from cluster.node.monitoring.peer_packets import PeerPackets
from cluster.shard.accounting.recent_work import RecentWork
from cluster.shard.model.entries import LogCommand
from cluster.shard.model.failures import HandlerFailure
from cluster.shard.model.message_chains import LoopingDocument
from cluster.shard.proposals.asks import Progress, StalledAsk
from cluster.shard.scheduling.scheduler import Scheduler

GRANTS = (Grant("olga@staff", Role.OPERATOR), Grant("oscar@staff", Role.OBSERVER), Grant("owen@staff", Role.OWNER, "burn"))
SECURE = Access(nodes=(NodeAccess(NodeId("n1"), key=b"k"),), grants=GRANTS)


def asked(
    access: Access, caller: str, deployed_ago_ms: int = 0, deployments: int = 1, loading: int = 0, is_rolled_back: bool = False
) -> dict[str, Any]:
    now_s = 0.0
    work, times = RecentWork(lambda: now_s), LatencyHistogram()
    for principal, took_s in (("ann@acme", 1.0), ("eve@acme", 3.0)):
        began_s, now_s = now_s, now_s + took_s
        work.read(began_s, ("burn", "hot"), principal)
    work.record_turn(4.0)
    work.record_pause(now_s, ("burn", "hot"), LogCommand(1, "burn", "hot", "spin", b"{}", "eve@acme", b"", 0, 0, b""))
    times.note(2.0, 98, monotonic_ms())
    times.note(2_000.0, 2, monotonic_ms())
    wall_ms = round(time.time() * 1000)
    failures = [HandlerFailure("e", DocumentId("burn", "hot"), 1, 1, "-alarm", "", at_ms, "") for at_ms in (0, wall_ms)]
    asks = SimpleNamespace(
        progress=lambda wall_ms: {("burn", "pay@acme"): Progress(1, 2.0, 3, 4.0)},
        find_stalled=lambda wall_ms: [StalledAsk(("burn", "hot"), "pay@acme", 5.0, 3)],
    )
    space = SimpleNamespace(deployed_ms=wall_ms - deployed_ago_ms, deployments=deployments, is_rolled_back=is_rolled_back)
    heard_ms = {"n2": monotonic_ms(), "n3": 1.0}
    looping = [LoopingDocument(("burn", str(key)), 1_500) for key in range(9)] + [LoopingDocument(("echo", "a"), 1_000)]
    scheduler = Scheduler()
    for key in ("once", "hot", "hot", "hot"):
        scheduler.backoffs.record_exhaustion(("burn", key), "eve@acme", "ring", 0.0, 100.0)
    budget = SimpleNamespace(loads=[SimpleNamespace(id=DocumentId("burn", f"cold{number}")) for number in range(loading)])
    core = SimpleNamespace(
        context=SimpleNamespace(
            work=work, scheduler=scheduler, cache_budget=budget, chains=SimpleNamespace(looping=lambda: looping)
        ),
        metadata=SimpleNamespace(current=SimpleNamespace(access=access), find_space=lambda name: space),
        routing=SimpleNamespace(shard_of=lambda space, key: 2),
        replicas=dict.fromkeys((1, 2), SimpleNamespace(time_ms=0, leader_tasks=SimpleNamespace(find=lambda kind: asks))),
        clients=SimpleNamespace(streams=SimpleNamespace(watches_held=lambda: Counter({"wall@acme": 70}))),
        liveness=SimpleNamespace(expected_ms=heard_ms.get),
    )
    context = SimpleNamespace(
        monotonic_ms=monotonic_ms,
        wall_ms=lambda: time.time() * 1000,
        core=core,
        times=times,
        loop=SimpleNamespace(sync_times=LatencyHistogram()),
        packets=PeerPackets(dict),
        versions=lambda: dict.fromkeys(heard_ms, 1),
        handler_failures=failures,
        streams=lambda: {"kiosk@acme": 600},
        streams_max=1024,
    )
    return recent_work(cast(AdminContext, context), caller)


@pytest.mark.parametrize(("access", "caller"), [(SECURE, "olga@staff"), (SECURE, "n1@node"), (Access(), "anybody@acme")])
def test_operators_see_names(access: Access, caller: str) -> None:
    told = asked(access, caller)
    assert told["documents"] == [{"name": "burn/hot", "ms": 4_000, "principal": "eve@acme", "reads": True}]
    assert [each["name"] for each in told["principals"]] == ["eve@acme", "ann@acme"]
    assert told["spaces"] == [{"name": "burn", "ms": 4_000}]
    assert told["shards"] == [{"name": "2", "ms": 4_000}]
    assert told["longest"]["ms"] == 3_000
    assert told["failures"] == [{"space": "burn", "count": 1, "handler": "(alarm)", "replaced_ago_ms": None}]
    assert told["workers"] == [
        {"space": "burn", "principal": "pay@acme", "in_work": 2, "oldest_ms": 2, "documents_waiting": 6, "behind_ms": 4}
    ]
    assert [each["document"] for each in told["looping"]] == [*(f"burn/{key}" for key in range(5)), "echo/a"]
    assert told["backing_off"] == [{"space": "burn", "document": "burn/hot", "cause": "ring", "failures": 3, "delay_ms": 200}]
    assert told["paused"] == [{"document": "burn/hot", "handler": "spin", "pauses": 1, "now": False}]
    assert told["handlers"] == [], "a handler without a finished call has no mean duration"
    assert [tuple(each.values()) for each in told["clients"]] == [("kiosk@acme", 600, 0), ("wall@acme", 0, 70)]


@pytest.mark.parametrize(("ago_ms", "deployments", "named"), [(9_000, 2, True), (9_000, 1, False), (-1, 3, False)])
def test_a_deployment_is_named_if_it_replaced_code_before_the_last_failure(ago_ms: int, deployments: int, named: bool) -> None:
    """Or whoever has rolled back is told to do it again."""
    (failures,) = asked(SECURE, "olga@staff", ago_ms, deployments)["failures"]
    assert (failures["replaced_ago_ms"] is not None) == named


def test_a_rollback_is_not_named_as_the_cause_of_later_failures() -> None:
    (failures,) = asked(SECURE, "olga@staff", 9_000, 3, is_rolled_back=True)["failures"]
    assert failures["replaced_ago_ms"] is None


@pytest.mark.parametrize("caller", ["oscar@staff", "owen@staff"])
def test_other_callers_see_only_durations(caller: str) -> None:
    told = asked(SECURE, caller)
    p99_ms = told.pop("p99_ms")
    assert 2_000 <= p99_ms < 2_400
    assert {tuple(each.values()) for each in told.pop("looping")} == {("burn", "", 1_500), ("echo", "", 1_000)}
    assert told == {
        "window_ms": 3_000,
        "busy_ms": 4_000,
        "calls": 100,
        "longest": {"ms": 3_000},
        "syncs": 0,
        "sync_ms": 0,
        "packets": [],
        "peers_hanging": ["n3"],
        "stalled_asks": 2 * [{"space": "burn", "document": "", "principal": "", "waiting_ms": 5, "attempts": 3}],
        "backing_off": [{"space": "burn", "document": "", "cause": "", "failures": 3, "delay_ms": 200}],
        "failures": [{"space": "burn", "count": 1, "handler": "", "replaced_ago_ms": None}],
    }


def test_documents_that_are_loading_now_come_before_those_that_were_paused_earlier() -> None:
    paused = asked(Access(), "", loading=1)["paused"]
    assert [(each["document"], each["pauses"], each["now"]) for each in paused] == [
        ("burn/cold0", 0, True),
        ("burn/hot", 1, False),
    ]
