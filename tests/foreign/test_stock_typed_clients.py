"""Tests that grpcio and grpc-js need only a space's .proto file, through a router of a secure cluster whose leaders crash.

`lockers/` has the class in both languages, and the two clients.
"""

import asyncio
import json
import os
import sys
import time
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import cycle, product
from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster, until
from cluster.documents.typescript.building import build
from tests.documents.typescript.project import project, with_packages
from tests.foreign import packages
from tests.foreign.commands import needs, run
from tests.foundation.security.providers import auth0
from tests.manual.pages import ROOT
from tests.node.issuer import local_issuer
from tests.seeds import at_both_sizes

pytestmark = [needs("node", "npm"), pytest.mark.timeout(600)]

LOCKERS = packages.HERE / "lockers"
CLIENTS = {"grpcio": (sys.executable, LOCKERS / "client.py"), "grpcjs": ("node", LOCKERS / "client.js")}
"""The command of each client, by the key of its bank."""
OPTIONS = {
    "grpc.service_config": (ROOT / "deploy" / "grpc-service-config.json").read_text(),
    "grpc.ssl_target_name_override": "localhost",
    "grpc.enable_http_proxy": 0,
}
EMAIL = "ann@example.org"
STREETS = {key: f"Harbour {key}" for key in (*CLIENTS, "c", "b", "a")} | {"elsewhere": "Hill"}
RESULTS = {"ask": True, "upload": True, "search": [["a", "b"], ["c", "grpcio"], ["grpcjs"]], "identify": EMAIL}
"""What a client prints after each step."""
STEP_TIMEOUT_S = 120


class StockClient:
    """A running client, which is the user and the device of one bank."""

    def __init__(self, space, key, process):
        self.space, self.key, self.process = space, key, process

    async def receive(self):
        line = await asyncio.wait_for(self.process.stdout.readline(), STEP_TIMEOUT_S)
        assert line, f"the client of {self.space}/{self.key} has failed"
        return json.loads(line)

    async def take(self, steps):
        for step in steps:
            self.process.stdin.write(f"{step}\n".encode())
            assert await self.receive() == RESULTS[step], f"{step} in {self.space}/{self.key}"

    async def finish(self):
        self.process.stdin.close()
        return await self.receive()


@asynccontextmanager
async def stock_client(folder, space, key, settings):
    command = *CLIENTS[key], json.dumps({"space": space, "key": key, **settings})
    pipe, environment = asyncio.subprocess.PIPE, os.environ | {"PYTHONPATH": str(folder), "PYTHONSAFEPATH": "1"}
    process = await asyncio.create_subprocess_exec(*command, cwd=folder, env=environment, stdin=pipe, stdout=pipe)
    try:
        yield StockClient(space, key, process)
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


def build_kiosks(folder):
    made = project(with_packages(folder), "kiosks", (LOCKERS / "kiosks.ts").read_text())
    build(made)
    return made


async def generate(folder, sources):
    moot = Path(sys.executable).with_name("moot")
    for space, source in sources.items():
        await run(moot, "space", "schema", source, "--format", "proto", "--output", folder / f"{space}.proto")
    outputs = f"--python_out={folder}", f"--grpc_python_out={folder}"
    await run(sys.executable, "-m", "grpc_tools.protoc", f"-I{folder}", *outputs, *(f"{space}.proto" for space in sources))


async def admit(live, issuer):
    """Return the settings with which a provider's user and a device call a router."""
    node, provider = live.nodes[0], auth0(issuer.base)
    issuer.pages = provider.pages
    trusted = {"issuer": provider.issuer, "audience": provider.audience, "ca": issuer.ca, "email_if": ["email_verified"]}
    await live.ask(node, "AddAuthority", name="acme", **trusted)
    await live.ask(node, "AddAuthority", name="devices")
    device = await until(lambda: live.ask(node, "CreateToken", principal="door@devices", duration_ms=900_000), "a token")
    user = provider.token(int(time.time()), email=EMAIL, email_verified=True)
    (router,) = await live.start_routers(1)
    return {"target": router.address, "options": OPTIONS, "ca": device.authority, "user": user, "device": device.token}


async def take_all(clients, steps):
    await asyncio.gather(*(client.take(steps) for client in clients))


@at_both_sizes
async def test_stock_clients_use_the_typed_services_while_leaders_are_killed(tmp_path, in_full):
    """CI uses the Python class, and kills one leader. In full, a leader dies during each step, and each bank loses one."""
    await asyncio.to_thread(packages.install)
    sources = {"lockers": LOCKERS / "lockers.py"}
    if in_full:
        sources["kiosks"] = await asyncio.to_thread(build_kiosks, tmp_path)
    await generate(tmp_path, sources)

    async with AsyncExitStack() as stack:
        live = await stack.enter_async_context(LiveCluster(tmp_path / "cluster", shards=3 if in_full else 1, secure=True))
        operator = await stack.enter_async_context(live.client())
        for space, source in sources.items():
            await live.deploy(space, source)
            await asyncio.gather(*(operator.create(space, key, {"street": street}) for key, street in STREETS.items()))
        settings = await admit(live, await stack.enter_async_context(local_issuer()))
        clients = [
            await stack.enter_async_context(stock_client(tmp_path, *bank, settings)) for bank in product(sources, CLIENTS)
        ]

        assert [await client.receive() for client in clients] == ["NOT_FOUND"] * len(clients), "a stranger is turned away"
        await take_all(clients, ["ask"])
        interrupted = list(RESULTS) if in_full else ["ask"]
        for step, victim in zip(interrupted, cycle(clients)):
            if len(live.running()) < len(live.nodes):
                live.start_all()
                await live.healthy()
            leader = await live.leader_of(victim.space, victim.key)
            await asyncio.gather(take_all(clients, [step, *RESULTS]), live.kill(leader))

        doors = list(range(3 + len(interrupted)))
        for client in clients:
            device = await client.finish()
            assert {tuple(ask) for ask in device["delivered"]} == {(client.key, door) for door in doors}
            assert sorted(device["accepted"]) == doors
            assert sorted((await operator.read(client.space, client.key)).value["doors"]) == doors
