"""A closed-loop generator of writes to Moot or etcd. It runs as a separate process, so that its CPU time can be measured.

`python -m chaos.bench.load` reads a `Job` as JSON from stdin and prints a `Report` as JSON. It keeps a constant number of
writes in flight, to several `counter` documents or etcd keys in turn. Each write stores a new value, because a document commits
no change for the value that it already has. A run fails unless the servers applied exactly the acknowledged writes.
"""

from __future__ import annotations

import asyncio
import gc
import time
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from itertools import count, cycle, islice
from typing import Any, Final

import psutil

from chaos.bench import calls, etcd
from chaos.bench.measuring import RunFailed, cpu_of, do_job, percentile
from cluster.client import Client, PendingAnswer, connect
from cluster.client.credentials import Credentials
from cluster.errors import UnknownDocument
from cluster.foundation.session.client_events import Settings
from cluster.router.grpc.typed.shapes import number_of
from cluster.v1 import documents_pb2 as wire

SPACE: Final = "counter"
KEY_PREFIX: Final = "bench-"
PRINCIPAL: Final = "load@bench"
METADATA: Final = {"moot-principal": PRINCIPAL}
SERVICE: Final = "cluster.v1.DocumentService"
WARM_UP_S: Final = 0.5
SETTLE_S: Final = 0.22
"""A standby follower applies entries up to 200 ms late."""
PAYLOAD_BYTES: Final = 100
READS_IN_FLIGHT: Final = 250

_VALUE_FIELD: Final = number_of("value", "string")
_numbers = count(time.time_ns())
"""The source of values. It starts from the clock, so that a run does not repeat the values of an earlier one."""


@dataclass(slots=True)
class Job:
    """The parameters of one run of the write load generator.

    addresses: the gateways, or etcd's leader. The load goes to the first.
    pids: the process IDs of the nodes whose CPU time is measured.
    mode: `session` (the Python client's pipelined batches), or a key of UNARY.
    deadlines: whether each unary call has its own timeout.
    token, ca: the credentials for a secure cluster; see `connect`.
    """

    addresses: list[str]
    pids: dict[str, int]
    mode: str
    in_flight: int
    documents: int
    seconds: float
    deadlines: bool = False
    token: str = ""
    ca: str = ""

    @property
    def keys(self) -> list[str]:
        """The keys of the documents."""
        return [f"{KEY_PREFIX}{place}" for place in range(self.documents)]


@dataclass(slots=True)
class Report:
    """The throughput, latency and CPU time of one write load run.

    CPU times are per process; the generator's is under `client`.
    """

    acknowledged: int
    per_s: float
    p50_ms: float
    p99_ms: float
    max_ms: float
    cpu_us_per_message: dict[str, float]


@dataclass(frozen=True, slots=True)
class Target:
    """A system under load.

    write: writes once to each of the keys, and returns the latencies in seconds.
    applied: returns a number that rises by one with each applied write.
    """

    write: Callable[[Iterator[str]], Awaitable[list[float]]]
    applied: Callable[[], Awaitable[int]]


def _value() -> bytes:
    return b"%088d" % next(_numbers)


def payload() -> bytes:
    """A new payload of `put`, of PAYLOAD_BYTES bytes."""
    return b'{"value":"%b"}' % _value()


def _generic_request(key: str) -> bytes:
    return wire.SendRequest(document=wire.Document(space=SPACE, key=key), channel="put", payload=payload()).SerializeToString()


def _typed_request(key: str) -> bytes:
    return etcd.encode_field(1, key.encode()) + etcd.encode_field(_VALUE_FIELD, _value())


def _etcd_request(key: str) -> bytes:
    return etcd.encode_put(key.encode(), payload())


UNARY: Final = {
    "generic": (f"/{SERVICE}/Send", _generic_request),
    "typed": ("/counter.v1.CounterService/Put", _typed_request),
    "etcd": (f"/{etcd.PUT}", _etcd_request),
}
"""The method of each unary mode, and the function that encodes its request for a key."""


@asynccontextmanager
async def open_target(job: Job) -> AsyncIterator[Target]:
    """Connect to the job's system."""
    proof: dict[str, Any] = {"token": job.token, "ca": job.ca} if job.token else {"principal": PRINCIPAL}
    call = partial(_call, job, Credentials(**proof))
    if job.mode == "etcd":
        yield Target(call, partial(asyncio.to_thread, etcd.revision_at, job.addresses[0]))
        return
    async with connect(*job.addresses, **proof, settings=Settings(operation_timeout_ms=60_000), in_order=True) as client:
        write = partial(_pipeline, client, job.in_flight) if job.mode == "session" else call
        yield Target(write, partial(_positions, client, job.keys))


async def _call(job: Job, credentials: Credentials, keys: Iterator[str]) -> list[float]:
    path, encode = UNARY[job.mode]
    return await calls.call(job.addresses[0], credentials, path, map(encode, keys), job.in_flight, deadlines=job.deadlines)


async def _pipeline(client: Client, in_flight: int, keys: Iterator[str]) -> list[float]:
    pending: deque[tuple[float, PendingAnswer]] = deque()
    latencies_s: list[float] = []
    while True:
        now_s = time.perf_counter()
        for key in islice(keys, in_flight - len(pending)):
            pending.append((now_s, client.send_nowait(SPACE, key, "put", payload())))
        if not pending:
            return latencies_s
        await pending[0][1]
        now_s = time.perf_counter()
        while pending and pending[0][1].done():
            began_s, answer = pending.popleft()
            await answer
            latencies_s.append(now_s - began_s)


async def _positions(client: Client, keys: list[str]) -> int:
    """Return the sum of the documents' positions. Missing documents are created."""

    async def position(key: str) -> int:
        try:
            return (await client.read(SPACE, key)).position.index
        except UnknownDocument:
            return (await client.create(SPACE, key)).position.index

    total = 0
    for at in range(0, len(keys), READS_IN_FLIGHT):
        total += sum(await asyncio.gather(*map(position, keys[at : at + READS_IN_FLIGHT])))
    return total


def _in_turn(keys: list[str], seconds: float) -> Iterator[str]:
    """Yield the keys in turn, for some seconds from the first one on."""
    until_s = time.perf_counter() + seconds
    for key in cycle(keys):
        yield key
        if time.perf_counter() >= until_s:
            return


async def measure(job: Job, target: Target) -> Report:
    """Warm up, and measure. Raises RunFailed or ClusterError if a write fails, or is not applied exactly once."""
    processes = {name: psutil.Process(pid) for name, pid in job.pids.items()} | {"client": psutil.Process()}
    applied_before = await target.applied()
    warm_up = await target.write(_in_turn(job.keys, min(WARM_UP_S, job.seconds)))
    await asyncio.sleep(SETTLE_S)

    before_s = cpu_of(processes)
    began_s = time.perf_counter()
    latencies_s = await target.write(_in_turn(job.keys, job.seconds))
    wall_s = time.perf_counter() - began_s
    await asyncio.sleep(SETTLE_S)
    after_s = cpu_of(processes)

    writes = len(latencies_s)
    applied = await target.applied() - applied_before
    if applied != len(warm_up) + writes:
        raise RunFailed(f"{len(warm_up) + writes} writes were acknowledged, but {applied} were applied")
    latencies_s.sort()
    return Report(
        acknowledged=writes,
        per_s=writes / wall_s,
        p50_ms=1000 * percentile(latencies_s, 50),
        p99_ms=1000 * percentile(latencies_s, 99),
        max_ms=1000 * latencies_s[-1],
        cpu_us_per_message={name: round(1e6 * (after_s[name] - before_s[name]) / writes, 1) for name in processes},
    )


async def _run(job: Job) -> Report:
    gc.disable()  # a collection in this process would count as the servers' latency
    async with open_target(job) as target:
        return await measure(job, target)


if __name__ == "__main__":
    do_job(Job, _run)
