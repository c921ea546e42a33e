"""Tests of what the transport tells the node core about its connections, and of dials over slow networks."""

import asyncio
import logging

import pytest

from cluster.node.core.peers.lanes import Lane
from cluster.node.transport import dialling, tcp_outbound
from cluster.node.transport.patience import note_progress, patience
from tests.idle_time import IdleTimeLoop
from tests.node.transport.recorder import HOST, Peer, eventually, join
from tests.node.transport.secured import proof

plain_and_tls = pytest.mark.parametrize("prove", [lambda name: None, proof], ids=["plain", "tls"])


@plain_and_tls
async def test_both_ends_count_the_same_frames_on_the_same_connection(prove):
    async with Peer("n1", proof=prove("n1")) as n1, Peer("n2", proof=prove("n2")) as n2:
        await join(n1, n2)
        for lane in Lane:
            for _ in range(lane + 1):
                n1.transport.send(n2.name, lane, bytes(100_000))
        await n2.events.until(lambda: len(n2.events.frames) == 6)
        n1.transport.send_now(n2.name, Lane.LIVENESS, b"from another thread")
        await n2.events.until(lambda: len(n2.events.frames) == 7)
        sent = [(each.connection, each.frames) for each in n1.transport.count_sent(n2.name)]
        assert sent == [(each.connection, each.frames) for each in n2.transport.count_received(n1.name)]
        assert [frames for _, frames in sent] == [2, 2, 3]


@plain_and_tls
async def test_a_probe_disturbs_no_connection_and_a_redial_replaces_all(prove):
    async with Peer("n1", proof=prove("n1")) as n1, Peer("n2", proof=prove("n2")) as n2:
        await join(n1, n2)
        before = n2.transport.count_received(n1.name)
        n1.transport.probe(n2.name)
        await eventually(lambda: n1.transport.has_answered(n2.name))
        assert n2.transport.count_received(n1.name) == before
        assert not n2.transport.counters.refusals

        n1.transport.redial(n2.name)
        await n1.events.until(lambda: len(n1.events.connected) == 2)
        assert n1.events.order == ["connected n2 1", "lost n2", "connected n2 1"]
        assert min(each.connection for each in n1.transport.count_sent(n2.name)) > max(each.connection for each in before)


@pytest.fixture
def loop():
    loop = IdleTimeLoop()
    yield loop
    loop.close()


def slow_resolver(loop, monkeypatch, seconds):
    """Resolve every name to the loopback address, slowly. Returns the list of the names that were looked up."""
    names = []
    resolve = loop.getaddrinfo

    async def getaddrinfo(host, port, **options):
        if host != HOST:
            names.append(host)
            await asyncio.sleep(seconds)
        return await resolve(HOST, port, **options)

    monkeypatch.setattr(loop, "getaddrinfo", getaddrinfo)
    return names


def test_a_lookup_that_outlasts_the_handshake_timeout_is_reported_and_the_node_connects(loop, monkeypatch, caplog):
    monkeypatch.setattr(tcp_outbound, "HANDSHAKE_TIMEOUT_MS", 100)
    monkeypatch.setattr(dialling, "SLOW_LOOKUP_MS", 50)
    names = slow_resolver(loop, monkeypatch, 0.15)

    async def connect():
        async with Peer("n1") as n1, Peer("n2") as n2:
            n1.transport.connect(n2.name, "n2.test", n2.port)
            await n1.events.until(lambda: bool(n1.events.connected))

    with caplog.at_level(logging.INFO, "cluster.node.transport"):
        loop.run_until_complete(connect())
    assert names == ["n2.test"], "the other lanes use the address of the first"
    assert [message.partition(" took")[0] for message in caplog.messages] == ["the DNS lookup of n2.test"]


def test_a_lookup_that_never_ends_is_not_blamed_on_the_peer(loop, monkeypatch):
    monkeypatch.setattr(dialling, "LOOKUP_TIMEOUT_MS", 50)
    slow_resolver(loop, monkeypatch, 60)

    async def look_up():
        async with patience(0.01):
            await asyncio.create_task(dialling.addresses_of("n2.test", 7401))

    with pytest.raises(OSError, match=r"DNS lookup of n2\.test got no response"):
        loop.run_until_complete(look_up())


def test_progress_restarts_every_enclosing_timeout(loop):
    steps = []

    async def exchange():
        async with patience(0.03), patience(0.05):
            for step in range(5):
                await asyncio.sleep(0.02)
                note_progress()
                steps.append(step)
            await asyncio.sleep(60)

    with pytest.raises(TimeoutError):
        loop.run_until_complete(exchange())
    assert len(steps) == 5
