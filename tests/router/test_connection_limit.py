"""Tests that a gateway at its connection limit rejects new clients explicitly in each protocol, and serves them later."""

from __future__ import annotations

import asyncio

import grpc
import pytest
from grpc import aio

from cluster.client import connect
from cluster.errors import Unavailable
from cluster.health import check
from cluster.router import rejection
from cluster.router.limits import Limits
from cluster.v1 import documents_pb2 as wire
from tests.router.http_serving import Browser
from tests.router.serving import Caller, info_of, serving
from tests.router.shared_port import over_http2

pytestmark = pytest.mark.slow

CREATE = wire.CreateRequest(document=wire.Document(space="text", key="a"))


async def refusal(caller: Caller) -> tuple[grpc.StatusCode, str, str]:
    error = await caller.refusal("Create", CREATE)
    info = info_of(error)
    return error.code(), info.reason, info.metadata["bound"]


async def ending(caller: Caller) -> grpc.StatusCode:
    try:
        await caller.unary("Create", CREATE, wire.CreateResponse)
    except aio.AioRpcError as error:
        return error.code()
    return grpc.StatusCode.OK


async def test_a_client_over_the_limit_is_rejected_and_served_once_there_is_capacity(monkeypatch: pytest.MonkeyPatch) -> None:
    async with serving(limits=Limits(connections_max=1)) as caller:
        reader, writer = await asyncio.open_connection("127.0.0.1", caller.port)
        writer.write(b"GET /-/live HTTP/1.1\r\nhost: 127.0.0.1:%d\r\n\r\n" % caller.port)
        assert (await asyncio.wait_for(reader.readline(), 10)).startswith(b"HTTP/1.1 200")  # and it stays open

        assert await refusal(caller) == (grpc.StatusCode.RESOURCE_EXHAUSTED, "OVERLOADED", "connections_max")
        status, body = await over_http2(caller.port, "/text/a/")
        assert (status, b"OVERLOADED" in body) == ("429", True)
        answered = await Browser(caller.port, None).get("/text/a/")  # type: ignore[arg-type]
        assert (answered.status, answered.reason, answered.headers["retry-after"]) == (429, "OVERLOADED", "1")
        assert await over_http2(caller.port, "/-/live") == ("200", b"ok\n"), "a node with many clients must not be restarted"
        assert await asyncio.to_thread(check, f"127.0.0.1:{caller.port}", "/-/live") == ""
        assert "HTTP 429" in await asyncio.to_thread(check, f"127.0.0.1:{caller.port}", "/-/ready")
        with pytest.raises(Unavailable, match="client connections: use another node"):
            async with connect(f"127.0.0.1:{caller.port}", principal="alice@acme", open_timeout_ms=500):
                pass

        monkeypatch.setattr(rejection, "LIFE_S", 0.0)
        writer.close()
        code = grpc.StatusCode.RESOURCE_EXHAUSTED
        async with asyncio.timeout(20):  # the connection that was refused ends by itself, and the next one is served
            while code in (grpc.StatusCode.RESOURCE_EXHAUSTED, grpc.StatusCode.UNAVAILABLE):
                code = await ending(caller)
        assert code is grpc.StatusCode.OK
