"""Tests for sessions that follow the leader of a document: `connect(near=...)`."""

from __future__ import annotations

import socket

import pytest

from cluster.client import connect
from cluster.errors import InvalidName
from cluster.foundation.session.client_gateways import Gateways
from tests.client.cluster_of_gateways import HOST, Relay, gateways
from tests.router.serving import eventually

ALICE = "alice@acme"


@pytest.fixture(autouse=True)
def _stable_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.client.connection.driver.STABLE_MS", 0)


async def test_a_session_moves_to_the_leader_and_back_with_its_writes_in_order() -> None:
    async with gateways(2) as cluster:
        given, cluster.leader = cluster.addresses
        async with connect(given, principal=ALICE, near="text/a") as client, connect(given, principal=ALICE) as other:
            await other.create("text", "a")
            pending = [client.send_nowait("text", "a", "echo", b"1") for _ in range(50)]
            await eventually(lambda: client.address == cluster.leader)
            pending += [client.send_nowait("text", "a", "echo", b"1") for _ in range(50)]
            await cluster.stop(1)
            pending.append(client.send_nowait("text", "a", "echo", b"1"))
            assert [(await each).position.index for each in pending] == list(range(2, 103))
            assert client.address == other.address == given


async def test_an_unreachable_leader_does_not_disturb_the_session() -> None:
    with socket.socket() as closed:
        closed.bind((HOST, 0))
        async with gateways() as cluster, Relay(cluster.addresses[0]) as relay:
            cluster.leader = f"{HOST}:{closed.getsockname()[1]}"
            async with connect(relay.address, principal=ALICE, near="text/a") as client:
                await client.create("text", "a")
                attempt = client._connection._redirects._task
                assert attempt is not None
                await attempt
                await client.send("text", "a", "echo", b"1")
                assert relay.connections == 1


def test_retries_of_the_same_leader_back_off() -> None:
    known = Gateways(["given"], lambda: 0.5)
    assert [second for second in range(60) if known.approach("one", "given", second * 1000)] == [0, 2, 6, 14, 30]
    assert known.approach("other", "given", 60_000)
    assert not known.approach("given", "given", 60_000), "nodes behind a load balancer share its address"


def test_an_invalid_document_is_refused() -> None:
    with pytest.raises(InvalidName, match="space/key"):
        connect(f"{HOST}:1", principal=ALICE, near="lobby")
