"""Tests for clients behind nginx and Traefik."""

from __future__ import annotations

import asyncio
import json
import logging
from pathlib import Path

import pytest
from websockets.asyncio.client import connect as open_websocket

from chaos.live.processes import LiveCluster, until
from cluster.client import Refusal, connect
from cluster.documents.http.requests import REQUEST_HEADER_BYTES_MAX
from cluster.errors import Applied, HandlerRefused, Unavailable
from cluster.foundation.session.operations import Reply
from cluster.router.server import Gateway
from cluster.router.sessions.session import Dependencies
from cluster.tools.local.connections import NamedCluster, by_name
from cluster.tools.rpc.calls import ask_one
from tests.client.cluster_of_gateways import gateways
from tests.foreign.commands import needs, run
from tests.foreign.proxies import nginx, traefik
from tests.manual.pages import ROOT
from tests.router.echo_backend import EchoBackend

ANN = "ann@acme"
PATIENCE_MS = 60_000


@pytest.fixture(autouse=True)
def _log_cuts(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "cluster.client.connection.driver")


@needs("nginx")
@pytest.mark.parametrize(("user", "count", "size"), [("", 2000, 3_000), ("", 6, 900_000), ("bob@acme", 60, 100_000)])
async def test_a_session_outlives_the_size_limit_of_nginx(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, user: str, count: int, size: int
) -> None:
    async with gateways() as cluster, nginx(tmp_path, cluster.addresses[0]) as proxy, connect(proxy, principal=ANN) as own:
        client = own.acting_as(user) if user else own
        await asyncio.gather(client.create("text", "a"), client.create("text", "watched"))
        watch = client.watch("text", "watched")
        await anext(watch)
        watchers = cluster.backend.documents["text", "watched"].watchers
        before = list(watchers)
        pending = [client.send_nowait("text", "a", "echo", {"text": "x" * size}) for _ in range(count)]
        assert [(await each).position.index for each in pending] == list(range(2, count + 2))
        assert "was cut" in caplog.text
        await client.send("text", "watched", "echo")
        assert not (await anext(watch)).reset
        assert list(watchers) == before, "the document has seen no disconnect"


@needs("nginx")
async def test_users_who_exceed_the_size_limit_only_together_make_progress(tmp_path: Path) -> None:
    async with gateways() as cluster, nginx(tmp_path, cluster.addresses[0]) as proxy, connect(proxy, principal=ANN) as client:
        await client.create("text", "a")
        users = [client.acting_as(f"user{number}@acme") for number in range(50)]
        await asyncio.gather(*(user.send("text", "a", "echo", {"text": "x" * 10_000}) for user in users * 6))
        assert cluster.backend.documents["text", "a"].count == 300


@needs("nginx")
async def test_errors_keep_their_cause_behind_nginx(tmp_path: Path) -> None:
    async with gateways() as cluster, nginx(tmp_path, cluster.addresses[0]) as proxy, connect(proxy, principal=ANN) as client:
        for text in ("x" * 9000, "长" * 9000, "%" * 9000):
            cluster.backend.admin_answers["FreezePlacement"] = HandlerRefused(text, name=text, more=text)
            with pytest.raises(Refusal, match=text[:50]):
                await client.admin("FreezePlacement")
        with pytest.raises(Unavailable, match="status 413, so a proxy limits the size"):
            await client.admin("DeploySpace", bundle=bytes(2_000_000))


@needs("nginx", "curl")
async def test_a_page_of_a_large_cluster_fits_the_header_buffer_of_nginx(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    backend, link = EchoBackend(), "x" * REQUEST_HEADER_BYTES_MAX
    page = {"status": 200, "media_type": "text/html", "headers": {"link": link}, "text": "hello", "code": "c" * 64}
    monkeypatch.setattr(backend, "read", lambda _, operation: Reply(operation.id, 1, 1, json.dumps(page).encode()))
    nodes = [f"moot-{number}.moot.production.svc.cluster.local:7400" for number in range(100)]
    gateway = Gateway(backend, dependencies=lambda: Dependencies(nodes=nodes))
    try:
        async with nginx(tmp_path, f"127.0.0.1:{await gateway.start()}") as proxy:
            response = await run("curl", "--silent", "--include", "--http2-prior-knowledge", f"http://{proxy}/text/a/?as={ANN}")
    finally:
        await gateway.stop(0)
    assert response.startswith("HTTP/2 200")
    assert link in response
    assert nodes[0] in response


@needs("traefik")
async def test_a_session_outlives_the_time_limit_of_traefik(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    shorter = "--entryPoints.moot.transport.respondingTimeouts.readTimeout=1s"  # instead of 60 s
    async with gateways() as cluster, traefik(tmp_path, cluster.addresses[0], shorter) as proxy:
        async with connect(proxy, principal=ANN, open_timeout_ms=PATIENCE_MS) as client, asyncio.timeout(PATIENCE_MS / 1000):
            await client.create("text", "a")
            watch = client.watch("text", "a")
            await anext(watch)
            document = cluster.backend.documents["text", "a"]
            before, sent = list(document.watchers), 0
            while caplog.text.count("was cut") < 2:
                await asyncio.sleep(0.02)
                await client.send("text", "a", "echo")
                sent += 1
                change = await anext(watch)
                assert (change.reset, change.view["count"], list(document.watchers)) == (False, sent, before)

        # Traefik also accepts TLS on a plaintext port, which must not be diagnosed as the cause of its 502.
        await cluster.stop(0)
        with pytest.raises(Unavailable) as raised:
            await ask_one(NamedCluster([proxy], by_name).routes[0], "FreezePlacement", timeout_s=PATIENCE_MS / 1000)
        assert raised.value.applied is Applied.UNKNOWN


@needs("nginx", "traefik", "grpcurl", "curl")
async def test_the_recipes_forward_typed_calls_and_websockets(tmp_path: Path) -> None:
    async def is_ready() -> bool:
        return await run("curl", "-so", "/dev/null", "-w", "%{http_code}", f"http://{second}/-/ready") == "200"

    async def call(proxy: str, method: str) -> dict:
        options = ("-plaintext", "-H", f"moot-principal: {ANN}", "-d", '{"key": "a"}')
        return json.loads(await run("grpcurl", *options, proxy, f"counter.v1.CounterService/{method}"))

    async with LiveCluster(tmp_path / "cluster", nodes=1, shards=1) as live:
        await live.deploy("counter", ROOT / "cluster" / "examples" / "counter.py")
        (node,) = live.addresses
        async with nginx(tmp_path, node) as first, traefik(tmp_path, node) as second:
            await until(is_ready, "Traefik has loaded its routes")
            await call(first, "Create")
            assert [(await call(proxy, "Add"))["result"] for proxy in (first, second)] == ["1", "2"]

            # Without TLS, a port of nginx speaks only one version of HTTP.
            async with nginx(tmp_path, node, protocol="") as third:
                for proxy in (second, third):
                    async with open_websocket(f"ws://{proxy}/-/session", subprotocols=["moot.v1"], proxy=None) as socket:
                        await (await socket.ping())
