"""Tests that unfinished requests from unauthenticated clients do not affect users, visitors or health checks."""

from __future__ import annotations

import asyncio
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

import pytest
from grpc import aio
from grpc_health.v1 import health_pb2

from chaos.bench.strangers import UnauthenticatedConnection, stranger_at
from cluster.foundation.http2.endpoint import Stream
from cluster.foundation.http2.headers import literal
from cluster.foundation.http2.server import call
from cluster.foundation.http2.server.request_budget import ClientQuota, RequestBudget
from cluster.health import check
from cluster.router import http_server, rejection
from cluster.router.http.app import RULES
from cluster.router.http.guard import Guard, Site
from cluster.router.limits import Limits
from tests.router.http.secure_browser import SecureBrowser, opened_to
from tests.router.http_serving import Browser, MemoryBackend
from tests.router.live_serving import socket
from tests.router.secure import TRUSTING, identity, serving_securely, token_of
from tests.router.serving import SESSION, eventually, serving
from tests.router.shared_port import SOURCE

PAGE = "/pages/a/"
SEND = "/cluster.v1.DocumentService/Send"
GRPC = literal(b"content-type", b"application/grpc")
BEGUN = struct.pack(">BL", 0, 1_000_000) + bytes(20_000)
"""The beginning of a message of a million bytes."""


@asynccontextmanager
async def with_open_pages() -> AsyncIterator[int]:
    """The port of a secure gateway whose space `pages` is open to all."""
    known = opened_to("pages")
    backend = MemoryBackend()
    backend.deploy("pages", SOURCE)
    backend.create("pages", "a", "alice@staff")
    checking = identity(lambda: known)
    async with serving_securely(backend, identity=checking, access=lambda: known) as caller:
        yield caller.port


async def heard(stranger: UnauthenticatedConnection) -> None:
    """Wait until the gateway has seen everything that was sent before."""
    await ended(stranger.begin(b"GET", "/-/live", whole=True))


async def ended(stream: Stream) -> None:
    await eventually(lambda: stream.closed, 20_000)


@pytest.mark.slow
async def test_requests_with_pending_bodies_do_not_take_slots_from_others() -> None:
    async with with_open_pages() as port:
        strangers = [await stranger_at(port) for _ in range(2)]
        for stranger in strangers:
            for _ in range(600):
                stranger.begin(b"POST", f"{PAGE}add")
            await heard(stranger)
        browser = SecureBrowser(port)
        for browser.who in ("", "alice@staff"):
            assert (await browser.get(f"{PAGE}add", "POST")).status == 200, browser.who
        for stranger in strangers:
            stranger.leave()


@pytest.mark.parametrize(("whole", "status"), [(True, 204), (False, 429)])
async def test_a_complete_request_needs_no_slot(whole: bool, status: int) -> None:
    unfinished = RequestBudget()
    unfinished.requests = unfinished.bytes = ClientQuota(0, 0, 0)
    told = []

    async def app(scope: Any, receive: Any, send: Any) -> None:
        assert (await receive())["body"] == b"all of it"
        await send({"type": "http.response.start", "status": 204})

    async def receive() -> Any:
        if not whole:
            await asyncio.Event().wait()
        return {"type": "http.request", "body": b"all of it"}

    async def send(message: Any) -> None:
        told.append(message.get("status"))

    guard = Guard(app, Site(80), RULES, has_account=lambda scope: False, unfinished=unfinished)
    scope = {"type": "http", "method": "POST", "path": "/", "headers": [(b"host", b"localhost")], "client": ("10.0.0.1", 1)}
    await guard(scope, receive, send)
    assert (told[0], unfinished.held_bytes, unfinished.bytes.all) == (status, 0, 0)


async def test_unfinished_websocket_messages_do_not_take_memory_from_others() -> None:
    """A stranger may leave half a MiB over a connection. Users, who have shown a token, share what all have."""
    begun = struct.pack(">BBQ4x", 0x81, 0xFF, 1_000_000)  # a text of a million bytes, with a mask of zeros
    async with serving_securely() as caller:
        unfinished = caller.gateway._entrance.unfinished
        at = {"tls": TRUSTING, "host": "localhost"}
        async with socket(caller.port, **at) as stranger, socket(caller.port, **at) as user:
            user.send({"open": {"session": SESSION.hex()}, "metadata": {"authorization": f"Bearer {token_of('alice@staff')}"}})
            assert "opened" in await user.message()
            for each in (stranger, user):
                each.writer.write(begun + bytes(400_000))
            await eventually(lambda: unfinished.held_bytes == 800_000)
            assert unfinished.bytes.all == 400_000
            for each in (stranger, user):
                each.writer.write(bytes(200_000))
            assert (await stranger.refusal())["details"]["bound"] == "unfinished_requests"
            await eventually(lambda: unfinished.held_bytes == 600_000)
            assert unfinished.bytes.all == 0
            stranger.writer.write(bytes(200_000))
        await eventually(lambda: unfinished.held_bytes == 0)


@pytest.mark.slow
async def test_event_streams_do_not_take_slots_from_others() -> None:
    async with with_open_pages() as port:
        strangers = [await stranger_at(port) for _ in range(2)]
        for stranger in strangers:
            for _ in range(300):
                stranger.begin(b"GET", f"{PAGE}-watch", whole=True)
            await heard(stranger)
        for who in ("", "alice@staff"):
            browser = SecureBrowser(port)
            browser.who = who
            following = asyncio.create_task(browser.get(f"{PAGE}-watch"))
            await eventually(lambda browser=browser: b"\r\n\r\n" in browser.received)
            assert browser.received.startswith(b"HTTP/1.1 200"), who
            following.cancel()
        for stranger in strangers:
            stranger.leave()


@pytest.mark.slow
async def test_one_connection_of_a_user_has_hundreds_of_event_streams_and_large_messages() -> None:
    async with with_open_pages() as port:
        user, proof = await stranger_at(port), literal(b"authorization", f"Bearer {token_of('alice@staff')}".encode())
        following = [user.begin(b"GET", f"{PAGE}-watch", more=proof, whole=True) for _ in range(500)]
        await eventually(lambda: all(stream.head.status for stream in following), 30_000)
        assert {stream.head.status for stream in following} == {200}
        messages = [user.begin(b"POST", SEND, BEGUN, GRPC + proof) for _ in range(50)]
        await heard(user)
        assert not any(stream.closed for stream in messages), "they may take their time"
        user.leave()


async def test_a_body_is_not_awaited_from_a_caller_who_may_not_send_it() -> None:
    async with with_open_pages() as port:
        stranger = await stranger_at(port)
        for path, more in ((PAGE, literal(b"authorization", b"Bearer x")), ("/other/a/", b"")):
            refused = stranger.begin(b"POST", path, b"begun", more)
            await ended(refused)
            assert refused.head.status == 401
        stranger.leave()


async def test_a_long_message_without_a_token_is_rejected_before_it_is_complete() -> None:
    async with with_open_pages() as port:
        stranger = await stranger_at(port)
        refused = stranger.begin(b"POST", SEND, BEGUN, GRPC)
        await ended(refused)
        assert (b"grpc-status", b"16") in refused.head.headers
        stranger.leave()


async def test_a_message_that_is_never_completed_ends_its_call(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(call, "REST_S", -1_000.0, raising=False)
    async with with_open_pages() as port:
        stranger = await stranger_at(port)
        proof = literal(b"authorization", f"Bearer {token_of('alice@staff')}".encode())
        refused = stranger.begin(b"POST", SEND, BEGUN, GRPC + proof)
        await ended(refused)
        assert (b"grpc-message", b"timed out waiting for the rest of a message") in refused.head.headers
        stranger.leave()


async def test_health_checks_are_answered_despite_any_number_of_calls() -> None:
    async with serving(limits=Limits(calls_max=1)) as caller:
        call = await caller.session()
        async with aio.insecure_channel(f"127.0.0.1:{caller.port}", options=[("grpc.use_local_subchannel_pool", 1)]) as channel:
            asked = channel.unary_unary("/grpc.health.v1.Health/Check", None, health_pb2.HealthCheckResponse.FromString)
            assert (await asked(b"")).status == health_pb2.HealthCheckResponse.SERVING
        call.cancel()


@pytest.mark.parametrize("idle", [True, False])
async def test_health_checks_are_answered_despite_any_number_of_connections(
    monkeypatch: pytest.MonkeyPatch, idle: bool
) -> None:
    """Others have an answer too, if some connection is idle."""
    monkeypatch.setattr(http_server, "settings_of", partial(http_server.settings_of, connections_max=2))
    monkeypatch.setattr(http_server, "IDLE_S", 0.0 if idle else 1e9, raising=False)
    async with serving() as caller:
        opened = []
        for _ in range(3):
            reader, writer = await asyncio.open_connection("127.0.0.1", caller.port)
            writer.write(b"GET /-/live HTTP/1.1\r\nhost: x\r\n\r\n")
            await asyncio.wait_for(reader.readuntil(b"ok\n"), 10)
            opened.append(writer)
        assert await asyncio.to_thread(check, f"127.0.0.1:{caller.port}", "/-/live") == ""
        answer = await Browser(caller.port, None).get("/-/moot.js")  # type: ignore[arg-type]
        assert answer.status == (200 if idle else 503)
        for writer in opened:
            writer.close()


async def test_health_checks_are_answered_despite_rejected_connections(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rejection, "CONNECTIONS_MAX", 1)
    monkeypatch.setattr(rejection, "LIFE_S", 1e9)
    async with serving(limits=Limits(connections_max=1)) as caller:
        opened = [await asyncio.open_connection("127.0.0.1", caller.port) for _ in range(2)]
        for _, writer in opened:
            writer.write(b"PRI ")
        await eventually(lambda: not caller.gateway._server.silent)
        assert await asyncio.to_thread(check, f"127.0.0.1:{caller.port}", "/-/live") == ""
        for _, writer in opened:
            writer.close()
