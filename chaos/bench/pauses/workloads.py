"""The workloads. Each is a context manager that fills the servers to a size, and yields the load to run on them."""

from __future__ import annotations

import asyncio
import gc
import math
import random
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Final

from chaos.bench import etcd, load
from chaos.bench.h2load import require
from chaos.bench.measuring import RunFailed
from chaos.bench.rooms import systems
from chaos.bench.rooms.generator import load_generator
from chaos.live.processes import WITHIN_S, LiveCluster
from cluster.client.connection.channel import open_channel
from cluster.client.credentials import Credentials
from cluster.foundation.session.client_events import Settings
from cluster.node.watchdogs.open_files import open_files
from cluster.tools.local.examples import example
from cluster.v1 import documents_pb2 as wire

SHEET: Final = ("sheets", "large")
FILLING_AT_ONCE: Final = 500
"""The number of concurrent creations, and of rows per message."""
MEMBERS: Final = 2
"""With four in each of 2,500 rooms, a node would need a higher open file limit than many containers have."""
PATIENT: Final = Settings(operation_timeout_ms=120_000, reply_timeout_ms=30_000)

Load = Callable[[int, float], Awaitable[list[float]]]
"""Writes at a rate per second for some seconds, and returns the latencies in milliseconds."""
Write = Callable[[int], Awaitable[object]]
"""Writes to the document, row or key with this number."""


@asynccontextmanager
async def documents(live: LiveCluster, size: int) -> AsyncIterator[Load]:
    """Small documents, each of which stores the last value put."""
    await live.deploy(load.SPACE, example(load.SPACE))
    async with live.client(settings=PATIENT) as client:
        await fill(lambda number: client.create(load.SPACE, f"d{number}"), size)
    async with _sender(live.addresses[0]) as send:
        yield partial(offer, lambda number: send(load.SPACE, f"d{number}", "put", load.payload()), size)


@asynccontextmanager
async def rows(live: LiveCluster, size: int) -> AsyncIterator[Load]:
    """One document with a table."""
    await live.deploy(SHEET[0], Path(__file__).with_name("sheet.py"))
    async with _sender((await live.leader_of(*SHEET)).address) as send:
        for start in range(0, size, FILLING_AT_ONCE):
            await send(*SHEET, "fill", b'{"start":%d,"stop":%d}' % (start, min(start + FILLING_AT_ONCE, size)))
        yield partial(offer, lambda number: send(*SHEET, "edit", b'{"row":%d}' % number), size)


@asynccontextmanager
async def rooms(live: LiveCluster, size: int) -> AsyncIterator[Load]:
    """The rooms of `moot bench rooms`, whose members connect to their room's leader."""
    if size * MEMBERS >= (most := open_files().clients * len(live.nodes)):
        raise RunFailed(f"the open file limit (ulimit -Hn) allows {most:,} connections, too few for {size:,} rooms")
    await live.deploy(systems.SPACE, systems.HERE / "room.py")
    keys = [f"r{number}" for number in range(size)]
    servers = [systems.Server(node.node_id, node.address, node.pid) for node in live.nodes]
    async with load_generator(require("node", "nodejs")) as generator:
        await generator.join(systems.Moot.protocol, await systems.leader_addresses(servers, keys, MEMBERS), keys, MEMBERS)
        yield generator.latencies_ms


@asynccontextmanager
async def etcd_keys(cluster: etcd.EtcdCluster, size: int) -> AsyncIterator[Load]:
    """The equivalent of `documents` on etcd."""
    async with open_channel(f"127.0.0.1:{cluster.leader().client_port}", Credentials(principal=load.PRINCIPAL)) as channel:

        async def put(number: int) -> None:
            await channel.call(f"/{etcd.PUT}", etcd.encode_put(b"d%d" % number, load.payload()), bytes, (), WITHIN_S)

        await fill(put, size)
        yield partial(offer, put, size)


@asynccontextmanager
async def _sender(address: str) -> AsyncIterator[Callable[[str, str, str, bytes], Awaitable[None]]]:
    """Yield a function that sends a message as a unary call."""
    credentials = Credentials(principal=load.PRINCIPAL)
    metadata = await credentials.metadata()
    async with open_channel(address, credentials) as channel:

        async def send(space: str, key: str, name: str, payload: bytes) -> None:
            request = wire.SendRequest(channel=name, payload=payload)
            request.document.space, request.document.key = space, key
            await channel.call("/cluster.v1.DocumentService/Send", request.SerializeToString(), bytes, metadata, WITHIN_S)

        yield send


async def fill(write: Write, size: int) -> None:
    """Write once to each number below `size`."""
    for start in range(0, size, FILLING_AT_ONCE):
        await asyncio.gather(*map(write, range(start, min(start + FILLING_AT_ONCE, size))))


async def sleep_until(due_s: float) -> None:
    """Sleep until the monotonic clock has reached `due_s`."""
    while (early_s := due_s - time.monotonic()) > 0:  # noqa: ASYNC110 - timers can fire early
        await asyncio.sleep(max(early_s, 0.001))  # uvloop would spin on a shorter delay


async def offer(write: Write, size: int, rate: int, seconds: float) -> list[float]:
    """Write to random numbers below `size` at Poisson-distributed times, without waiting for replies. Raises RunFailed.

    Latency counts from the schedule, so that a late generator cannot hide a stall (coordinated omission).
    """
    chance = random.Random(seconds)  # the same for all systems, but not for a warm-up and its measurement
    latencies_ms = []

    async def timed(number: int, due_s: float) -> None:
        await write(number)
        latencies_ms.append(1000 * (time.monotonic() - due_s))

    gc.disable()  # a collection in this process would count as the server's latency
    try:
        async with asyncio.TaskGroup() as writes:
            due_s = time.monotonic()
            for _ in range(math.ceil(rate * seconds)):
                due_s += chance.expovariate(rate)
                await sleep_until(due_s)
                writes.create_task(timed(chance.randrange(size), due_s))
    except ExceptionGroup as errors:
        raise RunFailed(f"a write failed: {errors.exceptions[0]}") from errors
    finally:
        gc.enable()
    return latencies_ms
