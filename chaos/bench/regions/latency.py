"""Measures writes and linearizable reads at a fixed rate. The client and the leader are in the third region."""

from __future__ import annotations

import asyncio
import statistics
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any, Final

from chaos.bench.etcd import MOVE_LEADER, EtcdCluster, encode_id
from chaos.bench.load import SPACE
from chaos.bench.measuring import ProgressCallback, RunFailed, percentile
from chaos.bench.pauses.workloads import offer
from chaos.bench.regions.clusters import (
    NODES,
    SHARD,
    Calls,
    Plan,
    commit_ms,
    etcd_calls,
    etcd_cluster,
    moot_calls,
    moot_cluster,
)

KEY: Final = "latency"
LEADER: Final = NODES[-1]
WARM_UP_S: Final = 1.5
"""Long enough for the nodes to measure their round trips."""


async def measure_latency(folder: Path, say: ProgressCallback, plan: Plan) -> dict[str, Any]:
    """Alternate between the systems, and return their latencies by operation. Raises RunFailed if a leader has changed."""
    async with AsyncExitStack() as stack:
        live, network = await stack.enter_async_context(moot_cluster(folder))
        async with live.client() as client:
            await client.create(SPACE, KEY)
        await live.transfer(SHARD, LEADER)
        network.spread(plan.topology)
        systems = {"moot": await stack.enter_async_context(moot_calls(live.local.find(LEADER).address))}
        other = await stack.enter_async_context(etcd_cluster(folder, plan.topology)) if plan.etcd else None
        if other is not None:
            await asyncio.to_thread(_move_leader, other)
            systems["etcd"] = await stack.enter_async_context(etcd_calls(other.members[-1]))

        found = await _alternate(systems, say, plan)
        if (await live.leader_of(SPACE, KEY)).node_id != LEADER:
            raise RunFailed("Moot's leader changed during the measurement")
        if other is not None and not await asyncio.to_thread(other.members[-1].is_leader):
            raise RunFailed("etcd's leader changed during the measurement")
    return {"limit_ms": commit_ms(plan.topology, LEADER, LEADER), **found}


def _move_leader(cluster: EtcdCluster) -> None:
    cluster.leader().call(MOVE_LEADER, encode_id(cluster.members[-1].member_id()))


async def _alternate(systems: dict[str, Calls], say: ProgressCallback, plan: Plan) -> dict[str, Any]:
    async def load(call: Callable[[str], Awaitable[object]], seconds: float) -> list[float]:
        return await offer(lambda _: call(KEY), 1, plan.rate, seconds)

    for calls in systems.values():
        await load(calls.write, WARM_UP_S)
    found: dict[str, Any] = {}
    for operation in Calls._fields:
        latencies_ms = defaultdict(list)
        for _ in range(plan.repeat):
            for name, calls in systems.items():
                measured_ms = await load(getattr(calls, operation), plan.seconds)
                say(f"{name}: {operation}: {statistics.median(measured_ms):.1f} ms")
                latencies_ms[name].extend(measured_ms)
        found[operation] = _compare({name: sorted(each) for name, each in latencies_ms.items()})
    return found


def _compare(ascending_ms: dict[str, list[float]]) -> dict[str, Any]:
    found: dict[str, Any] = {
        name: {"p50_ms": round(percentile(each, 50), 1), "p99_ms": round(percentile(each, 99), 1)}
        for name, each in ascending_ms.items()
    }
    if "etcd" in found:
        found["ratio_p50"] = round(found["moot"]["p50_ms"] / found["etcd"]["p50_ms"], 3)
    return found
