"""Clusters of Moot and etcd whose members reach each other only through a relay, and the clients of both.

Members of both systems are named n1, n2 and so on. A client is in the region of the member that it connects to.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from chaos.bench import etcd
from chaos.bench.load import PRINCIPAL, SPACE, payload
from chaos.live.authored.network import Network
from chaos.live.authored.relay import Relay, Route
from chaos.live.authored.schedule import names
from chaos.live.processes import WITHIN_S, LiveCluster
from chaos.plans.topology import Topology
from cluster.client.connection.channel import open_channel
from cluster.client.credentials import Credentials
from cluster.tools.local.examples import example
from cluster.tools.local.ports import HOST, choose_ports
from cluster.v1 import documents_pb2 as wire

NODES: Final = names(3)
SHARD: Final = 1
"""The only shard with documents in a cluster of one shard."""
PINNED: Final = {"placement": "off"}
"""Settings under which leaders and replicas stay where the benchmark puts them."""
ETCD_SENDER: Final = re.compile(rb"^x-peerurls: \S+:(\d+)\r$", re.IGNORECASE | re.MULTILINE)
"""The header in which an etcd member sends its advertised address with each Raft request."""


@dataclass(frozen=True, slots=True)
class Plan:
    """The options of one run.

    seconds, repeat, rate: the duration, number and operations per second of the latency measurements.
    move_bytes: the size of the documents in the replica that is moved.
    etcd: whether to compare latency and failover with etcd.
    """

    topology: Topology
    seconds: float
    repeat: int
    rate: int
    move_bytes: int
    etcd: bool


class Calls(NamedTuple):
    """The unary calls of one client. Each takes a key."""

    write: Callable[[str], Awaitable[object]]
    read: Callable[[str], Awaitable[object]]


def commit_ms(topology: Topology, client: str, leader: str) -> float:
    """Return the least time that the network allows for a write: the hop to the leader, plus its nearest majority."""
    return topology.round_trip_ms(client, leader) + min(topology.round_trip_ms(leader, n) for n in NODES if n != leader)


@asynccontextmanager
async def moot_cluster(
    folder: Path, *, nodes: int = len(NODES), shards: int = 1, settings: Mapping[str, str | int] = PINNED
) -> AsyncIterator[tuple[LiveCluster, Network]]:
    """Start a cluster with the counter deployed. Its links have no delay until the caller spreads the network."""
    live = LiveCluster(folder / "moot", nodes, shards=shards, settings=settings)
    async with Network(live.local, Random(0)) as network, live:
        await live.deploy(SPACE, example(SPACE))
        yield live, network


@asynccontextmanager
async def etcd_cluster(folder: Path, topology: Topology) -> AsyncIterator[etcd.EtcdCluster]:
    """Start an etcd cluster in these regions. Raises EtcdFailed."""
    advertised = [port for (port,) in choose_ports(len(NODES), 1)]
    (folder / "etcd").mkdir()
    cluster = etcd.EtcdCluster(folder / "etcd", advertised_peer_ports=advertised)
    async with Relay(topology) as relay, AsyncExitStack() as stack:
        for name, port, (_, peer_port) in zip(NODES, advertised, cluster.ports, strict=True):
            server = await relay.listen(port, peer_port, partial(_route_etcd, advertised, name))
            stack.callback(server.close)
        stack.callback(cluster.stop)
        await asyncio.to_thread(cluster.start)
        yield cluster


async def _route_etcd(advertised: Sequence[int], receiver: str, reader: asyncio.StreamReader, _port: int) -> Route:
    """Find the route of a connection from its first request. Health probes name no sender, and are not delayed."""
    head = await reader.readuntil(b"\r\n\r\n")
    named = ETCD_SENDER.search(head)
    sender = NODES[advertised.index(int(named[1]))] if named else receiver
    return Route((sender, receiver), (receiver, sender), head)


@asynccontextmanager
async def moot_calls(address: str) -> AsyncIterator[Calls]:
    """Connect to a node."""
    credentials = Credentials(principal=PRINCIPAL)
    metadata = await credentials.metadata()
    async with open_channel(address, credentials) as channel:

        async def call(method: str, request: wire.SendRequest | wire.ReadRequest) -> object:
            path = f"/cluster.v1.DocumentService/{method}"
            return await channel.call(path, request.SerializeToString(), bytes, metadata, WITHIN_S)

        def write(key: str) -> Awaitable[object]:
            document = wire.Document(space=SPACE, key=key)
            return call("Send", wire.SendRequest(document=document, channel="put", payload=payload()))

        def read(key: str) -> Awaitable[object]:
            document = wire.Document(space=SPACE, key=key)
            return call("Read", wire.ReadRequest(document=document, consistency=wire.CONSISTENCY_LINEARIZABLE))

        yield Calls(write, read)


@asynccontextmanager
async def etcd_calls(member: etcd.Member) -> AsyncIterator[Calls]:
    """Connect to a member of etcd, with the same gRPC client as `moot_calls`."""
    async with open_channel(f"{HOST}:{member.client_port}", Credentials(principal=PRINCIPAL)) as channel:
        yield Calls(
            write=lambda key: channel.call(f"/{etcd.PUT}", etcd.encode_put(key.encode(), payload()), bytes, (), WITHIN_S),
            read=lambda key: channel.call(f"/{etcd.RANGE}", etcd.encode_range(key.encode()), bytes, (), WITHIN_S),
        )
