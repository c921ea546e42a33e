"""Measures what unused groups cost: CPU and memory of real nodes that hold thousands of groups and do nothing.

A cluster with few groups is measured first, as a baseline. It shows what the process itself, heartbeats and gossip cost.

cpu_percent            CPU time of each node, in percent of one core
cpu_percent_baseline   the same with few groups
bytes_per_group        how much more resident memory a node uses than in the baseline, for each additional replica
start_s                from starting the processes until all gateways answer
leaders_s              from starting the processes until every node knows a leader of every group
quiet_s                from starting the processes until no node does anything but send heartbeats
first_use_ms           how long the first operation in a sleeping group takes
"""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from chaos.bench.measuring import Say, cpu_s
from chaos.live.processes import LiveCluster, NotReached, until
from cluster.command_errors import CommandFailed
from cluster.errors import ClusterError
from cluster.local.examples import example
from cluster.local.local_cluster import exited

FEW: Final = 3
"""Groups in the baseline."""
SPACE: Final = "counter"
SETTINGS: Final[dict[str, str | int]] = {"placement_warm_up_ms": 2_000, "placement_balance_after_ms": 3_000}
"""Leaders are spread soon after the start, and not only after the pause that suits a real cluster."""
LEADERS_TIMEOUT_S: Final = 600.0
QUIET_TIMEOUT_S: Final = 120.0
QUIET_CPU_PERCENT: Final = 5.0
"""Elections and their follow-up work are over when every node uses less than this QUIET_WINDOWS times in a row."""
QUIET_WINDOWS: Final = 3
QUIET_WINDOW_S: Final = 1.0
POLL_S: Final = 0.5
STATUS_TIMEOUT_S: Final = 30.0


@dataclass(slots=True)
class Usage:
    """The measurements of one cluster. rss_bytes, cpu_percent, groups: by node. groups: how many replicas the node holds."""

    start_s: float
    leaders_s: float
    quiet_s: float
    rss_bytes: dict[str, int]
    cpu_percent: dict[str, float]
    groups: dict[str, int]
    first_use_ms: list[float]


async def bench_idle(folder: Path, say: Say, *, groups: int, nodes: int, seconds: float, wakes: int) -> dict[str, Any]:
    """Run the benchmark in an empty folder.

    groups: how many shards of documents; there is also the system shard. seconds: how long CPU time is measured. wakes: how
    many random groups are used once afterwards. Raises NotReached if groups stay without a leader, CommandFailed if a node
    exits.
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


async def _measured(folder: Path, say: Say, *, groups: int, nodes: int, seconds: float, wakes: int) -> Usage:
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


async def _poll(live: LiveCluster, what: str, missing: Callable[[], Awaitable[str]], timeout_s: float, say: Say) -> None:
    """Wait until `missing` returns nothing. Each change of what it returns is reported as progress."""
    deadline = time.monotonic() + timeout_s
    reported = ""
    while True:
        trouble = await missing()
        if not trouble:
            say(what)
            return
        if dead := exited(live.local):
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
    leads = [node.leads for node in placement.nodes]
    if sum(leads) and max(leads) - min(leads) < 2:
        return ""
    return ", ".join(f"{node.node_id} leads {node.leads}" for node in placement.nodes)


async def _held(live: LiveCluster) -> dict[str, int]:
    rows = await live.ask(live.nodes[0], "ListNodes", timeout_s=STATUS_TIMEOUT_S)
    return {row.node_id: row.replicas for row in rows.nodes}


async def quiet(live: LiveCluster, say: Say, seconds: float) -> None:
    """Wait until all nodes only send heartbeats. This looks at the CPU time of the nodes, so other load does not matter.

    seconds: how long the measurement takes that comes next. A window lasts at most twice as long.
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
    """Create documents in `count` random groups, one after the other. Returns how long each took."""
    await live.deploy(SPACE, example(SPACE))
    taken_ms, source = [], random.Random()
    async with live.client() as client:
        for _ in range(count):
            began = time.monotonic()
            await client.create(SPACE, f"key-{source.getrandbits(62)}")
            taken_ms.append((time.monotonic() - began) * 1000)
    return taken_ms
