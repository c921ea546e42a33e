"""Tests for the server of `moot dashboard`: its responses and access control."""

from __future__ import annotations

import re
import time
from types import SimpleNamespace
from typing import Any

import pytest

from cluster.tools.dashboard import poller
from cluster.tools.dashboard.poller import percentile
from cluster.tools.dashboard.server import FILES, parts_of
from cluster.tools.dashboard.shards import shards_page
from cluster.tools.rpc.calls import ClusterAccess
from cluster.v1 import admin_pb2
from tests.cli.scripted import scripted
from tests.cli.status.healthy_cluster import well
from tests.tools.devserver.dashboard_serving import dashboard
from tests.tools.devserver.projects import places_of

READING = {
    "GetStatus",
    "ListNodes",
    "ListHalted",
    "ListDivergences",
    "ExplainPlacement",
    "GetCounters",
    "ListShards",
    "ListSpaces",
    "ListSpaceErrors",
    "ListFailures",
}


def reachable(status: dict[str, Any]) -> bool:
    """The first question of a busy machine may come too late."""
    return bool(status["reachable"])


def counting(*answers: dict[int, int], generation: int = 1) -> list[Any]:
    """What GetCounters says, one after the other. answers: how many calls took at most so many microseconds."""
    return [
        {"boot_generation": generation, "calls": [{"at_most_us": us, "count": count} for us, count in each.items()]}
        for each in answers
    ]


# -- the cluster ---------------------------------------------------------------------------------------------------------


async def test_the_page_gets_each_problem_and_the_command_that_fixes_it() -> None:
    async with scripted("n1", "n2") as nodes:
        well(nodes, healthy=False, shards_under_replicated=[3])
        nodes[0].answers["ListNodes"][0]["nodes"][1]["state"] = "NODE_STATE_DEAD"  # type: ignore[index]
        async with dashboard(lambda: places_of(nodes[:1])) as page:
            status = await page.until("status", reachable)
    assert (status["state"], status["findings"][0]["text"]) == ("degraded", "n2 is dead")
    assert status["findings"][0]["next"] == [
        {"text": "start it, or investigate: "},
        {"command": "moot nodes --why n2"},
        {"text": "; if it is permanently lost: "},
        {"command": "moot node decommission n2"},
    ]


async def test_a_cluster_that_does_not_answer_is_a_finding_too() -> None:
    way = ClusterAccess(["127.0.0.1:9"], lambda who: {"principal": "olga@staff"})
    async with dashboard(lambda: way.routes) as page:
        status = await page.until("status")
        (found,) = status["findings"]
        assert (status["state"], found["severity"]) == ("unreachable", "error")
        assert found["text"].startswith("127.0.0.1:9: ")
        assert (await page.get("/api/spaces")).status == 503


async def test_rates_are_what_all_nodes_answered_since_the_last_second(monkeypatch: pytest.MonkeyPatch) -> None:
    now_s, sample = 0.0, poller.MetricsPoller._sample

    async def two_seconds_later(self: poller.MetricsPoller) -> None:
        """On a busy machine the answers of one round come at different times."""
        nonlocal now_s
        now_s += 2.0
        await sample(self)

    monkeypatch.setattr(poller.MetricsPoller, "_sample", two_seconds_later)
    monkeypatch.setattr(poller, "time", SimpleNamespace(monotonic=lambda: now_s, time_ns=time.time_ns))
    async with scripted("n1", "n2", "n3") as nodes:
        well(nodes)
        nodes[0].answers["GetCounters"] = counting({1_000: 5}, {1_000: 5, 2_000: 98})
        nodes[1].answers["GetCounters"] = counting({1_000: 7}, {1_000: 7, 9_000: 2})
        async with dashboard(lambda: places_of(nodes)) as page:
            samples = await page.until("samples", lambda samples: any(each["calls"] for each in samples))
    busy = next(each for each in samples if each["calls"])
    assert (busy["p50_ms"], busy["p99_ms"]) == (2.0, 9.0)
    assert (busy["calls"], busy["nodes"]["n1"]["calls"], busy["nodes"]["n2"]["calls"]) == (50, 49, 1)
    assert list(busy["silent"]) == ["n3"], "a node of an older release does not know the call, and the others are shown"


async def test_the_counters_of_a_restarted_node_start_over() -> None:
    async with scripted("n1") as nodes:
        well(nodes)
        nodes[0].answers["GetCounters"] = [*counting({1_000: 900}), *counting({1_000: 1}, {1_000: 3}, generation=2)]
        async with dashboard(lambda: places_of(nodes)) as page:
            samples = await page.until("samples", lambda samples: any(each["calls"] for each in samples))
    assert all(each["calls"] is None or each["calls"] >= 0 for each in samples)


async def test_only_queries_reach_the_cluster() -> None:
    async with scripted("n1") as nodes:
        well(nodes)
        nodes[0].answers["ListShards"] = [{"shards": []}]
        nodes[0].answers["ListSpaces"] = [{"spaces": [{"name": "chat"}]}]
        nodes[0].answers["ListSpaceErrors"] = [{"errors": [{"error_id": "e1", "traceback": "line 7"}]}]
        async with dashboard(lambda: places_of(nodes)) as page:
            await page.until("status", reachable)
            assert (await page.ask("shards?find=&limit=1"))["found"] == 0
            assert [each["space"] for each in (await page.ask("spaces"))["spaces"]] == ["chat"]
            (group,) = (await page.ask("failures?space=chat&limit=1"))["chat"]["groups"]
            assert group["traceback"] == "line 7"
        assert {method for method, _ in nodes[0].admin_calls} <= READING


def test_a_percentile_is_the_longest_duration_of_its_share() -> None:
    calls = {1_000: 98, 5_000: 1, 80_000: 1, 90_000: 0}
    assert [percentile(calls, share) for share in (0.5, 0.98, 0.99, 1.0)] == [1.0, 1.0, 5.0, 80.0]
    assert percentile({1_000: 0}, 0.5) is None


def test_commands_in_next_steps_can_be_copied() -> None:
    assert parts_of("compare their releases (moot nodes) and their secrets (moot secrets status)") == [
        {"text": "compare their releases ("},
        {"command": "moot nodes"},
        {"text": ") and their secrets ("},
        {"command": "moot secrets status"},
        {"text": ")"},
    ]
    assert parts_of("`moot doc log 'a/b; c)'` shows it") == [{"command": "moot doc log 'a/b; c)'"}, {"text": " shows it"}]


def test_shards_that_need_attention_come_first() -> None:
    status = {
        "shards_without_quorum": [7],
        "shards_leaderless": [7, 5],
        "replicas_replaying": [],
        "halted": [],
        "replicas_lagging": [{"shard": 9}],
        "shards_under_replicated": [7, 9, 2],
        "shards_changing": [],
    }
    shards = [admin_pb2.Shard(shard_id=number, leader="n1") for number in range(1_000)]
    listed = admin_pb2.ListShardsResponse(shards=shards)
    page = shards_page(listed, status, "", 5)
    told = [(row["shard"], row["condition"]) for row in page["shards"]]
    assert told == [(7, "no majority"), (5, "no leader"), (9, "lags"), (2, "lacks a replica"), (0, "fine")]
    assert (page["found"], page["conditions"][-1]) == (1_000, {"condition": "fine", "count": 996})
    assert [row["shard"] for row in shards_page(listed, status, "321", 5)["shards"]] == [321]
    assert shards_page(listed, status, "n1", 5)["found"] == 1_000
    assert shards_page(listed, status, "lags", 5)["found"] == 1


# -- who may ask ---------------------------------------------------------------------------------------------------------


async def test_pages_of_other_sites_get_nothing() -> None:
    way = ClusterAccess(["127.0.0.1:9"], lambda who: {"principal": "olga@staff"})
    async with dashboard(lambda: way.routes) as page:
        for headers in ({"host": "evil.example"}, {"origin": "http://evil.example"}, {"sec_fetch_site": "cross-site"}):
            for path in ("/", "/api/live", "/api/spaces"):
                assert (await page.get(path, **headers)).status == 403, (headers, path)
        shown = await page.get("/")
        policy = shown.headers["content-security-policy"]
        assert "default-src 'none'" in policy
        assert "unsafe" not in policy
        inline = re.search(rb"<script(?![^>]*\bsrc=)|\son\w+=|style=", shown.body)
        assert inline is None, "the policy refuses scripts within the page"


async def test_in_a_secure_cluster_only_a_client_with_the_full_url_sees_anything() -> None:
    way = ClusterAccess(["127.0.0.1:9"], lambda who: {"principal": "olga@staff"})
    async with dashboard(lambda: way.routes, key="sesame") as page:
        for path in ("live", "shards?find=", "spaces", "documents?space=a&prefix=", "document?name=a/b"):
            for headers in ({}, {"authorization": "Bearer sesam"}):
                assert (await page.get(f"/api/{path}", **headers)).status == 401, path
        assert (await page.get("/api/spaces", authorization="Bearer sesame")).status == 503, "no node answers"
        assert [(await page.get(path)).status for path in FILES] == [200] * len(FILES), "the page itself has no secrets"


async def test_invalid_queries_are_rejected_with_their_cause() -> None:
    way = ClusterAccess(["127.0.0.1:9"], lambda who: {"principal": "olga@staff"})
    async with dashboard(lambda: way.routes) as page:
        for path, told in (
            ("document?name=lobby", "space/key"),
            ("commands?name=chat/lobby&last=-1", "last must be a number"),
            ("past?name=chat/lobby&step=1", "'as' must be given exactly once"),
            ("past?name=chat/lobby&step=1&as=ann", "ann"),
        ):
            refused = await page.get(f"/api/{path}")
            assert (refused.status, told in refused.json["error"]["message"]) == (400, True), refused.body
