"""Measures the throughput that other principals retain while one principal floods a node: `moot bench flood`.

Several principals each keep a few messages in flight. They are measured alone, during a rate-limited flood, and during an
unlimited flood. The three cases are interleaved, so that other load on the machine affects them equally.

The flood comes from a separate process. By default, its rate limit is found by trial: it starts at a third of the flood's
unlimited throughput, and is halved until the others retain enough. The reported figures come from new runs under that limit.
"""

from __future__ import annotations

import asyncio
import contextlib
import statistics
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any, Final

from chaos.bench.load import payload
from chaos.bench.measuring import ProgressCallback
from chaos.bench.send import load
from chaos.live.processes import LiveCluster
from cluster.client import connect
from cluster.errors import DocumentExists
from cluster.foundation.session.client_events import Settings
from cluster.tools.local.examples import example

SPACE: Final = "counter"
SETTING: Final = "principal_operations_per_second"
IN_FLIGHT: Final = 8
"""The number of messages in flight for each of the other principals."""
FLOOD_IN_FLIGHT: Final = 1_000
LEAD_S: Final = 1.5
"""The flood's head start over the measurement, which lets its process start."""
RETAINED_MIN: Final = 0.65
"""The share that the others must retain in each trial of a limit. The margin above a half allows for noise."""
HALVINGS_MAX: Final = 5
PATIENT: Final = Settings(operation_timeout_ms=120_000)


async def bench_flood(
    folder: Path, say: ProgressCallback, *, others: int, seconds: float, repeat: int, limit: int
) -> dict[str, Any]:
    """Run the benchmark in an empty directory. `limit` is in operations per second, or 0 to derive it. Raises RunFailed."""
    runs: dict[str, list[float]] = {"alone": [], "limited": [], "unlimited": []}
    floods: dict[str, list[float]] = {"limited": [], "unlimited": []}
    async with LiveCluster(folder / "unlimited", 1, shards=1) as free:
        await free.deploy(SPACE, example(SPACE))
        if not limit:
            say("the flood alone, without limits")
            unlimited = await asyncio.to_thread(_flood, free, seconds)
            holds = partial(_limit_holds, folder, free, say, others=others, seconds=seconds, repeat=repeat)
            limit = await find_limit(unlimited["per_s"], holds)

        async with LiveCluster(folder / "limited", 1, shards=1, settings={SETTING: limit}) as limited:
            await limited.deploy(SPACE, example(SPACE))
            for turn in range(repeat):
                say(f"run {turn + 1}/{repeat}: the others alone, then beside a flood with and without limits")
                runs["alone"].append(await _others(free, others, seconds))
                for name, live in (("limited", limited), ("unlimited", free)):
                    others_per_s, flood_per_s = await _others_beside_flood(live, others, seconds)
                    runs[name].append(others_per_s)
                    floods[name].append(flood_per_s)
    return {
        "others": others,
        "limit": limit,
        "others_per_s": {name: round(statistics.median(rates)) for name, rates in runs.items()},
        "flood_per_s": {name: round(statistics.median(rates)) for name, rates in floods.items()},
        "kept_percent": {
            name: round(100 * statistics.median(kept / alone for kept, alone in zip(runs[name], runs["alone"], strict=True)))
            for name in floods
        },
    }


async def find_limit(unlimited_per_s: float, holds: Callable[[int], Awaitable[bool]]) -> int:
    """Return the first limit that holds, halving from a third of the unlimited rate. The last candidate is not tried."""
    limit = max(1, round(unlimited_per_s / 3))
    for _ in range(HALVINGS_MAX):
        if limit == 1 or await holds(limit):
            break
        limit //= 2
    return limit


async def _limit_holds(
    folder: Path, free: LiveCluster, say: ProgressCallback, limit: int, *, others: int, seconds: float, repeat: int
) -> bool:
    """Return whether the others retain `RETAINED_MIN` of their throughput in each of `repeat` trials."""
    say(f"trying a limit of {limit:,} operations per second")
    async with LiveCluster(folder / f"trial-{limit}", 1, shards=1, settings={SETTING: limit}) as limited:
        await limited.deploy(SPACE, example(SPACE))
        for _ in range(repeat):
            alone_per_s = await _others(free, others, seconds)
            others_per_s, _ = await _others_beside_flood(limited, others, seconds)
            if others_per_s < RETAINED_MIN * alone_per_s:
                return False
    return True


async def _others_beside_flood(live: LiveCluster, others: int, seconds: float) -> tuple[float, float]:
    """Return the throughput of the other principals, and that of a simultaneous flood."""
    flood = asyncio.create_task(asyncio.to_thread(_flood, live, seconds + 2 * LEAD_S))
    await asyncio.sleep(LEAD_S)
    others_per_s = await _others(live, others, seconds)
    flooded = await flood
    return others_per_s, flooded["per_s"]


def _flood(live: LiveCluster, seconds: float) -> dict[str, Any]:
    return load(live, FLOOD_IN_FLIGHT, 1, seconds)


async def _others(live: LiveCluster, others: int, seconds: float) -> float:
    """Return the combined acknowledged messages per second of the other principals."""
    until_s = time.perf_counter() + seconds
    return sum(await asyncio.gather(*(_user(live, number, until_s) for number in range(others)))) / seconds


async def _user(live: LiveCluster, number: int, until_s: float) -> int:
    acked = 0
    key = f"of-{number}"
    async with connect(*live.addresses, principal=f"user{number}@bench", settings=PATIENT, in_order=True) as client:
        with contextlib.suppress(DocumentExists):
            await client.create(SPACE, key)

        async def send() -> None:
            nonlocal acked
            while time.perf_counter() < until_s:
                await client.send_nowait(SPACE, key, "put", payload())
                acked += time.perf_counter() < until_s

        await asyncio.gather(*(send() for _ in range(IN_FLIGHT)))
    return acked
