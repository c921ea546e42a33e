"""The load generator of `moot bench query`: simulated browser pages that watch a live query or a single document.

`python -m chaos.bench.lists` reads a `Job` as JSON from stdin and prints a `Report` as JSON. Like `pages.py`, it runs as a
separate process. Each write stores its send time in the document, so the most recently changed document ranks first in the
list.
"""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass, field
from itertools import chain
from typing import Any, Final

import psutil

from chaos.bench.measuring import cpu_s, do_job, percentile
from chaos.bench.pages import SETTLE_S, DeltaLatencies, RunQueueTime, open_pages, opening
from chaos.live.tasks import meanwhile
from cluster.client import Client, connect

SPACE: Final = "score"
LIST: Final = "Scores.ranked"
ROWS: Final = 20
BATCH: Final = 500


@dataclass(slots=True)
class Job:
    """The parameters of one run of the live query load generator.

    pids: the process IDs of the nodes.
    connections, watches: the number of connections, and the number of watches on each.
    lists: whether to watch the live query instead of a document.
    pause_s: the interval between changes.
    batches: the number of rounds of batched writes to measure. If it is not zero, the generator measures only these rounds and
    ignores `connections` and `watches`.
    """

    ports: list[int]
    pids: dict[str, int]
    documents: int
    connections: int
    watches: int
    lists: bool
    pause_s: float
    seconds: float
    batches: int = 0


@dataclass(slots=True)
class Report:
    """The result of one run of the live query load generator.

    node_cpu_ms: the CPU time of all nodes per change.
    deltas_per_change: the mean number of deltas delivered per change.
    batch_cpu_us: for each round, the CPU time of all nodes per batched write, without and with a viewer.
    """

    changes: int = 0
    p50_ms: float = 0.0
    p99_ms: float = 0.0
    node_cpu_ms: float = 0.0
    deltas_per_change: float = 0.0
    batch_cpu_us: list[list[float]] = field(default_factory=list)


async def run(job: Job) -> Report:
    """Run the job against existing documents."""
    nodes = [psutil.Process(pid) for pid in job.pids.values()]
    async with connect(*(f"127.0.0.1:{port}" for port in job.ports), principal="writer@bench") as client:
        if job.batches:
            return Report(batch_cpu_us=[await _batches(client, job, nodes, bool(turn % 2)) for turn in range(job.batches)])
        deltas = [DeltaLatencies(RunQueueTime(process.pid)) for process in nodes]
        await open_pages(job.ports, range(job.connections), lambda number: _first(job, number), deltas)
        await asyncio.sleep(SETTLE_S)
        before, changes, ends = cpu_s(*nodes), 0, time.monotonic() + job.seconds
        while time.monotonic() < ends:
            stamp = time.monotonic_ns()
            for each in deltas:
                each.sent(str(stamp))
            await client.send(SPACE, _key(changes, job) if job.lists else "d0", "put", {"number": stamp})
            changes += 1
            await asyncio.sleep(job.pause_s)
        await asyncio.sleep(SETTLE_S)
        used_s = cpu_s(*nodes) - before
    found: list[float] = sorted(chain.from_iterable(each.times for each in deltas))
    if not found:
        raise SystemExit("no delta came in the measured time")
    return Report(
        changes,
        percentile(found, 50) / 1e6,
        percentile(found, 99) / 1e6,
        1e3 * used_s / changes,
        len(found) / changes,
    )


def _key(number: int, job: Job) -> str:
    return f"d{number % job.documents}"


def _first(job: Job, number: int) -> bytes:
    if not job.lists:
        return opening(number, {"space": SPACE, "key": "d0"}, job.watches)
    page: dict[str, Any] = {"limit": ROWS, "reverse": True}
    return opening(number, {"space": SPACE}, job.watches, query=LIST, arguments=page)


async def _batches(client: Client, job: Job, nodes: list[psutil.Process], watched_first: bool) -> list[float]:
    """Return the CPU microseconds per batched write, without and with a viewer of the list.

    Callers alternate `watched_first` to cancel out drift in the machine's speed.
    """
    before = 0.0 if watched_first else await _batch(client, job, nodes)
    async with client.query(SPACE, LIST, limit=ROWS, reverse=True) as watch:
        await anext(watch)
        async with meanwhile(_take(watch)):
            watched = await _batch(client, job, nodes)
    return [before or await _batch(client, job, nodes), watched]


async def _take(watch: Any) -> None:
    async for _ in watch:
        pass


async def _batch(client: Client, job: Job, nodes: list[psutil.Process]) -> float:
    before, writes, ends = cpu_s(*nodes), 0, time.monotonic() + job.seconds
    while time.monotonic() < ends:
        stamp = time.monotonic_ns()
        sent = [client.send_nowait(SPACE, _key(writes + at, job), "put", {"number": stamp + at}) for at in range(BATCH)]
        for answer in sent:
            await answer
        writes += BATCH
    return 1e6 * (cpu_s(*nodes) - before) / writes


if __name__ == "__main__":
    do_job(Job, run)
