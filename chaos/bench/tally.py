"""Measures increments of one tally. Clients add at a fixed rate, optionally while one of their gateways is killed.

At the end, the tally must equal the number of increments.

added_per_s         increments per second; on a busy machine, this is below the target rate
commands_per_s      commands per second that the document executed
cpu_us_per_add      CPU time of the nodes per increment, excluding a killed node
p50_ms, p99_ms      latency from an increment until its response
"""

from __future__ import annotations

import asyncio
import time
from pathlib import Path
from typing import Any, Final

from chaos.bench.measuring import ProgressCallback, RunFailed, cpu_s, percentile
from chaos.live.processes import LiveCluster, turned
from cluster.client import Client
from cluster.examples import article
from cluster.foundation.session.client_events import Settings

SPACE: Final = "article"
KEY: Final = "home"
TICK_S: Final = 0.002
PATIENT: Final = Settings(operation_timeout_ms=120_000)
BEHIND_S_MAX: Final = 0.2
"""The maximum lag that a client makes up for on a busy machine. Increments beyond that are skipped."""


async def bench_tally(
    folder: Path, say: ProgressCallback, *, rate: int, seconds: float, clients: int, kill_gateway: bool
) -> dict[str, Any]:
    """Run the benchmark in an empty directory, at `rate` increments per second in total.

    Raises RunFailed if the sum is wrong.
    """
    async with LiveCluster(folder, 3, shards=1) as live, live.client() as reader:
        await live.deploy(SPACE, Path(article.__file__))
        created = await reader.create(SPACE, KEY)
        leader = await live.leader_of(SPACE, KEY)
        others = [node for node in live.nodes if node is not leader]
        say(f"{clients} clients add {rate:,} times a second, at the nodes that do not lead")
        lasting = [live.process(node) for node in live.nodes if not kill_gateway or node is not others[0]]
        began_s, before_s = time.perf_counter(), cpu_s(*lasting)

        async def load(number: int) -> tuple[int, list[float]]:
            async with live.client(*turned(others, number), leader, settings=PATIENT) as client:
                return await _add(client, rate / clients, began_s + seconds)

        loads = [asyncio.ensure_future(load(number)) for number in range(clients)]
        if kill_gateway:
            await asyncio.sleep(seconds / 2)
            say(f"{others[0].node_id} is killed")
            await live.kill(others[0])
        results = await asyncio.gather(*loads)
        took_s, used_s = time.perf_counter() - began_s, cpu_s(*lasting) - before_s
        found: Any = await reader.read(SPACE, KEY)
    added, views = sum(count for count, _ in results), found.value["views"]
    if views != added:
        raise RunFailed(f"{added:,} were added, and the tally has {views:,}")
    took_ms = sorted(each for _, sampled in results for each in sampled)
    commands = found.position.index - created.position.index
    return {
        "clients": clients,
        "added": added,
        "added_per_s": round(added / seconds),
        "commands": commands,
        "commands_per_s": round(commands / took_s),
        "cpu_us_per_add": round(1e6 * used_s / added, 2),
        "p50_ms": round(percentile(took_ms, 50), 1),
        "p99_ms": round(percentile(took_ms, 99), 1),
    }


async def _add(client: Client, rate: float, until_s: float) -> tuple[int, list[float]]:
    """Increment at this rate, and wait for all responses. Returns the number of increments and a sample of latencies."""
    document, last_s = client.document(SPACE, KEY), time.perf_counter()
    added, due, sampled = 0, 1.0, []

    async def answered() -> float:
        began_s = time.perf_counter()
        await document.add("views")
        return 1000 * (time.perf_counter() - began_s)

    while last_s < until_s:
        await asyncio.sleep(TICK_S)
        now_s = time.perf_counter()
        due += rate * min(now_s - last_s, BEHIND_S_MAX)
        last_s = now_s
        count = int(due)
        if not count:
            continue
        for _ in range(count - 1):
            document.add("views")
        sampled.append(asyncio.ensure_future(answered()))  # the last response implies all earlier ones
        added += count
        due -= count
    return added, list(await asyncio.gather(*sampled))
