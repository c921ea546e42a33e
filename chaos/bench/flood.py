"""Measures what others keep of a node while one principal sends as much as it can: `moot bench flood`.

Several principals each have a few messages in flight. They are measured alone, beside a flood that is within the limits for one
principal, and beside one without limits, in turn. So other work on the machine is in all three.

The flood comes from a process of its own. Its limit is a third of what it gets when it is alone and unlimited, unless another
one is given.
"""

from __future__ import annotations

import asyncio
import contextlib
import statistics
import time
from pathlib import Path
from typing import Any, Final

from chaos.bench.load import payload
from chaos.bench.measuring import Say
from chaos.bench.send import load
from chaos.live.processes import LiveCluster
from cluster.client import connect
from cluster.errors import DocumentExists
from cluster.local.examples import example
from cluster.session.client_events import Settings

SPACE: Final = "counter"
SETTING: Final = "principal_operations_per_second"
IN_FLIGHT: Final = 8
"""Messages of each of the others."""
FLOOD_IN_FLIGHT: Final = 1_000
LEAD_S: Final = 1.5
"""The flood begins so long before the others are counted: its process has to start."""
PATIENT: Final = Settings(operation_timeout_ms=120_000)


async def bench_flood(folder: Path, say: Say, *, others: int, seconds: float, repeat: int, limit: int) -> dict[str, Any]:
    """Run the benchmark in an empty folder. limit: operations a second of one principal; 0 finds one. Raises RunFailed."""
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
    """Acknowledged messages a second of all of them together."""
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
