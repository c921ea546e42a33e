"""A closed-loop load generator for a Moot cluster. It runs as a separate process, so that its CPU time can be measured.

`python -m chaos.bench.load` reads a `Job` as JSON from stdin and prints a `Report` as JSON. It keeps a constant number of
messages in flight. Each message is a `put(value)` to one of several `counter` documents. A failed message aborts the run, so
the reported rate counts only acknowledged messages.
"""

from __future__ import annotations

import asyncio
import gc
import time
from collections import deque
from dataclasses import dataclass
from typing import Any, Final

import psutil

from chaos.bench.measuring import cpu_of, do_job, percentile
from cluster.client import Client, PendingAnswer, connect
from cluster.client.connection.channel import open_channel
from cluster.client.credentials import Credentials, Metadata
from cluster.errors import DocumentExists
from cluster.foundation.http2.client.channel import Http2Channel
from cluster.foundation.session.client_events import Settings
from cluster.v1 import documents_pb2 as wire

SPACE: Final = "counter"
KEY_PREFIX: Final = "bench-"
PRINCIPAL: Final = "load@bench"
WARM_UP_S: Final = 0.5
PAYLOAD_BYTES: Final = 100


@dataclass(slots=True)
class Job:
    """The parameters of one run of the write load generator.

    addresses: the gateways. The load goes to the first.
    pids: the process IDs of the nodes whose CPU time is measured.
    mode: `session` (pipelined batches) or `unary` (one call per message).
    token, ca: the credentials for a secure cluster; see `connect`.
    """

    addresses: list[str]
    pids: dict[str, int]
    mode: str
    in_flight: int
    documents: int
    seconds: float
    token: str = ""
    ca: str = ""


@dataclass(slots=True)
class Report:
    """The throughput, latency and CPU time of one write load run.

    CPU times are per process; the generator's is under `client`.
    """

    mode: str
    in_flight: int
    acknowledged: int
    wall_s: float
    per_s: float
    p50_ms: float
    p99_ms: float
    max_ms: float
    cpu_s: dict[str, float]
    cpu_us_per_message: dict[str, float]


def payload() -> bytes:
    """The payload of `put`, of PAYLOAD_BYTES bytes."""
    empty = len(b'{"value":""}')
    return b'{"value":"' + b"v" * (PAYLOAD_BYTES - empty) + b'"}'


def windows(in_flight: int, documents: int) -> list[int]:
    """How many messages are in flight to each document: as equal as possible, and at least one each."""
    used = min(in_flight, documents)
    return [in_flight // used + (place < in_flight % used) for place in range(used)]


class _Loop:
    """The closed-loop senders of one run, which send until `stop` is set.

    `times` collects latencies while `measuring` is set.
    """

    def __init__(self) -> None:
        self.stop = False
        self.measuring = False
        self.times: list[float] = []

    async def session(self, client: Client, key: str, window: int, body: bytes) -> None:
        pending: deque[tuple[float, PendingAnswer]] = deque()
        clock, send = time.perf_counter, client.send_nowait
        while True:
            if not self.stop:
                now = clock()
                for _ in range(window - len(pending)):
                    pending.append((now, send(SPACE, key, "put", body)))
            elif not pending:
                return
            first = True
            while pending and (first or pending[0][1].done()):
                began, answer = pending.popleft()
                await answer
                first = False
                if self.measuring:
                    self.times.append(clock() - began)

    async def unary(self, channel: Http2Channel, metadata: Metadata, key: str, body: bytes) -> None:
        request = wire.SendRequest(channel="put", payload=body)
        request.document.space, request.document.key = SPACE, key
        clock = time.perf_counter
        while not self.stop:
            began = clock()
            await channel.call(
                "/cluster.v1.DocumentService/Send", request.SerializeToString(), wire.SendResponse.FromString, metadata, 30
            )
            if self.measuring:
                self.times.append(clock() - began)


async def run(job: Job) -> Report:
    """Create the documents, warm up, and measure. Raises ClusterError or RpcError if a message fails."""
    loop = _Loop()
    keys = [f"{KEY_PREFIX}{place}" for place in range(job.documents)]
    shares = windows(job.in_flight, job.documents)
    body = payload()
    proof: dict[str, Any] = {"token": job.token, "ca": job.ca} if job.token else {"principal": PRINCIPAL}
    credentials = Credentials(**proof)
    metadata = await credentials.metadata()
    async with connect(*job.addresses, **proof, settings=Settings(operation_timeout_ms=60_000), in_order=True) as client:
        await asyncio.gather(*(_create(client, key) for key in keys))
        async with open_channel(job.addresses[0], credentials) as channel:
            if job.mode == "session":
                tasks = [loop.session(client, key, share, body) for key, share in zip(keys, shares, strict=False)]
            else:
                tasks = [loop.unary(channel, metadata, keys[place % len(keys)], body) for place in range(job.in_flight)]
            running = asyncio.gather(*tasks)
            return await _measure(job, loop, running)


async def _create(client: Client, key: str) -> None:
    try:
        await client.create(SPACE, key)
    except DocumentExists:
        return


async def _measure(job: Job, loop: _Loop, running: asyncio.Future[Any]) -> Report:
    processes = {name: psutil.Process(pid) for name, pid in job.pids.items()} | {"client": psutil.Process()}
    await _run_for(running, min(WARM_UP_S, job.seconds))
    gc.collect()
    gc.disable()
    before, began = cpu_of(processes), time.perf_counter()
    loop.measuring = True
    await _run_for(running, job.seconds)
    while not loop.times:  # a short run may fall entirely within one stall
        await _run_for(running, job.seconds)
    loop.measuring = False
    wall_s, after = time.perf_counter() - began, cpu_of(processes)
    loop.stop = True
    await running
    times = sorted(loop.times)
    used_s = {name: after[name] - before[name] for name in processes}
    return Report(
        job.mode,
        job.in_flight,
        len(times),
        wall_s,
        len(times) / wall_s,
        1000 * percentile(times, 50),
        1000 * percentile(times, 99),
        1000 * times[-1],
        used_s,
        {name: round(1e6 * seconds / len(times), 1) for name, seconds in used_s.items()},
    )


async def _run_for(running: asyncio.Future[Any], seconds: float) -> None:
    """Let the load run for some seconds. Raises its error if it fails meanwhile."""
    done, _ = await asyncio.wait((running,), timeout=seconds)
    if done:
        running.result()


if __name__ == "__main__":
    do_job(Job, run)
