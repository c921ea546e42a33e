"""Tests that a client never takes a proxy's word for an outcome or for a node's health."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager

import pytest

from cluster.cli.output import failure_of
from cluster.cli.space.deploy import LOST_MAX, deploy_with_retries
from cluster.client import Client, connect
from cluster.client.client import ADMIN_SERVICE
from cluster.client.connection import heartbeat
from cluster.errors import Applied, ClusterError, PermissionDenied, RejectedError, Unavailable
from cluster.foundation.command_errors import Exit
from cluster.foundation.http2.frames import ErrorCode
from cluster.foundation.http2.status import StatusCode
from cluster.router.limits import Limits
from cluster.router.server import Gateway
from cluster.tools.transfer.calls import insist
from cluster.v1 import documents_pb2 as wire
from tests.client.fake_proxy import FakeProxy, Response, fake_proxy, grpc_status, page, reset
from tests.router.ask_backend import Parts
from tests.router.echo_backend import refusal
from tests.router.serving import eventually

MADE_UP = {
    **{f"HTTP {status}": page(status) for status in (200, 302, 400, 401, 403, 404, 408, 413, 429, 500, 502, 503, 504)},
    **{f"gRPC {code.name}": grpc_status(code) for code in StatusCode},
    **{f"reset {code.name}": reset(code) for code in (ErrorCode.NO_ERROR, ErrorCode.CANCEL, ErrorCode.ENHANCE_YOUR_CALM)},
    "empty page": page(502, body=b""),
    "mislabelled page": page(200, b"application/grpc"),
}


@pytest.fixture(autouse=True)
def _hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.client.client.CALL_RETRY_MS", 1)
    monkeypatch.setattr("cluster.client.connection.driver.STABLE_MS", 0)
    monkeypatch.setattr(heartbeat, "QUIET_S", 0.02)
    monkeypatch.setattr(heartbeat, "CHECK_S", 0.01)


@asynccontextmanager
async def proxied() -> AsyncIterator[tuple[Parts, FakeProxy, Client]]:
    backend = Parts()
    gateway = Gateway(backend, limits=Limits(grace_ms=200))
    try:
        async with (
            asyncio.timeout(20),
            fake_proxy(f"127.0.0.1:{await gateway.start()}") as proxy,
            connect(proxy.address, principal="ann@acme") as client,
        ):
            await client.create("text", "a")
            yield backend, proxy, client
    finally:
        await gateway.stop(0)


@pytest.mark.parametrize("response", MADE_UP.values(), ids=list(MADE_UP))
async def test_a_response_from_a_proxy_is_an_unknown_outcome(response: Response) -> None:
    async with proxied() as (backend, proxy, client):
        proxy.replacements.append(response)
        await client.send("text", "a", "echo", idempotency_key="retried")
        assert (len(proxy.calls("Send")), backend.documents["text", "a"].count) == (2, 1)

        proxy.replacements.append(response)
        backend.failures += [None, refusal("DOCUMENT_FROZEN")]
        with pytest.raises(ClusterError) as refused:
            await client.send("text", "a", "echo", idempotency_key="then refused")
        assert (refused.value.reason, refused.value.applied) == ("DOCUMENT_FROZEN", Applied.UNKNOWN)

        proxy.replacements.append(response)
        with pytest.raises(ClusterError) as unkeyed:
            await client.admin("FreezePlacement")
        assert (failure_of(unkeyed.value).code, len(backend.admin_calls)) == (Exit.UNKNOWN, 1)


async def test_an_unimplemented_method_on_a_node_is_a_definite_rejection() -> None:
    async with proxied() as (_, _, client):
        with pytest.raises(RejectedError) as raised:
            await client.call(ADMIN_SERVICE, "Newer", wire.Document(), wire.Document)
        assert raised.value.applied is Applied.NO


async def test_commands_that_retry_remember_a_lost_attempt() -> None:
    async with proxied() as (backend, proxy, client):
        backend.admin_answers["DeploySpace"] = backend.admin_answers["ImportDocuments"] = PermissionDenied()
        for command in (
            deploy_with_retries(client, space="text", bundle=b"x"),
            insist(client.admin, "ImportDocuments", space="text"),
        ):
            proxy.replacements.append(page(504))
            with pytest.raises(PermissionDenied) as raised:
                await command
            assert raised.value.applied is Applied.UNKNOWN


async def test_a_deployment_whose_outcome_stays_unknown_gives_up() -> None:
    async with proxied() as (backend, _, client):
        backend.admin_answers["DeploySpace"] = Unavailable(applied=Applied.UNKNOWN)
        with pytest.raises(Unavailable):
            await deploy_with_retries(client, space="text", bundle=b"x")
        assert [method for method, _ in backend.admin_calls].count("DeploySpace") == LOST_MAX


@pytest.mark.parametrize("method", ["Session", "Sessions"])
async def test_a_watcher_leaves_a_dead_node_although_its_connection_is_busy(method: str) -> None:
    async with proxied() as (_, proxy, client):
        watch = (client if method == "Session" else client.acting_as("bob@acme")).watch("text", "a")
        await anext(watch)
        await asyncio.sleep(3 * heartbeat.CHECKS * heartbeat.CHECK_S)  # on the clock of idle time
        assert len(proxy.calls(method)) == 1, "a live node answers the probes"
        proxy.silence(method)
        while not watch.behind:
            await client.send("text", "a", "echo", idempotency_key="once")
            await asyncio.sleep(heartbeat.CHECK_S)
        assert (await anext(watch)).view["count"] == 1


async def test_a_worker_leaves_a_dead_node_but_ignores_a_reset_of_its_session() -> None:
    async with proxied() as (backend, proxy, client), aclosing(aiter(client.asks("chat"))) as asks:
        ask = asyncio.ensure_future(anext(asks))
        await eventually(lambda: bool(backend.held))
        proxy.cut("Session")
        await asyncio.sleep(3 * heartbeat.CHECKS * heartbeat.CHECK_S)  # on the clock of idle time
        assert (len(proxy.calls("Session")), len(proxy.calls("Work"))) == (2, 1)
        dead = backend.held[1]
        proxy.silence("Work")
        await eventually(lambda: backend.held[1] != dead)
        backend.add(1, "first")
        assert (await ask).id == "first"


@pytest.mark.parametrize("method", ["Session", "Sessions"])
async def test_a_session_is_taken_over_from_a_stream_that_the_gateway_considers_open(method: str) -> None:
    async with proxied() as (backend, proxy, client):
        user = client if method == "Session" else client.acting_as("bob@acme")
        await user.read("text", "a")
        proxy.cut(method)  # the first cut reveals this proxy
        kept, closed = user.watch("text", "a"), user.watch("text", "a")
        await asyncio.gather(anext(kept), anext(closed))
        watchers = backend.documents["text", "a"].watchers
        first, _ = watchers
        proxy.cut(method)
        closed.close()
        await user.send("text", "a", "echo")
        assert (await anext(kept)).view["count"] == 1
        await eventually(lambda: list(watchers) == [first])
