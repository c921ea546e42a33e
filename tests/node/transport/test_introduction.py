"""Tests for introductions (requests from nodes that are not yet peers) over real sockets, including malformed ones."""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator
from unittest.mock import Mock

import msgspec
import pytest

from cluster.errors import Unavailable
from cluster.foundation.security.certificates import CertificateIdentity
from cluster.ids import NodeId
from cluster.node.core.peers.lanes import Lane
from cluster.node.transport.introduction import IntroductionResponse, introduce
from cluster.node.transport.peer import Refusal
from cluster.node.transport.peer_wire import MAGIC, Introduction, encode_opening, frame_header
from cluster.node.transport.tcp import TcpPeerTransport
from cluster.node.transport.tcp_inbound import INTRODUCTIONS_MAX, InboundConnections
from tests.leaks.check import no_leaks
from tests.listening import reset
from tests.nesting import TOO_DEEP
from tests.node.transport.recorder import CLUSTER, HOST, Peer, Recorder, eventually, free_port, join

NEWCOMER = Introduction(1, 1, "1", "", "n9", "ab" * 16, HOST, 1, 2, 3, "", "", 5)


class Member:
    """A transport that answers. wait: until when it thinks."""

    def __init__(self) -> None:
        self.asked: list[Introduction] = []
        self.wait = asyncio.Event()
        self.wait.set()
        self.transport = TcpPeerTransport(
            cluster_id=CLUSTER,
            node=NodeId("n1"),
            boot_generation=1,
            host=HOST,
            port=0,
            events=Recorder(),
            source=random.Random(1),
            on_introduction=self.answer,
        )

    async def answer(self, introduction: Introduction, proof: CertificateIdentity | None) -> IntroductionResponse:
        self.asked.append(introduction)
        await self.wait.wait()
        return IntroductionResponse(CLUSTER, b"d" * 3_000_000, 7, "1")


@contextlib.asynccontextmanager
async def member() -> AsyncIterator[Member]:
    found = Member()
    await found.transport.start()
    try:
        yield found
    finally:
        await found.transport.stop()


async def test_an_introduction_gets_a_complete_response_and_nothing_is_sent_to_peers() -> None:
    async with member() as n1:
        answer, took_ms = await introduce(HOST, n1.transport.port, NEWCOMER)
        assert n1.asked == [NEWCOMER]
        assert (answer.cluster_id, len(answer.metadata), answer.failure) == (CLUSTER, 3_000_000, None)
        assert took_ms > 0
        assert not n1.transport.counters.refusals


async def test_a_node_that_serves_no_introductions_hangs_up() -> None:
    async with Peer("n1") as n1:
        with pytest.raises(Unavailable, match="peer_port"):
            await introduce(HOST, n1.port, NEWCOMER)


async def test_an_introduction_to_a_closed_port_is_unavailable() -> None:
    with pytest.raises(Unavailable):
        await introduce(HOST, free_port(), NEWCOMER)


async def test_a_listener_that_is_not_a_member_is_recognized() -> None:
    async def other(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
        writer.close()

    server = await asyncio.start_server(other, HOST, 0)
    async with server:
        with pytest.raises(Unavailable, match="peer_port"):
            await introduce(HOST, server.sockets[0].getsockname()[1], NEWCOMER)


@pytest.mark.parametrize(
    ("text", "changed"),
    [(b"\xa1Q", b"\xa1\xff"), (b"\xa1Q", b"\x07"), (b"\xa1Z", b"\x91" * TOO_DEEP + b"\x07")],
    ids=["not UTF-8", "wrong type", "too deep"],
)
async def test_an_unreadable_response_counts_as_no_response(text: bytes, changed: bytes) -> None:
    """Z: a field of a later release."""
    payload = MAGIC + msgspec.msgpack.encode(["Q", b"", 0, "1", None, "", "Z"]).replace(text, changed)

    async def other(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(encode_opening(NEWCOMER))  # closing with unread data would reset the connection
        writer.write(frame_header(payload) + payload)
        writer.close()

    server = await asyncio.start_server(other, HOST, 0)
    async with server:
        with pytest.raises(Unavailable, match="cannot decode"):
            await introduce(HOST, server.sockets[0].getsockname()[1], NEWCOMER)


async def test_an_introduction_is_dropped_if_the_node_stops_before_it_responds() -> None:
    """The handler is not even called: a coroutine that is never awaited would cause a warning."""
    handler = Mock()
    connections = InboundConnections(Mock(), Mock(), handler, connections_max=1)
    assert connections.answer_introduction(Mock(), NEWCOMER)
    connections.abort_all()
    await asyncio.sleep(0)
    handler.assert_not_called()


async def test_a_connection_introduces_itself_once() -> None:
    async with member() as n1:
        n1.wait.clear()
        _, writer = await asyncio.open_connection(HOST, n1.transport.port)
        writer.write(encode_opening(NEWCOMER))
        await eventually(lambda: len(n1.asked) == 1)
        writer.write(encode_opening(NEWCOMER))
        await eventually(lambda: Refusal.MALFORMED in n1.transport.counters.refusals)
        assert len(n1.asked) == 1
        writer.close()


@pytest.mark.slow
async def test_joining_nodes_beyond_the_limit_are_disconnected_and_retry() -> None:
    async with member() as n1:
        n1.wait.clear()
        asking = [asyncio.ensure_future(introduce(HOST, n1.transport.port, NEWCOMER)) for _ in range(INTRODUCTIONS_MAX)]
        await eventually(lambda: len(n1.asked) == INTRODUCTIONS_MAX)
        with pytest.raises(Unavailable):
            await introduce(HOST, n1.transport.port, NEWCOMER)
        n1.wait.set()
        assert {answer.cluster_id for answer, _ in await asyncio.gather(*asking)} == {CLUSTER}
        await introduce(HOST, n1.transport.port, NEWCOMER)


async def test_a_fenced_node_is_neither_dialled_nor_accepted() -> None:
    """Trap 27: a removed node must not go on as if it were one."""
    async with Peer("n1") as n1, Peer("n2") as n2:
        await join(n1, n2)
        n1.transport.bar(n2.name)
        await eventually(lambda: Refusal.REMOVED in n1.transport.counters.refusals)
        assert not n1.transport.send(n2.name, Lane.RAFT, b"frame")
        heard = len(n1.events.frames)
        n2.transport.send(n1.name, Lane.RAFT, b"frame")
        await eventually(lambda: Refusal.REMOVED in n2.transport.counters.refusals)
        assert len(n1.events.frames) == heard


async def test_a_reset_introduction_leaves_no_cycle():
    async def reset_after_reading(reader, writer):
        await reader.read(1)
        reset(writer)

    async with await asyncio.start_server(reset_after_reading, HOST, 0) as server, no_leaks(server):
        with pytest.raises(Unavailable, match="reset"):
            await introduce(HOST, server.sockets[0].getsockname()[1], NEWCOMER)
