"""Tests for the fault-injecting network of a live chaos run, including one-way partitions. No nodes are started."""

from __future__ import annotations

import asyncio
import math
import socket
import subprocess
import sys
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path
from random import Random

import pytest

from chaos.live.authored.links import Link, TrafficShaper, links_of, ways_of
from chaos.live.authored.network import HOST, Network
from chaos.live.authored.schedule import PlannedFault
from cluster.foundation.config import load
from cluster.tools.local.local_cluster import LocalCluster

NODES = ["n1", "n2", "n3"]
WITHIN_S = 30
CALLER = """
import socket, sys
with socket.create_connection((sys.argv[1], int(sys.argv[2]))) as connection:
    connection.sendall(sys.argv[3].encode())
    sys.stdin.read()
"""


def test_a_fault_affects_one_direction_or_all_links_of_a_node() -> None:
    assert ways_of([["n1"], ["n2"]], NODES) == {("n1", "n2")}
    assert ways_of([["n1"]], NODES) == {("n1", "n2"), ("n2", "n1"), ("n1", "n3"), ("n3", "n1")}
    assert ways_of([NODES, ["n3"]], NODES) == {("n1", "n3"), ("n2", "n3")}


def test_faults_of_one_direction_add_up() -> None:
    way = ("n1", "n2")
    planned = [
        PlannedFault(at_s=0, delay="n1", ms=20),
        PlannedFault(at_s=0, delay="n2", ms=30),
        PlannedFault(at_s=0, throttle="n1", kib=2),
        PlannedFault(at_s=0, throttle="n1", kib=1),
        PlannedFault(at_s=0, lose="n1", percent=50),
    ]
    assert links_of((fault, frozenset([way])) for fault in planned) == {way: Link(False, 0.05, 1024, 0.5)}


def test_a_delay_adds_latency_without_reducing_throughput() -> None:
    slow, pace = Link(delay_s=0.5), TrafficShaper()
    assert pace.wait_s(slow, arrived_s=10.0, now_s=10.0) == 0.5
    pace.passed(slow, 1 << 20, now_s=10.5)
    assert pace.wait_s(slow, arrived_s=10.01, now_s=10.5) == pytest.approx(0.01)


def test_a_slow_link_limits_total_throughput() -> None:
    slow, pace = Link(bytes_per_s=1000), TrafficShaper()
    assert pace.wait_s(slow, 10.0, 10.0) == 0
    pace.passed(slow, 500, 10.0)
    assert pace.wait_s(slow, 10.0, 10.0) == 0.5
    assert pace.wait_s(Link(), 10.0, 10.0) == 0, "it has healed"


def test_a_partition_blocks_all_traffic() -> None:
    assert TrafficShaper().wait_s(Link(cut=True), 10.0, 99.0) == math.inf


async def test_a_one_way_partition_passes_the_other_direction(tmp_path: Path) -> None:
    """The nodes are only sockets and processes here. Like encrypted traffic, their bytes do not name the sender."""
    local = LocalCluster.create(tmp_path, 2)
    one, two = local.nodes
    network = Network(local, Random(1))
    heard: asyncio.Queue[tuple[str, bytes]] = asyncio.Queue()
    stack = ExitStack()

    async def listen(name: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            heard.put_nowait((name, await reader.read(4096)))

    class Datagrams(asyncio.DatagramProtocol):
        def datagram_received(self, data: bytes, addr: object) -> None:
            heard.put_nowait(("gossip", data))

    def config_of(node):
        return load(local.directory(node) / "moot.toml")

    def dial(sender, receiver, text):
        command = [sys.executable, "-Sc", CALLER, HOST, str(config_of(receiver).advertised_peer_port), text]
        sender.pid = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE)).pid

    async def bind(node):
        udp, _ = await asyncio.get_running_loop().create_datagram_endpoint(Datagrams, local_addr=(HOST, node.gossip_port))
        return stack.enter_context(closing(udp))

    async with network, asyncio.timeout(WITHIN_S):
        with stack:
            for node in local.nodes:
                stack.callback((await asyncio.start_server(partial(listen, node.node_id), HOST, node.peer_port)).close)
            udp = await bind(one)
            await bind(two)

            network.change({("n1", "n2"): Link(cut=True)})
            dial(one, two, "held")
            dial(two, one, "passed")
            udp.sendto(b"lost", (HOST, config_of(two).advertised_gossip_port))
            assert await heard.get() == ("n1", b"passed")

            network.change({})
            assert await heard.get() == ("n2", b"held")
            udp.sendto(b"delivered", (HOST, config_of(two).advertised_gossip_port))
            assert await heard.get() == ("gossip", b"delivered")
    assert network.carried == {("n1", "n2"): len("held"), ("n2", "n1"): len("passed")}


async def test_a_connection_from_another_process_is_closed(tmp_path: Path) -> None:
    """It has no link, so it would bypass every partition."""
    local = LocalCluster.create(tmp_path, 1)
    async with Network(local, Random(1)) as network, asyncio.timeout(WITHIN_S):
        port = load(local.directory(local.nodes[0]) / "moot.toml").advertised_peer_port
        reader, writer = await asyncio.open_connection(HOST, port)
        with closing(writer):
            assert await reader.read() == b""
    assert not network.carried


@pytest.mark.parametrize("turns", range(4))
async def test_closing_the_ports_of_a_node_leaves_no_new_connection_open(tmp_path: Path, turns: int) -> None:
    local = LocalCluster.create(tmp_path, 1)
    async with Network(local, Random(1)) as network, asyncio.timeout(WITHIN_S):
        port = load(local.directory(local.nodes[0]) / "moot.toml").advertised_peer_port
        with socket.create_connection((HOST, port)) as caller, suppress(ConnectionResetError):
            caller.setblocking(False)
            for _ in range(turns):
                await asyncio.sleep(0)
            await network.close("n1")
            assert await asyncio.get_running_loop().sock_recv(caller, 1) == b""
