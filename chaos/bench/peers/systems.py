"""Starts each compared system with its own data directory, and defines how to call its counter and its shop.

Every system syncs a write to disk before it responds, unless `kept` states otherwise, and listens only on loopback. All other
settings are the defaults.
"""

from __future__ import annotations

import json
import re
from asyncio import StreamReader, StreamWriter
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from itertools import count
from operator import attrgetter
from pathlib import Path
from typing import Any, Final

import grpc

import cluster
from chaos.bench import etcd as etcd_bench
from chaos.bench import services
from chaos.bench.etcd import Member, command_of, encode_put
from chaos.bench.load import METADATA, SERVICE
from chaos.bench.peers.callers import Call, CallFailed, Open, by_connections, by_grpc, increase, post, publish, subscribe
from chaos.bench.peers.programs import HERE, Programs, version_of
from chaos.bench.peers.server import ServerFailed, server
from chaos.live.processes import LiveCluster, until
from cluster.examples import shop
from cluster.tools.local.examples import example
from cluster.tools.local.ports import HOST, choose_ports
from cluster.v1 import documents_pb2 as wire

NATS_SYNCS_SINCE: Final = (2, 10)
"""Earlier versions cannot fsync before they respond."""
STREAM: Final = json.dumps({"name": "bench", "subjects": ["bench"], "storage": "file"}).encode()


@dataclass(frozen=True, slots=True)
class ClientInterface:
    """One client interface to a benchmarked system, such as Moot over gRPC.

    add: opens the clients that increment the benchmark's counter.
    value: extracts the counter's value from a response.
    order: opens the clients that place an order and wait for its confirmation. None if the system has no objects that can call
    each other.
    """

    add: Open
    value: Callable[[Any], int]
    order: Open | None = None


@dataclass(frozen=True, slots=True)
class System:
    """A running system in the comparison benchmark.

    kept: its durability, as the number of disks that have stored a write by the time the write is acknowledged.
    pids: the IDs of all its processes.
    ways: its client interfaces, by name.
    """

    version: str
    kept: str
    pids: Sequence[int]
    ways: Mapping[str, ClientInterface]


Start = Callable[[Path, Programs], AbstractAsyncContextManager[System]]
"""Starts a system in an empty directory for an `async with` block. Raises ToolMissing, ServerFailed or NotReached."""


@asynccontextmanager
async def moot(nodes: int, folder: Path, _programs: Programs) -> AsyncIterator[System]:
    """Start Moot. The first node leads all document shards and receives all calls."""
    async with LiveCluster(folder, nodes, shards=len(services.CLASSES), settings=services.SETTINGS) as live:
        first = live.nodes[0]
        await live.deploy("counter", example("counter"))
        for space, cls in services.CLASSES.items():
            await live.deploy(space, Path(f"{shop.__file__}:{cls}"))
            await live.transfer(list(services.CLASSES).index(space) + 1, first.node_id)
        placed = await services.documents(live, *[first.node_id] * len(services.CLASSES))
        async with live.client(first) as client:
            for key in ("session", "grpc"):
                await client.create("counter", key)

        @asynccontextmanager
        async def session(callers: int) -> AsyncIterator[Sequence[Call]]:
            async with live.client(first) as client:
                yield [partial(client.send, "counter", "session", "add")] * callers

        @asynccontextmanager
        async def customer(callers: int) -> AsyncIterator[Sequence[Call]]:
            async with placed.customer() as place:
                yield [place] * callers

        request = wire.SendRequest(document=wire.Document(space="counter", key="grpc"), channel="add").SerializeToString()
        calls = by_grpc(first.client_port, f"{SERVICE}/Send", request, tuple(METADATA.items()))
        yield System(
            f"Moot {cluster.__version__}",
            "1 disk" if nodes == 1 else f"{nodes // 2 + 1} of {nodes} disks",
            [node.pid for node in live.nodes],
            {
                f"moot{nodes}-session": ClientInterface(session, attrgetter("value"), customer),
                f"moot{nodes}-grpc": ClientInterface(calls, lambda answer: int(wire.SendResponse.FromString(answer).payload)),
            },
        )


def by_http(port: int) -> ClientInterface:
    """Return the HTTP interface to the counter and the shop in workerd.js and restate.mjs."""
    numbers = count()

    async def order(reader: StreamReader, writer: StreamWriter) -> None:
        if (answer := await post(f"/order/{next(numbers)}/place", b"", reader, writer)) != b'"confirmed"':
            raise CallFailed(f"an order was answered with {answer[:200]!r}")

    return ClientInterface(by_connections(port, partial(post, "/counter/bench/add", b"")), int, by_connections(port, order))


@asynccontextmanager
async def serve_workerd(folder: Path, program: str, config: Path) -> AsyncIterator[tuple[int, int]]:
    """Start workerd, and yield its port and process ID. `config` must declare the socket `http` and the directory `disk`."""
    ((port,),) = choose_ports(1, 1)
    (folder / "objects").mkdir()
    places = f"--socket-addr=http={HOST}:{port}", f"--directory-path=disk={folder}/objects"
    async with server(folder, [program, "serve", str(config), *places], [port]) as process:
        yield port, process.pid


@asynccontextmanager
async def workerd(folder: Path, programs: Programs) -> AsyncIterator[System]:
    """Start workerd with SQLite-backed Durable Objects."""
    program = await programs.from_npm("workerd")
    async with serve_workerd(folder, program, HERE / "workerd.capnp") as (port, pid):
        yield System(f"workerd {version_of(program)}", "1 disk", [pid], {"workerd": by_http(port)})


@asynccontextmanager
async def restate(folder: Path, programs: Programs) -> AsyncIterator[System]:
    """Start one Restate server and the process that hosts its handlers."""
    program, node = await programs.from_npm("restate-server"), await programs.native("node")
    ((handlers_port, own, ingress, admin),) = choose_ports(1, 4)
    settings = {
        "RESTATE_NODE_NAME": "n1",
        "RESTATE_CLUSTER_NAME": "bench",
        "RESTATE_BASE_DIR": str(folder),
        "RESTATE_LISTEN_MODE": "tcp",
        "RESTATE_LOG_FILTER": "warn",
        "RESTATE_BIND_ADDRESS": f"{HOST}:{own}",
        "RESTATE_ADVERTISED_ADDRESS": f"http://{HOST}:{own}/",
        "RESTATE_INGRESS__BIND_ADDRESS": f"{HOST}:{ingress}",
        "RESTATE_ADMIN__BIND_ADDRESS": f"{HOST}:{admin}",
        "RESTATE_ADMIN__DISABLE_WEB_UI": "true",
    }
    handlers = [node, str(HERE / "restate.mjs"), str(handlers_port)]
    async with (
        server(folder, handlers, [handlers_port], cwd=programs.npm_folder) as service,
        server(folder, [program, "--no-logo"], [own, ingress, admin], settings=settings) as process,
    ):
        deployment = json.dumps({"uri": f"http://{HOST}:{handlers_port}"}).encode()
        await until(partial(_accepted, admin, "/deployments", deployment), "Restate knows the handlers")
        await until(partial(_accepted, ingress, "/counter/first/add", b""), "Restate runs a handler")
        yield System(f"Restate {version_of(program)}", "1 disk", [service.pid, process.pid], {"restate": by_http(ingress)})


async def _accepted(port: int, path: str, body: bytes) -> bool:
    async with by_connections(port, partial(post, path, body))(1) as (call,):
        try:
            await call()
        except CallFailed:
            return False
    return True


@asynccontextmanager
async def etcd(folder: Path, programs: Programs) -> AsyncIterator[System]:
    """Start three etcd members. etcd has no counters, so the workload puts a key at the leader and uses the revision."""
    program = await programs.native("etcd")
    ports = choose_ports(3, 2)
    async with AsyncExitStack() as stack:
        members = []
        for place, (port, _) in enumerate(ports):
            process = await stack.enter_async_context(server(folder, command_of(program, folder, ports, place), [port]))
            members.append(Member(f"etcd{place}", port, process))

        async def leader() -> Member | None:
            with suppress(grpc.RpcError):  # it is not serving yet
                return next((member for member in members if member.is_leader()), None)
            return None

        found = await until(leader, "etcd has a leader")
        assert found is not None
        add = by_grpc(found.client_port, etcd_bench.PUT, encode_put(b"bench", b"1"))
        pids = [member.process.pid for member in members]
        yield System(f"etcd {version_of(program)}", "2 of 3 disks", pids, {"etcd": ClientInterface(add, _revision)})


def _revision(answer: bytes) -> int:
    """PutResponse: header = 1 (revision = 3)."""
    return etcd_bench.number(etcd_bench.message(etcd_bench.decode(answer), 1), 3)


@asynccontextmanager
async def redis(folder: Path, programs: Programs) -> AsyncIterator[System]:
    """Start one Redis server that syncs its append-only file before it responds."""
    program = await programs.native("redis-server")
    ((port,),) = choose_ports(1, 1)
    durable = "--appendonly", "yes", "--appendfsync", "always", "--save", ""
    async with server(folder, [program, "--bind", HOST, "--port", str(port), *durable], [port]) as process:
        way = ClientInterface(by_connections(port, increase), lambda answer: int(answer[1:]))
        yield System(f"Redis {version_of(program)}", "1 disk", [process.pid], {"redis": way})


@asynccontextmanager
async def nats(folder: Path, programs: Programs) -> AsyncIterator[System]:
    """Start one NATS server with JetStream. It has no counters, so the workload uses a stream's sequence numbers."""
    program = await programs.native("nats-server")
    version = version_of(program)
    syncs = tuple(map(int, re.findall(r"\d+", version)[:2])) >= NATS_SYNCS_SINCE
    ((port,),) = choose_ports(1, 1)
    always = ', sync_interval: "always"' if syncs else ""
    (folder / "nats.conf").write_text(f'listen: "{HOST}:{port}"\njetstream {{ store_dir: "{folder}"{always} }}\n')
    async with server(folder, [program, "--config", "nats.conf"], [port]) as process:
        create = by_connections(port, partial(publish, "$JS.API.STREAM.CREATE.bench", STREAM), subscribe)
        async with create(1) as (call,):
            if b'"error"' in (answer := await call()):
                raise ServerFailed(f"nats-server made no stream: {answer[:300]!r}")
        kept = "1 disk" if syncs else "memory; on disk within 2 minutes"
        add = by_connections(port, partial(publish, "bench", b"1"), subscribe)
        yield System(
            f"NATS {version}",
            kept,
            [process.pid],
            {"nats": ClientInterface(add, lambda answer: int(json.loads(answer)["seq"]))},
        )


SYSTEMS: Final[Mapping[Start, Sequence[str]]] = {
    partial(moot, 3): ("moot3-session", "moot3-grpc"),
    partial(moot, 1): ("moot1-session", "moot1-grpc"),
    workerd: ("workerd",),
    restate: ("restate",),
    etcd: ("etcd",),
    redis: ("redis",),
    nats: ("nats",),
}
"""The start function of each system, and the names of its client interfaces."""
