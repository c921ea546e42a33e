"""Tests for what both ends of a refused connection learn and report."""

import asyncio
import contextlib
import random
import ssl

import pytest

from cluster.node.core.peers.lanes import Lane
from cluster.node.transport import introduction, rejected_hosts, tcp_inbound, tcp_outbound
from cluster.node.transport.initial_settings import InitialSettings
from cluster.node.transport.peer import Refusal
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MAX, Hello, encode_opening
from cluster.node.transport.tcp import TcpPeerTransport
from tests.listening import TIMEOUT_S, listening
from tests.node.transport.recorder import CLUSTER, HOST, Peer, Recorder, eventually
from tests.node.transport.secured import proof, without_certificate


@pytest.fixture(autouse=True)
def _long_timeouts(monkeypatch):
    """No test here waits for a timeout. On uvloop, whose clock is real, a busy machine could use up the usual ones."""
    monkeypatch.setattr(tcp_inbound, "HANDSHAKE_TIMEOUT_MS", 1000 * TIMEOUT_S)
    monkeypatch.setattr(tcp_outbound, "HANDSHAKE_TIMEOUT_MS", 1000 * TIMEOUT_S)
    monkeypatch.setattr(introduction, "DIAL_TIMEOUT_MS", 1000 * TIMEOUT_S)
    monkeypatch.setattr(introduction, "INTRODUCTION_TIMEOUT_MS", 1000 * TIMEOUT_S)
    monkeypatch.setattr(rejected_hosts, "FORGOTTEN_S", TIMEOUT_S)


@contextlib.asynccontextmanager
async def created_with(name, shard_count, *, enforced):
    transport = TcpPeerTransport(
        cluster_id=CLUSTER,
        node=name,
        boot_generation=1,
        host=HOST,
        port=0,
        events=Recorder(),
        source=random.Random(name),
        settings=InitialSettings({"shard_count": shard_count}, enforced),
    )
    await transport.start()
    try:
        yield transport
    finally:
        await transport.stop()


def hello(cluster_id=CLUSTER, target="n1"):
    return encode_opening(Hello(1, PROTOCOL_VERSION_MAX, cluster_id, "n2", target, 1, Lane.RAFT, 1))


def unfinished_handshake():
    """Return all that a dialer sends if it distrusts the certificate in the response."""
    sent = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        without_certificate().wrap_bio(ssl.MemoryBIO(), sent).do_handshake()
    return sent.read()


async def send_and_leave(peer, data):
    reader, writer = await asyncio.open_connection(HOST, peer.port)
    writer.write(data)
    writer.write_eof()
    async with asyncio.timeout(TIMEOUT_S):
        await reader.read()
    writer.close()


@pytest.mark.parametrize("enforced", [True, False])
async def test_other_initial_settings_are_named_whether_or_not_they_are_enforced(enforced):
    async with created_with("n1", "3", enforced=enforced) as n1, created_with("n2", "6", enforced=enforced) as n2:
        n1.connect("n2", HOST, n2.port)
        await eventually(lambda: n1.refusals or n1.differences)
        assert "shard_count is 3 on n1, but 6 on n2" in (n1.refusals if enforced else n1.differences)["n2"]
        assert set(n2.counters.refusals) == ({Refusal.SETTINGS_DIFFER} if enforced else set())


async def test_a_host_is_reported_only_if_it_seems_to_belong_to_another_cluster(monkeypatch):
    monkeypatch.setattr(rejected_hosts, "PERSISTENT_S", 0)
    for is_secure, data, hosts in (
        (False, hello("cluster-two"), [HOST]),
        (False, hello(target="n3"), []),
        (True, unfinished_handshake(), [HOST]),
        (True, b"", []),
    ):
        async with Peer("n1", proof=proof("n1") if is_secure else None) as n1:
            await send_and_leave(n1, data)
            assert n1.transport.list_rejected_hosts() == hosts, data


async def test_a_repeated_refusal_is_logged_and_audited_once(caplog):
    audited = []
    own = proof("n1")
    own.refused = lambda *refusal: audited.append(refusal)
    async with Peer("n1", proof=own) as n1:
        for _ in range(2):
            await send_and_leave(n1, hello())
    assert audited == [("n2", HOST, "UNPROVEN")]
    assert [record.levelname for record in caplog.records] == ["WARNING"]


async def test_each_probe_needs_its_own_answer_and_ends_with_the_transport():
    async with Peer("n1") as n1, Peer("n2") as n2:
        n1.connect(n2)
        assert [n1.transport.has_answered(name) for name in ("n2", "n3")] == [False, False]
        for _ in range(2):
            n1.transport.probe(n2.name)
            assert not n1.transport.has_answered(n2.name)
            await eventually(lambda: n1.transport.has_answered(n2.name))
        assert not n2.transport.counters.refusals

        n1.transport.probe(n2.name)
        (probe,) = (task for task in asyncio.all_tasks() if task.get_name() == "probe n2")
        await n1.transport.stop()
        assert probe.cancelled()
        del probe


async def test_a_probe_of_a_port_that_closes_its_connections_is_not_answered():
    async with listening(lambda reader, writer: asyncio.sleep(0)) as port, Peer("n1") as n1:
        n1.transport.connect("n2", HOST, port)
        n1.transport.probe("n2")
        await asyncio.gather(*(task for task in asyncio.all_tasks() if task.get_name() == "probe n2"))
        assert not n1.transport.has_answered("n2")
