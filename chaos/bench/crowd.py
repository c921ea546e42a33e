"""Measures what many users of one process cost: with a connection each, with a stream each over those of one client, and over
one stream.

All users send a message at the same moment, again and again. `python -m chaos.bench.crowd` is the process that has them. It
reads a `Job` as JSON from stdin, and prints a `Report` as JSON.
"""

from __future__ import annotations

import asyncio
import gc
import statistics
import time
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final
from unittest.mock import patch

import psutil

from chaos.bench.measuring import Say, cpu_s, do_job, generate
from chaos.live.processes import LiveCluster
from cluster.client import Client, connect
from cluster.client.connection import Connection
from cluster.client.users import UserConnection
from cluster.errors import ClusterError
from cluster.local.examples import example

SPACE: Final = "counter"
CHANNEL: Final = "add"
WAYS: Final = {
    "connections": "a connection for each",
    "streams": "one client, a stream for each",
    "acting_as": "one client, one stream for all",
}
FRIENDS: Final = 1_000
"""So many users share a document. It remembers few more sessions, and the messages of others would be sent twice."""


@dataclass(slots=True)
class Job:
    """way: of `WAYS`. pids: the processes of the nodes."""

    way: str
    addresses: list[str]
    pids: dict[str, int]
    users: int
    rounds: int


@dataclass(slots=True)
class Report:
    """Figures for each user, with the first message, and for each later message.

    sockets: how many were opened. ready_s: until all users had come, and had an answer. longest_s: the longest wait for an
    answer after that. unanswered: messages that failed.
    """

    sockets: int
    ready_s: float
    kb: float
    new_client_ms: float
    new_nodes_ms: float
    client_us: float
    nodes_us: float
    longest_s: float
    unanswered: int


async def bench_crowd(folder: Path, say: Say, *, users: int, rounds: int) -> dict[str, Any]:
    """Run the benchmark in an empty folder. Returns a report for each way."""
    found: dict[str, Any] = {"users": users, "rounds": rounds}
    async with LiveCluster(folder, 3) as live:
        await live.deploy(SPACE, example(SPACE))
        for way, text in WAYS.items():
            say(f"{users:,} users send at the same moment, {rounds} times: {text}")
            job = Job(way, live.addresses, live.pids, users, rounds)
            found[way] = await asyncio.to_thread(generate, job)
    return found


async def run(job: Job) -> Report:
    """Let all users come, and send."""
    own = psutil.Process()
    nodes = [psutil.Process(pid) for pid in job.pids.values()]
    documents = [f"{job.way}-{number}" for number in range(1 + job.users // FRIENDS)]
    async with AsyncExitStack() as stack:
        if job.way == "streams":  # as with gateways that do not take users together
            stack.enter_context(patch.object(UserConnection, "_call_over", Connection._call_over))
        boss = await stack.enter_async_context(connect(*job.addresses, principal="boss@bench"))
        for key in documents:
            await boss.create(SPACE, key)
        gc.collect()
        memory, sockets = own.memory_info().rss, own.num_fds()
        waits: list[float] = []
        unanswered = 0

        async def client(user: int) -> Client:
            who = f"u{user}@bench"
            if job.way == "connections":
                return await stack.enter_async_context(connect(*job.addresses, principal=who))
            return boss.acting_as(who)

        async def send(user: int) -> None:
            nonlocal unanswered
            began_s = time.perf_counter()
            try:
                await clients[user].send(SPACE, documents[user // FRIENDS], CHANNEL, {"amount": 1})
            except ClusterError:
                unanswered += 1
            waits.append(time.perf_counter() - began_s)

        async def cost(work: Any) -> tuple[float, float]:
            """CPU seconds of this process and of the nodes."""
            before = cpu_s(own), cpu_s(*nodes)
            await work
            return cpu_s(own) - before[0], cpu_s(*nodes) - before[1]

        clients: list[Client] = []

        async def come() -> None:
            clients.extend(await asyncio.gather(*map(client, range(job.users))))
            await asyncio.gather(*map(send, range(job.users)))

        began_s = time.perf_counter()
        came = await cost(come())
        ready_s = time.perf_counter() - began_s
        waits.clear()
        gc.collect()
        memory, sockets = own.memory_info().rss - memory, own.num_fds() - sockets
        later = [await cost(asyncio.gather(*map(send, range(job.users)))) for _ in range(job.rounds - 1)]
        return Report(
            sockets=sockets,
            ready_s=round(ready_s, 2),
            kb=round(memory / 1000 / job.users, 1),
            new_client_ms=round(1e3 * came[0] / job.users, 2),
            new_nodes_ms=round(1e3 * came[1] / job.users, 2),
            client_us=round(1e6 * statistics.median(each[0] for each in later) / job.users),
            nodes_us=round(1e6 * statistics.median(each[1] for each in later) / job.users),
            longest_s=round(max(waits), 2),
            unanswered=unanswered,
        )


if __name__ == "__main__":
    do_job(Job, run)
