"""Tests that HTTP/1.1 and HTTP/2 on the gRPC port have the same responses and protections as on a dedicated port."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

import pytest
from grpc import aio

from cluster.errors import Unavailable
from cluster.router.server import Gateway
from cluster.router.sessions.session import Dependencies
from cluster.v1 import documents_pb2 as wire
from tests.leaks.check import running
from tests.router.http.exchanges import watching
from tests.router.http_serving import NOW_MS, TIMEOUT_S, Browser, MemoryBackend
from tests.router.shared_port import SOURCE, over_http2


@pytest.fixture
async def browser():  # type: ignore[no-untyped-def]
    backend = MemoryBackend()
    backend.deploy("pages", SOURCE)
    backend.create("pages", "a", "alice@acme")
    gateway = Gateway(backend, clock_ms=lambda: NOW_MS, dependencies=lambda: Dependencies(nodes=["10.0.0.2:7400"]))
    async with running(gateway) as port:
        yield Browser(port, backend)


async def test_one_port_speaks_grpc_http1_and_http2(browser: Browser) -> None:
    assert (await browser.get("/pages/a/")).body == b"alice@acme sees 0"
    assert (await browser.post("/pages/a/add")).body == b"1"
    assert await over_http2(browser.port, "/pages/a/", moot_principal="bob@acme") == ("200", b"bob@acme sees 1")
    async with aio.insecure_channel(f"127.0.0.1:{browser.port}") as channel:
        read = channel.unary_unary(
            "/cluster.v1.DocumentService/Read", wire.ReadRequest.SerializeToString, wire.ReadResponse.FromString
        )
        request = wire.ReadRequest(document=wire.Document(space="pages", key="a"))
        assert (await read(request, metadata=(("moot-principal", "bob@acme"),))).view == b'{"count":1}'


async def test_over_http2_a_body_may_also_be_deferred_until_needed(browser: Browser) -> None:
    said = {"expect": "100-continue", "moot_principal": "bob@acme"}
    assert await over_http2(browser.port, "/pages/a/add", b"{}", **said) == ("200", b"1")
    assert (await over_http2(browser.port, "/pages/a/", **said))[0] == "200"


async def test_range_requests_also_work_over_http2(browser: Browser) -> None:
    part = await over_http2(browser.port, "/pages/a/", moot_principal="bob@acme", range="bytes=0-2")
    assert part == ("206", b"bob")


async def test_grpc_web_is_not_treated_as_grpc(browser: Browser) -> None:
    """Its clients read no trailers, and would wait for their answer in the body."""
    path, kind = "/cluster.v1.DocumentService/Read", "application/grpc-web+proto"
    refused = await browser.post(path, b"\0\0\0\0\0", {"content-type": kind})
    assert (refused.status, refused.reason) == (400, "INVALID_REQUEST")
    assert "gRPC-Web" in refused.error["message"]
    expecting = {"expect": "100-continue", "content_type": kind, "moot_principal": "bob@acme"}
    assert (await over_http2(browser.port, path, b"\0\0\0\0\0", **expecting))[0] == "400"


async def test_the_csp_allows_other_nodes_even_for_a_cached_page(browser: Browser) -> None:
    first = await browser.get("/pages/a/page")
    again = await browser.get("/pages/a/page", {"if-none-match": first.headers["etag"]})
    assert (first.status, again.status) == (200, 304)
    for answer in (first, again):
        assert "connect-src 'self' blob: data: ws://10.0.0.2:7400" in answer.headers["content-security-policy"]


async def test_other_sites_are_rejected_in_both_http_versions(browser: Browser) -> None:
    """A foreign name that resolves to this machine (DNS rebinding), and a foreign page."""
    assert (await browser.get("/pages/a/", {"host": "evil.example"})).reason == "PERMISSION_DENIED"
    assert (await browser.get("/pages/a/", {"origin": "http://evil.example"})).reason == "PERMISSION_DENIED"
    assert (await over_http2(browser.port, "/pages/a/", authority="evil.example", moot_principal="a@b"))[0] == "403"
    assert (await over_http2(browser.port, "/pages/a/", origin="http://evil.example", moot_principal="a@b"))[0] == "403"


async def test_the_first_connections_are_closed_when_the_gateway_stops() -> None:
    """They come together, while HTTP is being loaded."""
    backend = MemoryBackend()
    backend.deploy("pages", SOURCE)
    backend.create("pages", "a", "alice@acme")
    gateway = Gateway(backend, clock_ms=lambda: NOW_MS)
    alice = Browser(await gateway.start(), backend)
    async with AsyncExitStack() as stack:
        openings = [stack.enter_async_context(watching(alice, "/pages/a/-watch")) for _ in range(4)]
        streams = await asyncio.gather(*openings)
        for stream in streams:
            await stream.next()
        stopping = asyncio.create_task(gateway.stop(grace_ms=600_000))
        async with asyncio.timeout(TIMEOUT_S):
            for stream in streams:
                with pytest.raises(EOFError):
                    await stream.next()
        await stopping


async def test_a_port_in_use_is_an_error_with_the_address_and_reason(browser: Browser) -> None:
    with pytest.raises(Unavailable, match=f"127.0.0.1:{browser.port}: .*address already in use"):
        await Gateway(browser.backend, port=browser.port).start()


async def test_a_gateway_listens_on_its_main_and_additional_addresses(caplog: pytest.LogCaptureFixture) -> None:
    backend = MemoryBackend()
    gateway = Gateway(backend, also=("127.0.0.2",), clock_ms=lambda: NOW_MS)
    port = await gateway.start()
    for host in ("127.0.0.1", "127.0.0.2"):
        _, writer = await asyncio.open_connection(host, port)
        writer.close()
    other = Gateway(backend, "127.0.0.3", port, also=("127.0.0.2",), clock_ms=lambda: NOW_MS)
    assert await other.start() == port, "without the further address, which is taken"
    assert "127.0.0.2" in caplog.text
    for each in (gateway, other):
        await each.stop()
    with pytest.raises(ConnectionRefusedError):
        await asyncio.open_connection("127.0.0.2", port)
