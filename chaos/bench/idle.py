"""Measures the CPU and memory usage of real nodes that host thousands of idle Raft groups.

A cluster with few groups is measured first, as a baseline for the process itself, heartbeats and gossip.

cpu_percent            CPU time of each node, in percent of one core
cpu_percent_baseline   the same with few groups
bytes_per_group        resident memory above the baseline, per additional replica
start_s                time from starting the processes until all gateways respond
leaders_s              time from starting the processes until every node knows a leader for every group
quiet_s                time from starting the processes until the nodes only send heartbeats
first_use_ms           latency of the first operation in a quiesced group
"""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from chaos.bench.measuring import ProgressCallback, cpu_s
from chaos.live.processes import LiveCluster, NotReached, until
from cluster.errors import ClusterError
from cluster.foundation.command_errors import CommandFailed
from cluster.tools.local.examples import example
from cluster.tools.local.local_cluster import describe_exit

FEW: Final = 3
"""Groups in the baseline."""
SPACE: Final = "counter"
SETTINGS: Final[dict[str, str | int]] = {"placement_warm_up_ms": 2_000, "placement_balance_after_ms": 3_000}
"""Rebalance leaders soon after the start, without the delay that suits a production cluster."""
LEADERS_TIMEOUT_S: Final = 600.0
QUIET_TIMEOUT_S: Final = 120.0
QUIET_CPU_PERCENT: Final = 5.0
"""The cluster counts as quiet when every node's CPU usage is below this for QUIET_WINDOWS consecutive windows."""
QUIET_WINDOWS: Final = 3
QUIET_WINDOW_S: Final = 1.0
POLL_S: Final = 0.5
STATUS_TIMEOUT_S: Final = 30.0


@dataclass(slots=True)
class Usage:
    """The measurements of one idle cluster. The dictionaries are keyed by node, and `groups` counts each node's replicas."""

    start_s: float
    leaders_s: float
    quiet_s: float
    rss_bytes: dict[str, int]
    cpu_percent: dict[str, float]
    groups: dict[str, int]
    first_use_ms: list[float]


async def bench_idle(
    folder: Path, say: ProgressCallback, *, groups: int, nodes: int, seconds: float, wakes: int
) -> dict[str, Any]:
    """Run the benchmark in an empty directory.

    groups: the number of document shards, in addition to the system shard.
    seconds: the duration of the CPU measurement.
    wakes: the number of random groups to use once afterwards.

    Raises NotReached if groups remain leaderless, and CommandFailed if a node exits.
    """
    say(f"{nodes} nodes with {min(FEW, groups)} groups: the baseline")
    few = await _measured(folder / "few", say, groups=min(FEW, groups), nodes=nodes, seconds=seconds, wakes=0)
    say(f"{nodes} nodes with {groups} groups")
    many = await _measured(folder / "many", say, groups=groups, nodes=nodes, seconds=seconds, wakes=wakes)
    more = {name: many.groups[name] - few.groups[name] for name in many.groups}
    return {
        "groups": groups,
        "nodes": nodes,
        "seconds": seconds,
        "cpu_percent": many.cpu_percent,
        "cpu_percent_max": max(many.cpu_percent.values()),
        "cpu_percent_baseline": few.cpu_percent,
        "bytes_per_group": {
            name: round((many.rss_bytes[name] - few.rss_bytes[name]) / more[name]) if more[name] else 0 for name in more
        },
        "rss_bytes": many.rss_bytes,
        "rss_bytes_baseline": few.rss_bytes,
        "replicas": many.groups,
        "start_s": round(many.start_s, 2),
        "leaders_s": round(many.leaders_s, 2),
        "quiet_s": round(many.quiet_s, 2),
        "first_use_ms": [round(each, 2) for each in many.first_use_ms],
    }


async def _measured(folder: Path, say: ProgressCallback, *, groups: int, nodes: int, seconds: float, wakes: int) -> Usage:
    live = LiveCluster(folder, nodes, shards=groups, settings=SETTINGS)
    try:
        began = time.monotonic()
        live.start_all()
        await _poll(live, "every gateway answers", lambda: _answering(live), LEADERS_TIMEOUT_S, say)
        start_s = time.monotonic() - began
        await _poll(live, "every group has a leader", lambda: _leaderless(live), LEADERS_TIMEOUT_S, say)
        leaders_s = time.monotonic() - began
        await _poll(live, "every node leads as many", lambda: _uneven(live), QUIET_TIMEOUT_S, say)
        await quiet(live, say, seconds)
        quiet_s = time.monotonic() - began
        held = await _held(live)
        say(f"measuring for {seconds:g} s")
        cpu = await _cpu_percent(live, seconds)
        rss = {node.node_id: live.process(node).memory_info().rss for node in live.nodes}
        first_use_ms = await _first_uses(live, wakes) if wakes else []
        return Usage(start_s, leaders_s, quiet_s, rss, cpu, held, first_use_ms)
    finally:
        live.local.kill_all()


async def _poll(
    live: LiveCluster, what: str, missing: Callable[[], Awaitable[str]], timeout_s: float, say: ProgressCallback
) -> None:
    """Wait until `missing` returns an empty string. Each new value is reported as progress."""
    deadline = time.monotonic() + timeout_s
    reported = ""
    while True:
        trouble = await missing()
        if not trouble:
            say(what)
            return
        if dead := describe_exit(live.local):
            raise CommandFailed(dead)
        if time.monotonic() >= deadline:
            raise NotReached(f"{what}: not within {timeout_s:.0f} s: {trouble}; {live.last_words()}")
        if trouble != reported:
            say(f"  {trouble}")
            reported = trouble
        await asyncio.sleep(POLL_S)


async def _answering(live: LiveCluster) -> str:
    silent = []
    for node in live.nodes:
        try:
            await live.ask(node, "GetStatus", timeout_s=STATUS_TIMEOUT_S)
        except ClusterError:
            silent.append(node.node_id)
    return f"{', '.join(silent)} not yet" if silent else ""


async def _leaderless(live: LiveCluster) -> str:
    missing = []
    for node in live.nodes:
        try:
            status = await live.ask(node, "GetStatus", timeout_s=STATUS_TIMEOUT_S)
        except ClusterError as error:
            missing.append(f"{node.node_id} does not answer ({error.message})")
            continue
        if status.shards_leaderless:
            missing.append(
                f"{node.node_id} knows {status.shards_total - len(status.shards_leaderless)} of {status.shards_total}"
            )
    return "; ".join(missing)


async def _uneven(live: LiveCluster) -> str:
    """Placement balances leaders some time after the start. The measurement must wait for that."""
    placement = await until(lambda: live.ask(live.nodes[0], "ExplainPlacement", timeout_s=STATUS_TIMEOUT_S), "a controller")
    leads = [node.leads - (node.node_id == placement.node_id) for node in placement.nodes]  # shard 0 does not count
    if sum(leads) > 0 and max(leads) - min(leads) < 2:
        return ""
    return ", ".join(f"{node.node_id} leads {node.leads}" for node in placement.nodes)


async def _held(live: LiveCluster) -> dict[str, int]:
    rows = await live.ask(live.nodes[0], "ListNodes", timeout_s=STATUS_TIMEOUT_S)
    return {row.node_id: row.replicas for row in rows.nodes}


async def quiet(live: LiveCluster, say: ProgressCallback, seconds: float) -> None:
    """Wait until all nodes only send heartbeats. This uses the nodes' CPU time, so other load on the machine does not matter.

    seconds: the duration of the subsequent measurement. A sampling window is at most twice as long.
    """
    deadline = time.monotonic() + QUIET_TIMEOUT_S
    window_s = min(QUIET_WINDOW_S, 2 * seconds)
    calm = 0
    while calm < QUIET_WINDOWS:
        used = await _cpu_percent(live, window_s)
        calm = calm + 1 if max(used.values()) < QUIET_CPU_PERCENT else 0
        if time.monotonic() >= deadline:
            raise NotReached(f"nodes that do nothing but beat: not within {QUIET_TIMEOUT_S:.0f} s: {used} % of a core")
        if not calm:
            say("  " + ", ".join(f"{name} uses {percent:.1f} %" for name, percent in used.items()))


async def _cpu_percent(live: LiveCluster, seconds: float) -> dict[str, float]:
    """CPU time of each node during some seconds, in percent of one core."""
    processes = {node.node_id: live.process(node) for node in live.nodes}
    began = {name: (time.monotonic(), cpu_s(process)) for name, process in processes.items()}
    await asyncio.sleep(seconds)
    return {
        name: round(100 * (cpu_s(process) - began[name][1]) / (time.monotonic() - began[name][0]), 2)
        for name, process in processes.items()
    }


async def _first_uses(live: LiveCluster, count: int) -> list[float]:
    """Create documents sequentially in `count` random groups. Returns the latency of each."""
    await live.deploy(SPACE, example(SPACE))
    taken_ms, source = [], random.Random()
    async with live.client() as client:
        for _ in range(count):
            began = time.monotonic()
            await client.create(SPACE, f"key-{source.getrandbits(62)}")
            taken_ms.append((time.monotonic() - began) * 1000)
    return taken_ms
