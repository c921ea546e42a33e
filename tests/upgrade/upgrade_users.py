"""The users of an operated cluster whose calls take the rarer paths: an earlier client, a device, and a bulk loader."""

from __future__ import annotations

import asyncio
import json
import sys
from contextlib import asynccontextmanager
from importlib.resources import files
from pathlib import Path
from random import Random

import grpc
from google.protobuf import descriptor_pb2, message_factory
from grpc_tools import protoc

from chaos.bench.pauses.workloads import PATIENT
from chaos.live.processes import WITHIN_S
from tests.cli.terminal import environment
from tests.upgrade.payouts import OWNER

LOCKERS = Path(__file__).parents[1] / "foreign" / "lockers" / "lockers.py"
DEVICE = "door@devices"
DEPOT = """
from cluster import Command, Document, anyone, field, on

class Depot(Document, on_missing="create"):
    gate = anyone
    numbers: list[int] = field.public()
    latest: str = field.private("")

    @on.message
    def store(self, ctx: Command, number: int, text: str) -> None:
        self.numbers.append(number)
        self.latest = text
"""
DEPOT_KEY = "bulk"
WRITE_BYTES = 800_000
IN_FLIGHT = 3


class ReleasedClient:
    """A process that runs `released_client`. acknowledged: the number of writes that it has reported."""

    def __init__(self, process, timeout_s):
        self._process = process
        self._timeout_s = timeout_s
        self.acknowledged = 0

    async def read_line(self):
        line = await asyncio.wait_for(self._process.stdout.readline(), self._timeout_s)
        assert line, "the earlier client has failed"
        return line.decode().strip()

    async def advances(self):
        """Wait until another write is acknowledged, and the watch shows every write once."""
        self._process.stdin.write(b"\n")
        self.acknowledged = int(await self.read_line())


@asynccontextmanager
async def released_client(live, release, space, key):
    """Run the client of the earlier release. It connects to the nodes, whereas the load uses the routers."""
    job = {"addresses": live.addresses, "proof": live.proof(OWNER), "space": space, "key": key}
    command = sys.executable, Path(__file__).with_name("released_client.py"), json.dumps(job)
    pipe = asyncio.subprocess.PIPE
    variables = environment(PYTHONPATH=str(live.earlier), PYTHONSAFEPATH="1")
    process = await asyncio.create_subprocess_exec(*command, env=variables, stdin=pipe, stdout=pipe)
    try:
        client = ReleasedClient(process, live.timeout_s)
        assert await client.read_line() == release
        yield client
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


class BulkLoader:
    """Writes of almost the largest size to one document. acknowledged: their numbers."""

    def __init__(self, live):
        self._live = live
        self.acknowledged = []

    async def burst(self, size):
        """Write at least `size` bytes, through both routers at once."""
        first = len(self.acknowledged)
        numbers = iter(range(first, first + size // WRITE_BYTES + 1))
        await asyncio.gather(*(self._write_through(router, numbers) for router in self._live.local.routers))

    async def _write_through(self, router, numbers):
        async def write():
            for number in numbers:
                text = Random(number).randbytes(WRITE_BYTES // 2).hex()
                await client.send("depot", DEPOT_KEY, "store", {"number": number, "text": text})
                self.acknowledged.append(number)

        async with self._live.client(router, settings=PATIENT) as client:
            await asyncio.gather(*(write() for _ in range(IN_FLIGHT)))

    async def verify(self):
        async with self._live.client() as client:
            assert sorted((await client.read("depot", DEPOT_KEY)).value["numbers"]) == sorted(self.acknowledged)


class TypedLockers:
    """The callers of the space `lockers` that have only grpcio and its .proto file."""

    def __init__(self, live, proto):
        self._live = live
        compiled = proto.with_suffix(".set")
        includes = f"-I{proto.parent}", f"-I{files('grpc_tools') / '_proto'}"
        assert protoc.main(["", *includes, "--include_imports", f"-o{compiled}", proto.name]) == 0
        self._messages = message_factory.GetMessages(descriptor_pb2.FileDescriptorSet.FromString(compiled.read_bytes()).file)

    @asynccontextmanager
    async def _call(self, server, principal, service, method, **fields):
        proof = self._live.proof(principal)
        credentials = grpc.composite_channel_credentials(
            grpc.ssl_channel_credentials(proof["ca"].encode()), grpc.access_token_call_credentials(proof["token"])
        )
        request = self._messages[f"lockers.v1.{method}Request"](**fields).SerializeToString()
        async with grpc.aio.secure_channel(server.address, credentials, [("grpc.enable_http_proxy", 0)]) as channel:
            yield channel.unary_stream(f"/lockers.v1.{service}/{method}")(request, timeout=WITHIN_S)

    async def unlock(self, server, key, door):
        async with self._call(server, OWNER, "LockersService", "Unlock", key=key, door=door) as call:
            assert len([response async for response in call]) == 1

    async def open_door(self, server, key):
        """Act as the device of one bank until it has answered one ask. Raises AioRpcError."""
        async with self._call(server, DEVICE, "LockersSpaceService", "Asks", key=key) as asks:
            ask = self._messages["lockers.v1.AsksResponse"].FromString(await asks.read())
            assert ask.key == key
            answer = {"key": key, "ask": ask.ask, "value": ask.opened.door}
            async with self._call(server, DEVICE, "LockersSpaceService", "AnswerOpened", **answer) as call:
                assert len([response async for response in call]) == 1
