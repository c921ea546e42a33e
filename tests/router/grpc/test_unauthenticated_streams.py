"""Tests for the services that a secure cluster offers without a token: health checks and reflection."""

from __future__ import annotations

import asyncio

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc

from cluster.router import server
from cluster.router.grpc.unauthenticated_streams import UnauthenticatedStreamLimiter
from cluster.v1 import documents_pb2 as wire
from tests.router.mutations import no_fault_of_ours
from tests.router.secure import serving_securely
from tests.router.serving import ending_of

SERVING = health_pb2.HealthCheckResponse.SERVING


async def test_unauthenticated_clients_get_only_health_and_reflection() -> None:
    async with serving_securely() as caller:
        health = health_pb2_grpc.HealthStub(caller.channel)
        assert (await health.Check(health_pb2.HealthCheckRequest())).status == SERVING
        reflection = reflection_pb2_grpc.ServerReflectionStub(caller.channel)
        asked = reflection.ServerReflectionInfo(iter([reflection_pb2.ServerReflectionRequest(list_services="")]))
        listed = [service.name async for answer in asked for service in answer.list_services_response.service]
        assert "cluster.v1.DocumentService" in listed
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await caller.unary("Read", wire.ReadRequest(document=wire.Document(space="text", key="a")), wire.ReadResponse)
        assert refused.value.code() is grpc.StatusCode.UNAUTHENTICATED


async def test_streams_without_a_token_have_few_slots(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "UnauthenticatedStreamLimiter", lambda: UnauthenticatedStreamLimiter(2))
    async with serving_securely() as caller:
        health = health_pb2_grpc.HealthStub(caller.channel)
        reflection = reflection_pb2_grpc.ServerReflectionStub(caller.channel)
        silent = reflection.ServerReflectionInfo()
        await silent.write(reflection_pb2.ServerReflectionRequest(list_services=""))
        await silent.read()
        watches = []
        for _ in range(3):
            watches.append(health.Watch(health_pb2.HealthCheckRequest()))
            assert (await watches[-1].read()).status == SERVING
        for ended in (silent, watches[0]):
            async with asyncio.timeout(30):
                assert await ended.code() is grpc.StatusCode.UNAVAILABLE
        assert not watches[1].done()
        assert not watches[2].done()


@pytest.mark.parametrize(
    "path",
    [
        "/grpc.health.v1.Health/Check",
        "/grpc.health.v1.Health/Watch",
        "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    ],
)
async def test_undecodable_requests_are_rejected_and_do_not_flood_the_log(path: str, caplog: pytest.LogCaptureFixture) -> None:
    async with serving_securely() as caller:
        code, info = await ending_of(caller.channel.unary_stream(path)(b"\xff"))
    assert (code, info.reason) == (grpc.StatusCode.INVALID_ARGUMENT, "INVALID_REQUEST")
    no_fault_of_ours(caplog)
