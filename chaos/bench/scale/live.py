"""Measures the connections, traffic, CPU time and memory of idle node processes in a balanced cluster."""

from __future__ import annotations

import asyncio
import time
from functools import partial
from pathlib import Path
from statistics import mean
from typing import Any, Final

import psutil

from chaos.bench.measuring import ProgressCallback, cpu_s
from chaos.live.processes import LiveCluster, until
from cluster.tools.local.local_cluster import LocalNode

SETTINGS: Final[dict[str, str | int]] = {"placement_warm_up_ms": 2_000, "placement_balance_after_ms": 5_000}
BALANCE_TIMEOUT_S: Final = 900.0
QUIET_S: Final = 8.0
"""How long placement must stay settled. It exceeds the delay before rebalancing, and the interval of load reports."""
COUNTERS: Final = {"frames": "moot_peer_frames_sent_total", "bytes": "moot_peer_sent_bytes_total"}


async def bench_scale_live(
    folder: Path, say: ProgressCallback, *, nodes: int, shards_per_node: int, seconds: float
) -> dict[str, Any]:
    """Return the mean and the maximum of each measurement over all nodes. Raises NotReached and CommandFailed."""
    shards = nodes * shards_per_node
    live = LiveCluster(folder, nodes, shards=shards, settings=SETTINGS, nodes_max=nodes)
    try:
        say(f"starting {nodes} nodes with {shards} shards")
        for node in live.nodes:
            live.local.start(node)
            if node.joined:  # dozens of starting processes would starve the running ones
                await until(partial(live.ask, node, "GetStatus"), f"{node.node_id} serves")
        say("waiting for balance")
        await _balanced(live)
        await live.healthy()
        say(f"measuring for {seconds:g} s")
        rows = await asyncio.gather(*[_measure(live, node, seconds) for node in live.nodes])
        for node, row in zip(live.nodes, rows, strict=True):
            row["connections"] = _peer_connections(live, node)
    finally:
        live.local.kill_all()
    summaries = {
        key: {"mean": round(mean(row[key] for row in rows), 1), "max": round(max(row[key] for row in rows), 1)}
        for key in rows[0]
    }
    return {"nodes": nodes, "shards": shards, "seconds": seconds, **summaries}


async def _balanced(live: LiveCluster) -> None:
    busy_s = time.monotonic()

    async def settled() -> bool:
        nonlocal busy_s
        placement = await live.ask(live.nodes[0], "ExplainPlacement")
        if not placement.settled or len(placement.nodes) < len(live.nodes):
            busy_s = time.monotonic()
        return time.monotonic() - busy_s > QUIET_S

    await until(settled, "a balanced cluster", BALANCE_TIMEOUT_S)


async def _measure(live: LiveCluster, node: LocalNode, seconds: float) -> dict[str, float]:
    process = live.process(node)
    before = (await live.ask(node, "GetCounters")).metrics
    began_s, began_cpu_s = time.monotonic(), cpu_s(process)
    await asyncio.sleep(seconds)
    cpu_percent = 100 * (cpu_s(process) - began_cpu_s) / (time.monotonic() - began_s)
    after = (await live.ask(node, "GetCounters")).metrics
    rates = {key: (after[name] - before[name]) / (time.monotonic() - began_s) for key, name in COUNTERS.items()}
    return {**rates, "cpu_percent": cpu_percent, "memory_mib": process.memory_info().rss / 2**20}


def _peer_connections(live: LiveCluster, node: LocalNode) -> int:
    ports = {each.peer_port for each in live.nodes}
    established = [each for each in live.process(node).net_connections("tcp") if each.status == psutil.CONN_ESTABLISHED]
    return sum(any(end and end.port in ports for end in (each.laddr, each.raddr)) for each in established)
