"""Tests that large responses to unauthenticated clients are produced only as fast as they are read, in every protocol."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from socket import SO_RCVBUF, SO_SNDBUF, SOL_SOCKET
from typing import Any, NamedTuple

import pytest
from google.protobuf.message import Message
from grpc import aio

from chaos.bench.strangers import stranger_at
from cluster.foundation.http2.headers import literal
from cluster.foundation.http2.messages import frame_message
from cluster.foundation.http2.server.response_budget import SHARED_BYTES, STALLED_LOOKS, ResponseBudget
from cluster.v1 import documents_pb2 as wire
from tests.router.http.secure_browser import opened_to
from tests.router.http_serving import MemoryBackend
from tests.router.live_serving import socket
from tests.router.secure import TRUSTING, bearer, identity, serving_securely, token_of
from tests.router.serving import SESSION, eventually

SOURCE = '''"""Shows much."""
from cluster import Command, Document, anyone, field, on, read


class Large(Document):
    gate = anyone

    texts: list[str] = field.public(["x" * 200_000] * 5)

    @read.http("/")
    def show(self) -> str:
        return self.texts[0]

    @on.message
    def echo(self, ctx: Command, number: int) -> int:
        return number
'''
ASKED = 12
READS = [{"id": 1 + each, "document": {"space": "pages", "key": "a"}, "read": {}} for each in range(ASKED)]
DOCUMENT = wire.Document(space="pages", key="a")
OPENING = wire.SessionRequest(
    open=wire.Open(session=SESSION),
    operations=[wire.Operation(id=1 + each, document=DOCUMENT, read=wire.Read()) for each in range(ASKED)],
)
SERVICE = "/cluster.v1.DocumentService/"


class Served(NamedTuple):
    port: int
    backend: MemoryBackend
    untaken: ResponseBudget
    channel: aio.Channel


@asynccontextmanager
async def serving() -> AsyncIterator[Served]:
    """A secure gateway whose space `pages` is open to all. The kernel takes little of what it sends."""
    known, backend = opened_to("pages"), MemoryBackend()
    backend.deploy("pages", SOURCE)
    backend.create("pages", "a", "alice@staff")
    backend.seen.clear()
    checking = identity(lambda: known)
    async with serving_securely(backend, identity=checking, access=lambda: known) as caller:
        server: Any = caller.gateway._server
        for listening in server._listening._sockets:
            listening.setsockopt(SOL_SOCKET, SO_SNDBUF, 65_536)
        yield Served(caller.port, backend, server.unfinished.untaken, caller.channel)


def stop_reading(writer: Any) -> None:
    writer.get_extra_info("socket").setsockopt(SOL_SOCKET, SO_RCVBUF, 65_536)
    writer.transport.pause_reading()


async def stalled(served: Served) -> None:
    """Wait until the gateway has seen that a client takes nothing."""
    async with asyncio.timeout(20):
        while not any(backlog.stalled > STALLED_LOOKS for backlog in served.untaken._backlogs):
            for _ in range(100):  # what is being made is made by then, and does not count as late
                await asyncio.sleep(0)
            served.untaken.look()


async def test_a_session_is_sent_views_only_as_fast_as_it_reads() -> None:
    async with serving() as served, socket(served.port, tls=TRUSTING, host="localhost") as page:
        stop_reading(page.writer)
        page.send({"open": {"session": SESSION.hex()}, "operations": READS})
        await stalled(served)
        assert len(served.backend.seen) <= 5
        page.writer.transport.resume_reading()  # type: ignore[attr-defined]
        for read in READS:
            assert len((await page.reply(read["id"]))["payload"]["texts"]) == 5
        await eventually(lambda: served.untaken.bytes == 0)


async def test_the_session_of_a_user_is_not_counted() -> None:
    async with serving() as served, socket(served.port, tls=TRUSTING, host="localhost") as page:
        stop_reading(page.writer)
        proof = {"authorization": f"Bearer {token_of('alice@staff')}"}
        page.send({"open": {"session": SESSION.hex()}, "metadata": proof, "operations": READS[:8]})
        await eventually(lambda: len(served.backend.seen) == 8)
        assert served.untaken.bytes == 0
        page.writer.transport.abort()


@pytest.mark.parametrize("path", ["/", "/-watch"])
async def test_unread_http1_responses_count_until_the_connection_ends(path: str) -> None:
    async with serving() as served:
        _, writer = await asyncio.open_connection("localhost", served.port, ssl=TRUSTING)
        stop_reading(writer)
        writer.write(f"GET /pages/a{path} HTTP/1.1\r\nhost: localhost\r\n\r\n".encode() * ASKED)
        await stalled(served)
        assert len(served.backend.seen) < ASKED
        writer.transport.abort()
        await eventually(lambda: served.untaken.bytes == 0)


async def test_an_anonymous_client_gets_all_http1_responses_before_the_connection_closes() -> None:
    async with serving() as served:
        reader, writer = await asyncio.open_connection("localhost", served.port, ssl=TRUSTING)
        asked = b"GET /pages/a/ HTTP/1.1\r\nhost: localhost\r\n"
        writer.write((asked + b"\r\n") * 9 + asked + b"connection: close\r\n\r\n")
        assert (await asyncio.wait_for(reader.read(), 20)).count(b"x" * 200_000) == 10
        writer.close()


async def test_event_streams_start_as_their_views_are_read() -> None:
    async with serving() as served:
        stranger = await stranger_at(served.port)
        stranger.stop_reading()
        for _ in range(16):
            stranger.begin(b"GET", "/pages/a/-watch", whole=True)
        await stalled(served)
        assert len(served.backend.seen) <= SHARED_BYTES // 1_000_000
        stranger.leave()


@pytest.mark.parametrize(
    ("method", "message", "calls"),
    [
        ("Read", wire.ReadRequest(document=DOCUMENT), ASKED),
        ("Watch", wire.WatchRequest(document=DOCUMENT), ASKED),
        ("Session", OPENING, 1),
    ],
    ids=["Read", "Watch", "Session"],
)
async def test_the_public_token_does_not_bypass_the_limit_over_grpc(method: str, message: Message, calls: int) -> None:
    headers = literal(b"content-type", b"application/grpc") + literal(b"authorization", bearer("anyone@public")[0][1].encode())
    async with serving() as served:
        stranger = await stranger_at(served.port)
        stranger.stop_reading()
        for _ in range(calls):
            stranger.begin(b"POST", SERVICE + method, frame_message(message.SerializeToString()), headers, whole=True)
        await stalled(served)
        assert 0 < len(served.backend.seen) <= 5
        stranger.leave()
        await eventually(lambda: served.untaken.bytes == 0)


@pytest.mark.slow
@pytest.mark.parametrize(
    "numbering", [{"first_sequence": 1}, {"keys": [DOCUMENT.key] * 40, "sequences": range(1, 41), "acknowledgments": [0] * 40}]
)
async def test_an_anonymous_grpc_client_gets_all_responses_in_order(numbering) -> None:
    proof = bearer("anyone@public")
    numbers = [json.dumps({"number": each}).encode() for each in range(40)]
    run = wire.SendRun(document=DOCUMENT, channel="echo", first_id=1 + ASKED, payloads=numbers, **numbering)
    async with serving() as served:
        read = served.channel.unary_unary(f"{SERVICE}Read", wire.ReadRequest.SerializeToString, wire.ReadResponse.FromString)
        views = await asyncio.gather(*(read(wire.ReadRequest(document=DOCUMENT), metadata=proof) for _ in range(ASKED)))
        assert all(len(each.view) > 1_000_000 for each in views)
        session = served.channel.stream_stream(
            f"{SERVICE}Session", wire.SessionRequest.SerializeToString, wire.SessionResponse.FromString
        )
        told = session(iter([OPENING, wire.SessionRequest(sends=[run])]), metadata=proof, timeout=20)
        replies = [event.reply async for frame in told for event in frame.events]
        assert [reply.id for reply in replies] == list(range(1, 1 + ASKED + 40))
        assert [int(reply.payload) for reply in replies[ASKED:]] == list(range(40))


async def test_anonymous_callers_cannot_share_a_stream() -> None:
    async with serving() as served:
        shared = served.channel.stream_stream(
            f"{SERVICE}Sessions", wire.SessionsRequest.SerializeToString, wire.SessionsResponse.FromString
        )()
        user = wire.UserRequest(user=1, authorization=bearer("anyone@public")[0][1], request=OPENING)
        await shared.write(wire.SessionsRequest(users=[user]))
        assert (await shared.read()).users[0].error.reason == "PERMISSION_DENIED"
        assert not served.backend.seen
        shared.cancel()
