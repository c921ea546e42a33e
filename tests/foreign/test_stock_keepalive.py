"""Tests that grpcio and grpc-js, with the published options, keep an idle watch open and leave a node that hangs."""

import asyncio
import contextlib
import json
import subprocess
import sys

import pytest

from chaos.live.processes import LiveCluster
from tests.foreign import packages
from tests.foreign.commands import needs
from tests.manual.pages import ROOT

pytestmark = [pytest.mark.extended, needs("node", "npm"), pytest.mark.timeout(300)]

CLIENTS = {"grpcio": (sys.executable, "-m", "tests.foreign.hung_node"), "grpc-js": ("node", packages.HERE / "hung_node.js")}
KEEPALIVE = json.loads((ROOT / "deploy" / "grpc-channel-options.json").read_text())
IDLE_PINGS = 4.5
"""By the fourth ping, a node has disconnected a client that pings too often."""
DEADLINE_S = 30
"""What docs/grpc.md tells clients to allow."""


def make_settings(nodes):
    config = json.loads((ROOT / "deploy" / "grpc-service-config.json").read_text())
    config["loadBalancingConfig"] = [{"pick_first": {}}]  # so that both the watch and the call use the node that will hang
    return {
        "proto": str(ROOT / "proto" / "cluster" / "v1" / "documents.proto"),
        "target": "ipv4:" + ",".join(node.address for node in nodes),
        "options": KEEPALIVE | {"grpc.service_config": json.dumps(config), "grpc.enable_http_proxy": 0},
        "timeout_s": DEADLINE_S,
    }


@contextlib.asynccontextmanager
async def watching(command, settings):
    process = await asyncio.create_subprocess_exec(
        *command, json.dumps(settings), stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=ROOT
    )
    try:
        assert await process.stdout.readline() == b"watching\n"
        yield process
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()


async def test_calls_and_idle_watches_leave_a_suspended_node(tmp_path):
    await asyncio.to_thread(packages.install)
    async with LiveCluster(tmp_path, shards=1) as live, contextlib.AsyncExitStack() as stack:
        await live.deploy("counter", ROOT / "cluster" / "examples" / "counter.py")
        client = await stack.enter_async_context(live.client(*live.nodes[1:]))
        await client.create("counter", "hits")
        settings = make_settings(live.nodes)
        processes = [await stack.enter_async_context(watching(command, settings)) for command in CLIENTS.values()]

        await asyncio.sleep(IDLE_PINGS * KEEPALIVE["grpc.keepalive_time_ms"] / 1000)
        await asyncio.to_thread(live.local.pause, live.nodes[0])
        outputs = await asyncio.gather(*(process.communicate(b"\n") for process in processes))

        seen = {name: output.decode().split() for name, (output, _) in zip(CLIENTS, outputs, strict=True)}
        assert seen == {name: ["open", "sent", "UNAVAILABLE", "watching"] for name in CLIENTS}
        assert (await client.read("counter", "hits")).value["total"] == len(CLIENTS)
