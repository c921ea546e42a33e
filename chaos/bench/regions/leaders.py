"""Measures how long leaders take to follow their clients, which are first in the third region and then in the first.

The best possible latency is the least that the network allows with any leader, plus the latency of the same writes without
delays on this machine. Placement has its default settings.
"""

from __future__ import annotations

import itertools
import statistics
import time
from collections import defaultdict
from pathlib import Path
from typing import Any, Final

from chaos.bench.load import SPACE
from chaos.bench.measuring import ProgressCallback
from chaos.bench.pauses.workloads import offer
from chaos.bench.regions.clusters import NODES, Calls, Plan, commit_ms, moot_calls, moot_cluster
from chaos.live.processes import LiveCluster

SHARDS: Final = 3
"""One for each node, so that following the clients conflicts with an even spread of leaders."""
RATE: Final = 15
"""Writes per second to each shard."""
SAMPLE_S: Final = 1.0
NEAR: Final = 1.2
"""The factor by which a latency may exceed the best possible one."""
SAMPLES_NEAR: Final = 3
"""The number of consecutive samples that must be that low."""
PATIENCE_S: Final = 90.0


async def measure_leaders(folder: Path, say: ProgressCallback, plan: Plan) -> dict[str, Any]:
    """Return one entry for each stay of the clients in a region. Its `seconds` is None if the leaders did not follow."""
    async with moot_cluster(folder, shards=SHARDS, settings={}) as (live, network):
        keys = await _create_one_per_shard(live)
        async with moot_calls(live.nodes[0].address) as calls:
            local_ms = statistics.median([await _sample_ms(calls, keys) for _ in range(SAMPLES_NEAR)])
        network.spread(plan.topology)
        stays = []
        for gateway in (live.nodes[-1], live.nodes[0]):
            limit_ms = min(commit_ms(plan.topology, gateway.node_id, leader) for leader in NODES)
            say(f"clients at {gateway.node_id}: waiting for {NEAR * (limit_ms + local_ms):.0f} ms or less")
            async with moot_calls(gateway.address) as calls:
                found = await _until_near(calls, keys, limit_ms + local_ms)
            stays.append({"gateway": gateway.node_id, "limit_ms": limit_ms, **found})
    return {"local_ms": round(local_ms, 1), "stays": stays}


async def _create_one_per_shard(live: LiveCluster) -> list[str]:
    keys: dict[int, str] = {}
    for key in map(str, itertools.count()):
        where = await live.ask(live.nodes[0], "Where", document={"space": SPACE, "key": key})
        keys[where.shard.shard_id] = key
        if len(keys) == SHARDS:
            break
    async with live.client() as client:
        for key in keys.values():
            await client.create(SPACE, key)
    return list(keys.values())


async def _sample_ms(calls: Calls, keys: list[str]) -> float:
    """Write to all shards for a moment, and return the median latency of the slowest."""
    latencies_ms = defaultdict(list)

    async def write(number: int) -> None:
        began_s = time.monotonic()
        await calls.write(keys[number])
        latencies_ms[number].append(1000 * (time.monotonic() - began_s))

    await offer(write, len(keys), RATE * len(keys), SAMPLE_S)
    return max(statistics.median(each) for each in latencies_ms.values())


async def _until_near(calls: Calls, keys: list[str], best_ms: float) -> dict[str, Any]:
    began_s = time.monotonic()
    samples_ms = []
    near_at_s: list[float] = []
    while len(near_at_s) < SAMPLES_NEAR and time.monotonic() - began_s < PATIENCE_S:
        samples_ms.append(await _sample_ms(calls, keys))
        if samples_ms[-1] <= NEAR * best_ms:
            near_at_s.append(time.monotonic() - began_s)
        else:
            near_at_s.clear()
    return {
        "best_ms": round(best_ms, 1),
        "seconds": round(near_at_s[0], 1) if len(near_at_s) == SAMPLES_NEAR else None,
        "samples_ms": [round(each, 1) for each in samples_ms],
    }
