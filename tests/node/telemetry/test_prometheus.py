"""Tests for the metrics that a real node exports."""

from __future__ import annotations

import asyncio
import contextlib
import math
import urllib.request
from pathlib import Path
from types import SimpleNamespace

import pytest
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.parser import text_string_to_metric_families

from chaos.bench.neighbours.workloads import HERE as HEAVY_DOCUMENTS
from chaos.live.load import LEDGER
from chaos.live.processes import LiveCluster, until
from cluster.errors import BudgetExceeded
from cluster.node.monitoring.call_latency import LatencyHistogram
from cluster.node.telemetry.labelled_metrics import LABELLED
from cluster.node.telemetry.metrics import COUNTERS, GAUGES
from cluster.node.telemetry.prometheus import NodeCollector
from tests.cli.terminal import called
from tests.listening import TIMEOUT_S
from tests.node.transport.recorder import free_port


def read(port: int) -> dict[str, float]:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=TIMEOUT_S) as answer:
        families = text_string_to_metric_families(answer.read().decode())
        samples = [sample for family in families for sample in family.samples]
        return {sample.name: sample.value for sample in samples if sample.name not in LABELLED}


def test_prometheus_can_sum_and_rank_the_metrics() -> None:
    """One NaN makes a sum of all nodes NaN, and percentiles need a last bucket of this spelling."""
    node_metrics = SimpleNamespace(latest={"moot_nodes_alive": 3, "moot_archive_lag_seconds": math.nan, "moot_fsyncs_total": 7})
    node_metrics.labelled = SimpleNamespace(
        latest={"moot_shard_commands_total": {"3": 5}, "moot_peer_silence_seconds": {"n2": 1}}
    )
    times = LatencyHistogram()
    times.note(1e9, 2, 0.0)
    registry = CollectorRegistry(auto_describe=False)
    registry.register(NodeCollector(node_metrics, times))  # type: ignore[arg-type]
    shown = generate_latest(registry).decode()
    assert 'moot_call_seconds_bucket{le="+Inf"} 2.0' in shown
    assert "moot_nodes_alive 3.0" in shown
    assert "moot_fsyncs_total 7.0" in shown
    assert 'moot_shard_commands_total{shard="3"} 5.0' in shown
    assert 'moot_peer_silence_seconds{peer="n2"} 1.0' in shown
    assert "archive" not in shown
    assert "nan" not in shown.lower()


async def test_a_node_reports_its_state_and_activity(tmp_path: Path) -> None:
    port = free_port()
    async with LiveCluster(tmp_path / "cluster", 1, shards=2, settings={"metrics_port": port}) as live:
        await live.deploy("ledger", LEDGER)

        async def settled() -> dict[str, float] | None:
            """A new cluster of one runs three commands: creation, registration and the deployment.

            On a busy machine the deployment is not the last.
            """
            metrics = await asyncio.to_thread(read, port)
            return metrics if metrics["moot_commands_applied_total"] == 3 else None

        before = await until(settled, "the node is registered")
        assert before is not None
        times = {f"moot_call_seconds_{part}" for part in ("bucket", "count", "sum")}
        known = {name for name in GAUGES.keys() | COUNTERS.keys() if not name.startswith("moot_archive_")}
        assert before.keys() == known | times, "without an archive nothing is told of one"
        async with live.client() as client:
            await client.create("ledger", "a")
            for number in range(5):
                await client.send("ledger", "a", "append", {"number": number})
        after = await asyncio.to_thread(read, port)
        assert after["moot_commands_applied_total"] - before["moot_commands_applied_total"] == 6
        assert after["moot_call_seconds_count"] - before["moot_call_seconds_count"] == 6
        assert after["moot_call_seconds_sum"] > before["moot_call_seconds_sum"]
        assert after["moot_fsyncs_total"] > before["moot_fsyncs_total"]
        assert (after["moot_shards_held"], after["moot_shards_led"], after["moot_nodes_alive"]) == (3, 3, 1)
        assert after["moot_documents_in_memory"] >= 1
        assert min(after["moot_memory_bytes"], after["moot_disk_free_bytes"]) > 0
        counters = await live.ask(live.nodes[0], "GetCounters")
        assert counters.node_id == live.nodes[0].node_id
        assert counters.metrics["moot_commands_applied_total"] == after["moot_commands_applied_total"]
        assert sum(each.count for each in counters.calls) == after["moot_call_seconds_count"]


@pytest.mark.slow
async def test_metrics_count_paused_documents_and_top_names_them(tmp_path: Path) -> None:
    port = free_port()
    async with LiveCluster(tmp_path / "cluster", 1, shards=1, settings={"metrics_port": port}) as live, live.client() as client:
        await live.deploy("games", HEAVY_DOCUMENTS / "game.py")
        await client.create("games", "slow")
        seen = asyncio.Event()

        async def spin() -> None:
            while not seen.is_set():
                with contextlib.suppress(BudgetExceeded):
                    await client.send("games", "slow", "spin")

        async def top(*options: str):
            return await asyncio.to_thread(called, "top", "--once", *options, "--address", live.addresses[0], cwd=tmp_path)

        async def is_counted() -> bool:
            metrics = await asyncio.to_thread(read, port)
            assert metrics["moot_documents_parked"] == 0, "a paused document does not wait for an abort"
            return metrics["moot_documents_paused"] == 1

        async def is_named() -> bool:
            return any(row["now_on"] == ["n1"] for row in (await top("--json")).json["paused"])

        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(spin())
            await until(is_counted, "the gauge counts the paused document")
            await until(is_named, "top shows that it is paused now")
            seen.set()

        after = await asyncio.to_thread(read, port)
        assert after["moot_documents_paused"] == 0
        (row,) = [row for row in (await top("--json")).json["paused"] if row["handler"] == "spin"]
        assert (row["name"], row["now_on"]) == ("games/slow", []), "it stays listed for the length of the window"
        assert 0 < row["pauses"] <= after["moot_document_pauses_total"]
        assert "paused document" in (await top()).out
