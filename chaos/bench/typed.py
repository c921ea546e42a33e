"""Compares the typed gRPC service with the generic one, in alternating runs against one node.

writes     the node's CPU time per unary write, at each concurrency level
neighbor   the latency of generic writes to a small document, while a large view in another space changes and is watched

Both services are called through grpcio with requests that are encoded in advance, so that the client's work is the same. The
watchers run in a separate process, so that receiving views does not block the writer's event loop.
"""

from __future__ import annotations

import asyncio
import statistics
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final

import grpc
import psutil
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass
from grpc import aio
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase

from chaos.bench.measuring import ProgressCallback, RunFailed, cpu_s, do_job, generate, machine, percentile
from chaos.live.processes import LiveCluster
from cluster.examples import counter
from cluster.v1.documents_pb2 import Document, SendRequest, WatchRequest

SERVICES: Final = ("generic", "typed")
LEVELS: Final = (1, 64)
KEY: Final = "bench"
METADATA: Final = (("moot-principal", "alice@bench"),)
CHANGE_INTERVAL_S: Final = 0.1
WATCH_FACTOR: Final = 4
"""How much longer a run with watchers is. Translation is rate-limited, so one update to all of them takes seconds."""
WARM_UP_S: Final = 0.3
TIMEOUT_S: Final = 60.0
BOARD: Final = """
from moot import Command, Document, Record, anyone, field, on

class Note(Record):
    number: int
    text: str

class Board(Document):
    gate = anyone
    total: int = field.public(0)
    notes: list[Note] = field.public()

    @on.message
    def fill(self, ctx: Command) -> None:
        self.notes = [Note(number, "x" * 75) for number in range(1000)]

    @on.message
    def add(self, ctx: Command, amount: int) -> None:
        self.total += amount
"""
"""A view of 100 KB. It consists of many records, because translation costs more per value than per byte."""

Request = tuple[str, bytes]
"""A method's path and its encoded request."""
Figures = dict[str, float]


@dataclass(frozen=True, slots=True)
class Watchers:
    """The job of the process that watches the board and changes it. `request` is hexadecimal."""

    address: str
    method: str
    request: str
    count: int
    seconds: float


@dataclass(slots=True)
class Watched:
    """The period in which the board changed, in Unix time, and the updates that all watchers received in it."""

    began_s: float
    ended_s: float
    updates: int


async def bench_typed(folder: Path, say: ProgressCallback, *, seconds: float, repeat: int, watchers: int) -> dict[str, Any]:
    """Run the benchmark in an empty directory. Raises RunFailed if the counter differs from the number of writes."""
    (folder / "board.py").write_text(BOARD)
    async with LiveCluster(folder / "cluster", 1, shards=1) as live, live.client() as client:
        for space, source in (("counter", Path(counter.__file__)), ("board", folder / "board.py")):
            await live.deploy(space, source)
            await client.create(space, KEY)
        await client.send("board", KEY, "fill")

        (address,) = live.addresses
        async with aio.insecure_channel(address) as channel:
            load = _Load(address, channel, live.process(live.nodes[0]))
            writes = []
            for level in LEVELS:
                say(f"writes, {level} in flight")
                await _compare(partial(load.measure_cpu, level, WARM_UP_S), 1)
                writes.append({"in_flight": level} | await _compare(partial(load.measure_cpu, level, seconds), repeat))
            say(f"writes beside {watchers} watchers")
            neighbor = await _compare(partial(load.measure_neighbor, watchers, WATCH_FACTOR * seconds), repeat)

        view: Any = (await client.read("counter", KEY)).value
        if view["total"] != load.written:
            raise RunFailed(f"{load.written} writes were acknowledged, but the counter is {view['total']}")
    return {"writes": writes, "neighbor": {"watchers": watchers} | neighbor} | machine()


async def _compare(measure: Callable[[str], Awaitable[Figures]], repeat: int) -> dict[str, Any]:
    """Measure the services in pairs of runs, and return the medians of their figures and of each pair's ratios."""
    pairs = []
    for turn in range(repeat):
        pair = {service: await measure(service) for service in (reversed(SERVICES) if turn % 2 else SERVICES)}
        if not all(pair["generic"].values()):
            raise RunFailed("a run was too short to measure: raise --seconds")
        pairs.append(pair | {"ratio": {name: pair["typed"][name] / value for name, value in pair["generic"].items()}})

    medians = {
        column: {name: round(statistics.median(pair[column][name] for pair in pairs), 2) for name in figures}
        for column, figures in pairs[0].items()
    }
    return {**medians, "runs": pairs}


class _Load:
    """The measured workloads. `written` counts the acknowledged writes to the counter."""

    def __init__(self, address: str, channel: aio.Channel, node: psutil.Process) -> None:
        self._address, self._channel, self._node = address, channel, node
        self._adds = {
            "generic": _generic_add("counter"),
            "typed": _typed(address, "counter.v1.CounterService", "Add", amount=1),
        }
        watch = WatchRequest(document=Document(space="board", key=KEY))
        self._watches = {
            "generic": ("/cluster.v1.DocumentService/Watch", watch.SerializeToString()),
            "typed": _typed(address, "board.v1.BoardService", "Watch"),
        }
        self.written = 0

    async def measure_cpu(self, level: int, seconds: float, service: str) -> Figures:
        """Measure the node's CPU time per write, with `level` writes in flight."""
        before_s, written, until_s = cpu_s(self._node), self.written, time.monotonic() + seconds
        await asyncio.gather(*(self._write(service, lambda: time.monotonic() > until_s) for _ in range(level)))
        return {"cpu_us": 1e6 * (cpu_s(self._node) - before_s) / (self.written - written)}

    async def measure_neighbor(self, watchers: int, seconds: float, service: str) -> Figures:
        """Measure the counter's write latency while the board is watched through this service."""
        method, request = self._watches[service]
        job = Watchers(self._address, method, request.hex(), watchers, seconds)
        watching = asyncio.create_task(asyncio.to_thread(generate, job, seconds + TIMEOUT_S))
        writes = await self._write("generic", watching.done)
        watched = Watched(**await watching)

        times_ms = sorted(1000 * (end - begin) for begin, end in writes if end > watched.began_s and begin < watched.ended_s)
        return {
            "p50_ms": percentile(times_ms, 50),
            "p99_ms": percentile(times_ms, 99),
            "updates_per_s": watched.updates / (watched.ended_s - watched.began_s),
        }

    async def _write(self, service: str, is_done: Callable[[], bool]) -> list[tuple[float, float]]:
        """Add to the counter, one write at a time, and return when each write began and ended."""
        writes = []
        while not is_done():
            began_s = time.time()
            await _call(self._channel, *self._adds[service])
            writes.append((began_s, time.time()))
        self.written += len(writes)
        return writes


def _generic_add(space: str) -> Request:
    request = SendRequest(document=Document(space=space, key=KEY), channel="add", payload=b'{"amount":1}')
    return "/cluster.v1.DocumentService/Send", request.SerializeToString()


def _typed(address: str, service: str, method: str, **fields: int) -> Request:
    """Build a typed request through server reflection, as a stock client does."""
    with grpc.insecure_channel(address) as channel:
        pool = DescriptorPool(ProtoReflectionDescriptorDatabase(channel))
        request = GetMessageClass(pool.FindServiceByName(service).methods_by_name[method].input_type)
        return f"/{service}/{method}", request(key=KEY, **fields).SerializeToString()


async def _call(channel: aio.Channel, method: str, request: bytes) -> None:
    try:
        await channel.unary_unary(method, None, None)(request, metadata=METADATA, timeout=TIMEOUT_S)
    except aio.AioRpcError as error:
        raise RunFailed(f"{method} failed: {error.details()}") from None


async def _watch(job: Watchers) -> Watched:
    """Wait until every watcher has its first view, and then change the board at a steady rate."""
    updates = 0

    async def follow(stream: Any) -> None:
        nonlocal updates
        while await stream.read():
            updates += 1
        raise RunFailed("a watch ended early")

    async with aio.insecure_channel(job.address) as channel, asyncio.TaskGroup() as group:
        watch = channel.unary_stream(job.method, None, None)
        streams = [watch(bytes.fromhex(job.request), metadata=METADATA) for _ in range(job.count)]
        await asyncio.gather(*(stream.read() for stream in streams))
        followers = [group.create_task(follow(stream)) for stream in streams]

        began_s = time.time()
        while time.time() < began_s + job.seconds:
            await asyncio.gather(_call(channel, *_generic_add("board")), asyncio.sleep(CHANGE_INTERVAL_S))
        for follower in followers:
            follower.cancel()
        return Watched(began_s, time.time(), updates)


if __name__ == "__main__":
    do_job(Watchers, _watch)
