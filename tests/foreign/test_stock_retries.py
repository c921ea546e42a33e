"""Tests that grpcio and grpc-js, with keys and the published service config, apply each write once while nodes crash."""

import asyncio
import json
import shutil
import subprocess
import sys
from pathlib import Path
from uuid import uuid4

import grpc
import pytest
from google.protobuf import descriptor_pb2, message_factory

from chaos.live.processes import LiveCluster, until
from cluster.v1 import documents_pb2 as wire
from tests.foreign import packages
from tests.foreign.commands import needs, run
from tests.manual.pages import ROOT

pytestmark = [pytest.mark.extended, needs("node", "npm"), pytest.mark.timeout(600)]

COUNTER = ROOT / "cluster" / "examples" / "counter.py"
OPTIONS = {
    "grpc.service_config": (ROOT / "deploy" / "grpc-service-config.json").read_text(),
    "grpc.ssl_target_name_override": "localhost",  # a list of addresses has no name to verify
    "grpc.enable_http_proxy": 0,
    "grpc.initial_reconnect_backoff_ms": 100,  # so that the restarted router has calls when it is killed again
    "grpc.max_reconnect_backoff_ms": 100,
}
KILLS = 6
WRITES_BETWEEN_KILLS = 300


async def generate(folder):
    """Write the .proto files of both services, and return the typed messages as protoc compiles them."""
    shutil.copy(ROOT / "proto" / "cluster" / "v1" / "documents.proto", folder)
    moot, compiled = Path(sys.executable).with_name("moot"), folder / "counter.pb"
    await run(moot, "space", "schema", COUNTER, "--format", "proto", "--output", folder / "counter.proto")
    await run(sys.executable, "-m", "grpc_tools.protoc", f"-I{folder}", f"-o{compiled}", "counter.proto")
    return message_factory.GetMessages(descriptor_pb2.FileDescriptorSet.FromString(compiled.read_bytes()).file)


async def write_with_grpcio(target, user, messages, over):
    """Increment the counter through both services until `over` is set, and return the results of each."""

    async def typed():
        request = messages["counter.v1.AddRequest"](key="hits", idempotency_key=uuid4().hex)
        return messages["counter.v1.AddResponse"].FromString(await call("/counter.v1.CounterService/Add", request)).result

    async def generic():
        request = wire.SendRequest(document={"space": "counter", "key": "hits"}, channel="add", idempotency_key=uuid4().bytes)
        return int(wire.SendResponse.FromString(await call("/cluster.v1.DocumentService/Send", request)).payload)

    def call(path, request):
        metadata = [("authorization", f"Bearer {user.token}")]
        return channel.unary_unary(path)(request.SerializeToString(), metadata=metadata, timeout=60)

    async def repeat(write):
        return [await write() for _ in iter(over.is_set, True)]

    credentials = grpc.ssl_channel_credentials(user.authority.encode())
    async with grpc.aio.secure_channel(target, credentials, list(OPTIONS.items())) as channel:
        return await asyncio.gather(repeat(typed), repeat(generic))


async def write_with_grpc_js(target, user, folder, over):
    """Like `write_with_grpcio`, but with the key in the header."""
    settings = {"folder": str(folder), "target": target, "options": OPTIONS, "ca": user.authority, "token": user.token}
    process = await asyncio.create_subprocess_exec(
        "node", packages.HERE / "retrying_writer.js", json.dumps(settings), stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    try:
        await over.wait()
    finally:
        process.stdin.close()
        output, _ = await process.communicate()
    assert process.returncode == 0
    return json.loads(output)


async def read_total(client):
    return (await client.read("counter", "hits")).value["total"]


async def wait_for_writes(client):
    goal = await read_total(client) + WRITES_BETWEEN_KILLS

    async def is_reached():
        return await read_total(client) >= goal

    await until(is_reached, "the clients write")


async def test_each_write_is_applied_once_across_killed_leaders(tmp_path):
    await asyncio.to_thread(packages.install)
    messages, over = await generate(tmp_path), asyncio.Event()
    async with LiveCluster(tmp_path / "cluster", shards=1, secure=True) as live, live.client() as client:
        await live.deploy("counter", COUNTER)
        await client.create("counter", "hits")
        await live.ask(live.nodes[0], "AddAuthority", name="staff")
        user = await until(lambda: live.ask(live.nodes[0], "CreateToken", principal="a@staff", duration_ms=900_000), "a token")
        routers = await live.start_routers(2)
        target = "ipv4:" + ",".join(router.address for router in routers)

        async with asyncio.TaskGroup() as writers:
            python = writers.create_task(write_with_grpcio(target, user, messages, over))
            javascript = writers.create_task(write_with_grpc_js(target, user, tmp_path, over))
            for _ in range(KILLS):
                await wait_for_writes(client)
                leader = await live.leader_of("counter", "hits")
                # A router hides the loss of a leader, so the clients retry only if a router dies too.
                await asyncio.gather(live.kill(leader), live.kill(routers[0]))
                live.local.start(leader)
                await asyncio.gather(live.healthy(), live.start_routers(2))
            await wait_for_writes(client)
            over.set()
        total = await read_total(client)

    results = [*python.result(), *javascript.result()]
    print("writes by client:", [len(each) for each in results])
    assert all(results)
    assert sorted(result for each in results for result in each) == list(range(1, total + 1))
