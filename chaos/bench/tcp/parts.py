"""The measurements. Each system has three members that are equally far apart, and its first member leads."""

from __future__ import annotations

import asyncio
import base64
import os
import statistics
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from chaos.bench import etcd
from chaos.bench.load import PRINCIPAL, SPACE
from chaos.bench.measuring import percentile
from chaos.bench.pauses.workloads import offer
from chaos.bench.regions.clusters import PINNED, SHARD
from chaos.bench.tcp.path import FAR_HOST
from chaos.live.processes import WITHIN_S, LiveCluster
from cluster.client.connection.channel import open_channel
from cluster.client.credentials import Credentials
from cluster.foundation.config import InitialNode
from cluster.foundation.http2.status import RpcError
from cluster.ids import NodeId
from cluster.tools.local.examples import example
from cluster.v1 import documents_pb2 as wire

SMALL_BYTES: Final = 100
IDLE_S: Final = 1.5
IDLE_SIZES: Final = (50_000, 200_000)
BURST_WRITES: Final = 50
BURST_WRITE_BYTES: Final = 200_000
BURST_TIMED_S: Final = 10.0
"""Small writes are timed for this long after the burst begins. At 4 Mbit/s, the burst takes longer."""
Figures = dict[str, float]
Write = Callable[[str, int], Awaitable[object]]
"""Writes a value of some size to a key."""


class System(NamedTuple):
    """A running cluster. near, far: clients of its leader and of its last member, whose process is `far_pid`."""

    near: Write
    far: Write
    far_pid: int


@dataclass(frozen=True, slots=True)
class Plan:
    """The options of one run. narrow: gives a process a thin link."""

    seconds: float
    repeat: int
    rate: int
    narrow: Callable[[int], None]


def _text(size: int) -> bytes:
    return base64.b64encode(os.urandom(size * 3 // 4))


@asynccontextmanager
async def moot_system(folder: Path) -> AsyncIterator[System]:
    """Start Moot, with one document per key."""
    live = LiveCluster(folder / "moot", 3, shards=1, settings=PINNED)
    members = [InitialNode(NodeId(n.node_id), FAR_HOST, n.client_port, n.peer_port, n.gossip_port) for n in live.nodes]
    for node in live.nodes:
        live.local.configure(node, initial_nodes=tuple(members), advertise=FAR_HOST)
    async with live, AsyncExitStack() as stack:
        await live.deploy(SPACE, example(SPACE))
        await live.transfer(SHARD, live.nodes[0].node_id)
        async with live.client() as client:
            await asyncio.gather(*(client.create(SPACE, str(key)) for key in ("small", *range(BURST_WRITES))))
        near, far = [await _connect(stack, live.nodes[place].address, _moot_request) for place in (0, -1)]
        yield System(near, far, live.nodes[-1].pid)


@asynccontextmanager
async def etcd_system(folder: Path) -> AsyncIterator[System]:
    """Start etcd with its default settings."""
    cluster = etcd.EtcdCluster(folder, advertised_host=FAR_HOST)
    async with AsyncExitStack() as stack:
        stack.enter_context(cluster)
        cluster.leader().call(etcd.MOVE_LEADER, etcd.encode_id(cluster.members[0].member_id()))
        near, far = [await _connect(stack, cluster.members[place].address, _etcd_request) for place in (0, -1)]
        yield System(near, far, cluster.members[-1].process.pid)


def _moot_request(key: str, text: bytes) -> tuple[str, bytes]:
    request = wire.SendRequest(document=wire.Document(space=SPACE, key=key), channel="put", payload=b'{"value":"%b"}' % text)
    return "/cluster.v1.DocumentService/Send", request.SerializeToString()


def _etcd_request(key: str, text: bytes) -> tuple[str, bytes]:
    return f"/{etcd.PUT}", etcd.encode_put(key.encode(), text)


async def _connect(stack: AsyncExitStack, address: str, encode: Callable[[str, bytes], tuple[str, bytes]]) -> Write:
    credentials = Credentials(principal=PRINCIPAL)
    metadata = await credentials.metadata()
    channel = await stack.enter_async_context(open_channel(address, credentials))
    return lambda key, size: channel.call(*encode(key, _text(size)), bytes, metadata, WITHIN_S)


async def _time_ms(write: Write, size: int) -> float:
    began_s = time.monotonic()
    await write("small", size)
    return 1000 * (time.monotonic() - began_s)


async def measure_steady(systems: Sequence[System], plan: Plan) -> list[Figures]:
    """Write at a fixed rate in the leader's region, alternating between the systems."""

    async def load(system: System, seconds: float) -> list[float]:
        return await offer(lambda _: system.near("small", SMALL_BYTES), 1, plan.rate, seconds)

    latencies_ms: list[list[float]] = [[] for _ in systems]
    for system in systems:
        await load(system, IDLE_S)
    for _ in range(plan.repeat):
        for system, measured_ms in zip(systems, latencies_ms, strict=True):
            measured_ms += await load(system, plan.seconds)
    return [{f"p{rank}": percentile(sorted(each), rank) for rank in (50, 99)} for each in latencies_ms]


async def measure_idle(systems: Sequence[System], plan: Plan) -> list[Figures]:
    """Time large writes after a pause, on connections that have carried such writes before."""

    async def measure(system: System, size: int) -> float:
        for _ in range(3):
            await system.near("small", size)
        times_ms = []
        for _ in range(plan.repeat):
            await asyncio.sleep(IDLE_S)
            times_ms.append(await _time_ms(system.near, size))
        return statistics.median(times_ms)

    return [{f"p50 of {size // 1000} KB": await measure(system, size) for size in IDLE_SIZES} for system in systems]


async def measure_burst(systems: Sequence[System], plan: Plan) -> list[Figures]:
    """Time small writes at a member behind a thin link, before and while a burst is replicated to it."""
    return [await _write_beside_burst(system, plan) for system in systems]


async def _write_beside_burst(system: System, plan: Plan) -> Figures:
    plan.narrow(system.far_pid)
    await asyncio.sleep(IDLE_S)
    idle_ms = [await _time_ms(system.far, SMALL_BYTES) for _ in range(10)]
    ends_s = time.monotonic() + BURST_TIMED_S
    await asyncio.gather(*(system.near(str(key), BURST_WRITE_BYTES) for key in range(BURST_WRITES)))

    busy_ms: list[float] = []
    failed = 0
    while not busy_ms or time.monotonic() < ends_s:
        began_s = time.monotonic()
        try:
            await system.far("small", SMALL_BYTES)
        except RpcError:
            failed += 1
        busy_ms.append(1000 * (time.monotonic() - began_s))
    return {
        "p50 when idle": statistics.median(idle_ms),
        "p50": statistics.median(busy_ms),
        "max": max(busy_ms),
        "failed": failed,
    }


PARTS: Final = {"steady": measure_steady, "idle": measure_idle, "burst": measure_burst}
