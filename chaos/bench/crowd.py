"""Measures the cost of serving many users from one client process: with a connection each, a stream each, or one shared stream.

In each round, all users send a message simultaneously. `python -m chaos.bench.crowd` is the load generator. It reads a `Job` as
JSON from stdin and prints a `Report` as JSON.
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

from chaos.bench.measuring import ProgressCallback, cpu_s, do_job, generate
from chaos.live.processes import LiveCluster
from cluster.client import Client, connect
from cluster.client.connection.driver import Connection
from cluster.client.connection.users import UserConnection
from cluster.errors import ClusterError
from cluster.tools.local.examples import example

SPACE: Final = "counter"
CHANNEL: Final = "add"
WAYS: Final = {
    "connections": "a connection for each",
    "streams": "one client, a stream for each",
    "acting_as": "one client, one stream for all",
}
FRIENDS: Final = 1_000
"""The number of users per document. It fits in a document's session table; with more users, messages would be sent twice."""


@dataclass(slots=True)
class Job:
    """The parameters of one run of the many-users load generator.

    way: the multiplexing mode, a key of `WAYS`.
    pids: the process IDs of the nodes.
    """

    way: str
    addresses: list[str]
    pids: dict[str, int]
    users: int
    rounds: int


@dataclass(slots=True)
class Report:
    """The result of one run of the many-users load generator.

    sockets: the number of sockets opened.
    ready_s: the time until all users had connected and received their first response.
    kb: the client's memory per user.
    new_client_ms, new_nodes_ms: the CPU time per user to connect and send the first message.
    client_us, nodes_us: the CPU time per later message.
    longest_s: the highest latency of a later message.
    unanswered: the number of messages that failed.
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


async def bench_crowd(folder: Path, say: ProgressCallback, *, users: int, rounds: int) -> dict[str, Any]:
    """Run the benchmark in an empty directory. Returns a report for each multiplexing mode."""
    found: dict[str, Any] = {"users": users, "rounds": rounds}
    async with LiveCluster(folder, 3) as live:
        await live.deploy(SPACE, example(SPACE))
        for way, text in WAYS.items():
            say(f"{users:,} users send at the same moment, {rounds} times: {text}")
            job = Job(way, live.addresses, live.pids, users, rounds)
            found[way] = await asyncio.to_thread(generate, job)
    return found


async def run(job: Job) -> Report:
    """Connect all users and send their messages."""
    own = psutil.Process()
    nodes = [psutil.Process(pid) for pid in job.pids.values()]
    documents = [f"{job.way}-{number}" for number in range(1 + job.users // FRIENDS)]
    async with AsyncExitStack() as stack:
        if job.way == "streams":  # emulate gateways that cannot multiplex users on one stream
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
            """Await `work`, and return the CPU seconds that this process and the nodes used."""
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
