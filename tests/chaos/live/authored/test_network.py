"""Tests for the fault-injecting network of a live chaos run, including one-way partitions. No nodes are started."""

from __future__ import annotations

import asyncio
import math
from pathlib import Path
from random import Random

import pytest

from chaos.live.authored.links import Link, TrafficShaper, links_of, ways_of
from chaos.live.authored.network import HOST, Network
from chaos.live.authored.schedule import PlannedFault
from cluster.foundation.config import load
from cluster.gossip.messages import cluster_tag, encode_packet
from cluster.ids import NodeId
from cluster.node.transport.peer_wire import Hello, encode_opening
from cluster.tools.local.local_cluster import LocalCluster

NODES = ["n1", "n2", "n3"]
WITHIN_S = 30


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
    """The nodes are only sockets here, at the ports that nodes would have."""
    local = LocalCluster.create(tmp_path, 2)
    network = Network(local, Random(1))
    heard: asyncio.Queue[tuple[str, bytes]] = asyncio.Queue()

    async def listen(name: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(4096):
            heard.put_nowait((name, data))
        writer.close()

    class Datagrams(asyncio.DatagramProtocol):
        def datagram_received(self, data: bytes, addr: object) -> None:
            heard.put_nowait(("gossip", data))

    async def said(data: bytes, to: str) -> asyncio.StreamWriter:
        config = load(local.directory(local.find(to)) / "moot.toml")
        _, writer = await asyncio.open_connection(HOST, config.advertised_peer_port)
        writer.write(data)
        return writer

    async with network, asyncio.timeout(WITHIN_S):
        servers = [
            await asyncio.start_server(lambda *ends, name=node.node_id: listen(name, *ends), HOST, node.peer_port)
            for node in local.nodes
        ]
        loop, (one, two) = asyncio.get_running_loop(), local.nodes
        udp, _ = await loop.create_datagram_endpoint(Datagrams, local_addr=(HOST, two.gossip_port))
        hellos = {
            (a, b): encode_opening(Hello(1, 1, "c", a, b, 1, 0, 1)) for a, b in ((one.node_id, two.node_id), ("n2", "n1"))
        }
        network.change({("n1", "n2"): Link(cut=True)})
        writers = [await said(hellos["n1", "n2"], "n2"), await said(hellos["n2", "n1"], "n1")]
        packet = encode_packet(cluster_tag("c"), NodeId("n1"), 1, [])
        udp.sendto(packet, (HOST, load(local.directory(two) / "moot.toml").advertised_gossip_port))
        assert await heard.get() == ("n1", hellos["n2", "n1"]), "only what n2 says arrives"

        network.change({})
        assert await heard.get() == ("n2", hellos["n1", "n2"]), "what waited arrives"
        udp.sendto(packet, (HOST, load(local.directory(two) / "moot.toml").advertised_gossip_port))
        assert await heard.get() == ("gossip", packet), "the datagram of before is lost"
        for each in (*writers, *servers, udp):
            each.close()
