"""Measures the latency of aggregate queries over many documents, and verifies the result.

The benchmark creates documents on three real nodes, stores a number in each, and queries an aggregate of all of them. The first
query makes the leaders scan their documents; later queries use the maintained totals. While the numbers keep changing, a shard
is split and a node is killed (kill -9). Finally, every document is read individually and the sum is compared with the
aggregate.

first_ms          the latency of the first query, which scans all documents
p50_ms, p99_ms    the latency of later, sequential queries while documents change
longest_ms        the slowest of those queries, usually during the split or the kill
"""

from __future__ import annotations

import asyncio
import contextlib
import statistics
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from chaos.bench.measuring import ProgressCallback, RunFailed
from chaos.documents import score
from chaos.live.processes import LiveCluster
from cluster.client import Client, Counted
from cluster.foundation.session.client_events import Settings

NODES: Final = 3
SPACE: Final = "score"
AGGREGATE: Final = "Scores"
IN_FLIGHT: Final = 512
PATIENT: Final = Settings(operation_timeout_ms=120_000, reply_timeout_ms=30_000)
CHANGED: Final = 100
"""The number of documents that keep changing during the queries."""


async def bench_aggregate(
    folder: Path, say: ProgressCallback, *, documents: int, shards: int, seconds: float
) -> dict[str, Any]:
    """Run the benchmark in an empty directory. Raises RunFailed if the aggregate is wrong."""
    async with LiveCluster(folder / "moot", NODES, shards=shards) as live:
        await live.deploy(SPACE, Path(score.__file__))
        async with live.client(*live.nodes[1:], settings=PATIENT) as client:
            say(f"creating {documents:,} documents")
            began = time.monotonic()
            await for_each(documents, lambda number: _create(client, number))
            created_s = time.monotonic() - began
            began = time.monotonic()
            await client.aggregate(SPACE, AGGREGATE)
            first_ms = 1000 * (time.monotonic() - began)
            times_ms = await _disturbed(live, client, documents, seconds, say)
            say("reading every document")
            await _compare(client, documents)
    ordered = sorted(times_ms)
    return {
        "documents": documents,
        "shards": shards,
        "created_per_s": round(documents / created_s),
        "first_ms": round(first_ms, 1),
        "questions": len(ordered),
        "p50_ms": round(statistics.median(ordered), 2),
        "p99_ms": round(ordered[len(ordered) * 99 // 100], 2),
        "longest_ms": round(ordered[-1], 1),
    }


async def _create(client: Client, number: int) -> None:
    await client.create(SPACE, f"d{number}", {"name": f"d{number % 1000}"})
    await client.send(SPACE, f"d{number}", "put", {"number": number + 1})


async def for_each(count: int, act: Callable[[int], Any]) -> None:
    """Call `act` for each number in `range(count)`, with IN_FLIGHT concurrent calls."""
    numbers = iter(range(count))

    async def work() -> None:
        for number in numbers:
            await act(number)

    await asyncio.gather(*(work() for _ in range(IN_FLIGHT)))


async def _disturbed(live: LiveCluster, client: Client, documents: int, seconds: float, say: ProgressCallback) -> list[float]:
    """Query repeatedly while documents change, a shard is split and a node is killed. Returns the latencies."""

    async def change() -> None:
        number = documents
        while True:
            number += 1
            await client.send(SPACE, f"d{number % min(documents, CHANGED)}", "put", {"number": number})

    changing = asyncio.create_task(change())
    times_ms: list[float] = []
    try:
        for what in ("", "split", "kill"):
            say({"": "asking", "split": "splitting a shard", "kill": "killing a node"}[what])
            if what == "split":
                leader = await live.leader_of(SPACE, "d0")
                where: Any = await live.ask(leader, "Where", document={"space": SPACE, "key": "d0"})
                await live.ask(leader, "SplitShard", shard_id=where.shard.shard_id)
            elif what == "kill":
                await live.kill(live.nodes[0])
            ends = time.monotonic() + seconds
            while time.monotonic() < ends:
                began = time.monotonic()
                await client.aggregate(SPACE, AGGREGATE)
                times_ms.append(1000 * (time.monotonic() - began))
    finally:
        changing.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await changing
    return times_ms


async def _compare(client: Client, documents: int) -> None:
    """Raise RunFailed unless the aggregate matches the individual documents."""
    numbers = [0] * documents

    async def read(number: int) -> None:
        numbers[number] = (await client.read(SPACE, f"d{number}")).value["number"]

    while True:
        before = await client.aggregate(SPACE, AGGREGATE)
        await for_each(documents, read)
        result = await client.aggregate(SPACE, AGGREGATE)
        if result == before:  # no in-flight message was applied during the reads
            break
    if (result.documents, result.value["total"]) != (documents, sum(numbers)) or not _has_best(result, numbers):
        raise RunFailed(f"{documents} documents have {sum(numbers)} together, and {result} was told")


def _has_best(result: Counted, numbers: list[int]) -> bool:
    best = sorted(numbers, reverse=True)
    return [row["value"]["number"] for row in result.value["best"]] == best[: len(result.value["best"])]
