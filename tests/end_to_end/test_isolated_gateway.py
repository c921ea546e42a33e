"""Tests that a gateway that can reach no leader redirects its clients and fails load balancer health checks."""

from __future__ import annotations

from grpc import aio
from grpc_health.v1 import health_pb2

from chaos.live.processes import LiveCluster, until
from cluster.v1 import documents_pb2 as wire
from tests.end_to_end.wire_calls import Refusal, call_once

SERVING = health_pb2.HealthCheckResponse.SERVING


async def health_of(address: str) -> int:
    """The status that a node reports by grpc.health.v1."""
    async with aio.insecure_channel(address) as channel:
        check = channel.unary_unary("/grpc.health.v1.Health/Check", None, health_pb2.HealthCheckResponse.FromString)
        status: int = (await check(b"", timeout=20)).status
        return status


async def test_an_isolated_gateway_names_the_others_and_is_not_healthy(live: LiveCluster) -> None:
    alone, *others = live.nodes
    document = wire.Document(space="chat", key="reach")
    for node in others:
        live.local.pause(node)
    try:

        async def refused() -> Refusal | None:
            answer = await call_once(alone.address, "Read", wire.ReadRequest(document=document))
            return answer if isinstance(answer, Refusal) and answer.reason == "LEADER_OUT_OF_REACH" else None

        refusal = await until(refused, "the gateway redirects its clients")
        assert refusal is not None
        assert refusal.metadata["retryable"] == "true"
        assert set(refusal.metadata["gateways"].split(",")) == {node.address for node in others}

        async def says_so() -> bool:
            return bool(await health_of(alone.address) != SERVING)

        await until(says_so, "the gateway is not healthy")
    finally:
        for node in others:
            live.local.resume(node)
    await live.healthy()

    async def serves() -> bool:
        return bool(await health_of(alone.address) == SERVING)

    await until(serves, "the gateway is healthy again")
