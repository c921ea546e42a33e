"""Tests a secure cluster with routers behind the load balancer of deploy/haproxy.cfg."""

from __future__ import annotations

import asyncio
import http.client
import json
import re
import shutil
import ssl
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import grpc
import pytest

from chaos.live.processes import WITHIN_S, LiveCluster, until
from cluster.foundation.config import NodeConfig
from cluster.tools.local.local_cluster import LocalNode
from tests.end_to_end.clusters import until_ready
from tests.foreign.proxies import haproxy
from tests.node.transport.recorder import free_port

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not (shutil.which("haproxy") and shutil.which("node")), reason="haproxy or node is not installed"),
]

ROOT = Path(__file__).parents[2]
CLIENT = ROOT / "cluster" / "router" / "static" / "moot.min.js"
DEFAULT_DELAY = ("--shutdown-delay-ms", str(NodeConfig("n1", "data").shutdown_delay_ms))
"""Local clusters have no delay of their own."""
CLIENTS = 3
"""For each protocol and each port of the balancer."""
HITS = """
from moot import Command, Document, anyone, field, on

class Hits(Document, on_missing="create"):
    gate = anyone
    total: int = field.public(0)

    @on.message
    def add(self, ctx: Command) -> int:
        self.total += 1
        return self.total

    @on.http("/add")
    def post(self, ctx: Command) -> int:
        self.total += 1
        return self.total
"""


def example_for(nodes: list[LocalNode], ports: list[int]) -> str:
    """Return the example with only its addresses replaced."""
    addresses, free = {node.node_id: node.address for node in nodes}, iter(ports)
    text = (ROOT / "deploy" / "haproxy.cfg").read_text()
    text = re.sub(r"(server (\w+)\S*) [\d.:]+ ", lambda found: f"{found[1]} {addresses[found[2]]} ", text)
    assert "10.0.0." not in text
    return re.sub(r"bind :\d+", lambda _: f"bind 127.0.0.1:{next(free)}", text)


def post_until(over: threading.Event, port: int, key: str, authority: str, token: str) -> int:
    """Send requests, and return their number. This client keeps its connection open if it may, and never retries."""
    trusting, sent = ssl.create_default_context(cadata=authority), 0
    with closing(http.client.HTTPSConnection("127.0.0.1", port, timeout=WITHIN_S, context=trusting)) as connection:
        while not over.wait(0.1):
            connection.request("POST", f"/hits/{key}/add", headers={"authorization": f"Bearer {token}"})
            response, sent = connection.getresponse(), sent + 1
            assert (response.status, response.read()) == (200, b"%d" % sent)
    return sent


async def call(port: int, path: str, request: bytes, authority: str, token: str) -> grpc.StatusCode:
    trusting = grpc.ssl_channel_credentials(authority.encode())
    async with grpc.aio.secure_channel(f"127.0.0.1:{port}", trusting, [("grpc.enable_http_proxy", 0)]) as channel:
        return await channel.unary_unary(path)(request, metadata=[("authorization", f"Bearer {token}")]).code()


async def restart(live: LiveCluster, nodes: list[LocalNode]) -> None:
    """Restart one node after the other, as Kubernetes does: only `/-/ready` tells when to go on."""
    for node in nodes:
        assert await asyncio.to_thread(live.local.stop, node)
        live.local.start(node, DEFAULT_DELAY)
        await until_ready(node)


@pytest.mark.extended
async def test_a_rolling_restart_fails_no_request(folder: Path, tmp_path: Path) -> None:
    live, ports = LiveCluster(folder, secure=True), [free_port(), free_port()]
    live.local.scale_routers(2)
    everyone, configuration, over = [*live.nodes, *live.local.routers], tmp_path / "haproxy.cfg", threading.Event()
    configuration.write_text(example_for(everyone, ports))
    (tmp_path / "hits.py").write_text(HITS)
    for node in everyone:
        live.local.start(node, DEFAULT_DELAY)
    async with live:
        await live.deploy("hits", tmp_path / "hits.py")
        await live.ask(live.nodes[0], "AddAuthority", name="staff")
        user = await until(
            lambda: live.ask(live.nodes[0], "CreateToken", principal="ann@staff", duration_ms=3_600_000), "a token"
        )
        (tmp_path / "ca.pem").write_text(user.authority)
        for node in everyone:
            await until_ready(node)
        async with haproxy(configuration, ports[0]):
            key = b"\n\x05typed"  # field 1
            assert await call(ports[0], "/hits.v1.HitsService/Add", key, user.authority, user.token) is grpc.StatusCode.OK
            pages = await asyncio.create_subprocess_exec(
                *(str(shutil.which("node")), "--experimental-websocket", "--no-warnings"),
                *(Path(__file__).with_name("balanced_pages.mjs"), CLIENT.as_uri()),
                *(f"https://127.0.0.1:{ports[0]}", user.token, str(CLIENTS)),
                env={"NODE_EXTRA_CA_CERTS": str(tmp_path / "ca.pem")},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
            )
            threads = ThreadPoolExecutor(CLIENTS * len(ports))  # the default one may be too small
            posting = [
                threads.submit(post_until, over, port, f"{port}-{number}", user.authority, user.token)
                for port in ports
                for number in range(CLIENTS)
            ]
            try:
                await asyncio.gather(restart(live, live.nodes), restart(live, live.local.routers))
            finally:
                over.set()
                pages.stdin.close()
                await asyncio.to_thread(threads.shutdown)
                output, _ = await asyncio.wait_for(pages.communicate(), WITHIN_S)
    posted = [each.result() for each in posting]
    assert pages.returncode == 0
    print("requests", posted, "messages", output)
    assert min(*posted, *json.loads(output)) > 1
