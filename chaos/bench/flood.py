"""Measures the throughput that other principals retain while one principal floods a node: `moot bench flood`.

Several principals each keep a few messages in flight. They are measured alone, during a rate-limited flood, and during an
unlimited flood. The three cases are interleaved, so that other load on the machine affects them equally.

The flood comes from a separate process. By default, its rate limit is a third of its throughput when it runs alone and
unlimited.
"""

from __future__ import annotations

import asyncio
import contextlib
import statistics
import time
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
            limit = max(1, round((await asyncio.to_thread(_flood, free, seconds))["per_s"] / 3))
        async with LiveCluster(folder / "limited", 1, shards=1, settings={SETTING: limit}) as limited:
            await limited.deploy(SPACE, example(SPACE))
            for turn in range(repeat):
                say(f"run {turn + 1}/{repeat}: the others alone, then beside a flood with and without limits")
                runs["alone"].append(await _others(free, others, seconds))
                for name, live in (("limited", limited), ("unlimited", free)):
                    flood = asyncio.create_task(asyncio.to_thread(_flood, live, seconds + 2 * LEAD_S))
                    await asyncio.sleep(LEAD_S)
                    runs[name].append(await _others(live, others, seconds))
                    floods[name].append((await flood)["per_s"])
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


def _flood(live: LiveCluster, seconds: float) -> dict[str, Any]:
    return load(live, "session", FLOOD_IN_FLIGHT, 1, seconds)


async def _others(live: LiveCluster, others: int, seconds: float) -> float:
    """Return the combined acknowledged messages per second of the other principals."""
    until_s = time.perf_counter() + seconds
    return sum(await asyncio.gather(*(_user(live, number, until_s) for number in range(others)))) / seconds


async def _user(live: LiveCluster, number: int, until_s: float) -> int:
    acked, body, key = 0, payload(), f"of-{number}"
    async with connect(*live.addresses, principal=f"user{number}@bench", settings=PATIENT, in_order=True) as client:
        with contextlib.suppress(DocumentExists):
            await client.create(SPACE, key)

        async def send() -> None:
            nonlocal acked
            while time.perf_counter() < until_s:
                await client.send_nowait(SPACE, key, "put", body)
                acked += time.perf_counter() < until_s

        await asyncio.gather(*(send() for _ in range(IN_FLIGHT)))
    return acked
