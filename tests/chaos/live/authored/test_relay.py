"""Tests for the relay that gives loopback connections a topology."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, closing

import pytest
import uvloop

from chaos.live.authored import relay as relay_module
from chaos.live.authored.links import WHOLE, Link, TrafficShaper
from chaos.live.authored.relay import Relay, Route
from chaos.plans.topology import Topology
from cluster.tools.local.ports import HOST

WAY = ("n1", "n2")
ROUND_TRIP_S = 0.02
WITHIN_S = 30


@asynccontextmanager
async def connection(relay):
    """Yield the writer of a new connection from n1 to n2, and the reader at its other end."""
    accepted = asyncio.Queue()

    async def route(*_):
        return Route(WAY, WAY[::-1])

    far = await asyncio.start_server(lambda *ends: accepted.put_nowait(ends), HOST, 0)
    with closing(far), closing(await relay.listen(0, far.sockets[0].getsockname()[1], route)) as near:
        _, writer = await asyncio.open_connection(*near.sockets[0].getsockname())
        reader, far_writer = await accepted.get()
    with closing(writer), closing(far_writer):
        yield writer, reader


def test_faults_apply_on_top_of_the_topology_and_heal_to_it():
    relay = Relay(Topology.parse("30,70,140", "2000"))
    standing = Link(delay_s=0.07, bytes_per_s=2000)
    assert relay.link(("n3", "n1")) == standing
    assert relay.link(("n1", "n4")) == WHOLE, "both are in the first region"

    relay.change({("n3", "n1"): Link(delay_s=0.07, bytes_per_s=5000, lost=0.5)})
    assert relay.link(("n3", "n1")) == Link(delay_s=0.14, bytes_per_s=2000, lost=0.5)
    assert relay.link(("n1", "n3")) == standing

    relay.change({})
    assert relay.link(("n3", "n1")) == standing


def test_a_late_timer_costs_no_bandwidth_but_an_idle_link_saves_none():
    link = Link(bytes_per_s=1000)
    pace = TrafficShaper()
    pace.passed(link, 500, now_s=10.0)
    pace.passed(link, 500, now_s=10.501)
    assert pace.wait_s(link, 10.0, now_s=10.6) == pytest.approx(0.4)
    pace.passed(link, 500, now_s=20.0)
    assert pace.wait_s(link, 20.0, now_s=20.0) == 0.5


async def test_a_connection_costs_a_handshake_and_a_round_trip_per_window(monkeypatch):
    passes, unacknowledged = [], [0]
    let_pass, acknowledge = Relay._pass, relay_module._Window.acknowledge

    async def record_pass(relay, way, arrived_s, size):
        passes.append((way, size))
        unacknowledged.append(unacknowledged[-1] + size)
        await let_pass(relay, way, arrived_s, size)

    def record_acknowledgement(window, size):
        unacknowledged.append(unacknowledged[-1] - size)
        acknowledge(window, size)

    monkeypatch.setattr(Relay, "_pass", record_pass)
    monkeypatch.setattr(relay_module._Window, "acknowledge", record_acknowledgement)
    monkeypatch.setattr(relay_module, "WINDOW_BYTES", 1000)
    data = bytes(range(250)) * 20
    async with (
        asyncio.timeout(WITHIN_S),
        Relay(Topology((1000 * ROUND_TRIP_S,))) as relay,
        connection(relay) as (writer, reader),
    ):
        writer.write(data)
        assert await reader.readexactly(len(data)) == data
    assert passes[:3] == [(WAY, 0), (WAY[::-1], 0), (WAY, 0)], "the handshake crosses the link three times"
    assert max(unacknowledged) == 1000
    assert relay.carried[WAY] == len(data)


def test_a_bulk_transfer_does_not_starve_another_connection():
    """The benchmarks use uvloop, whose coarse timers would let the bulk transfer win most races for the link."""
    assert max(uvloop.run(chunks_before_each_heartbeat())) <= 10


async def chunks_before_each_heartbeat():
    async with (
        asyncio.timeout(WITHIN_S),
        Relay(Topology((1.0,), bytes_per_s=2 << 20)) as relay,
        connection(relay) as (bulk, _),
        connection(relay) as (heartbeats, heartbeat_reader),
    ):
        bulk.write(bytes(2 << 20))
        counts = []
        for _ in range(30):
            before = relay.carried[WAY]
            heartbeats.write(b"!")
            await heartbeat_reader.readexactly(1)
            counts.append((relay.carried[WAY] - before) // relay.link(WAY).chunk_bytes)
        bulk.transport.abort()
    return counts
