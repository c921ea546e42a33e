"""Sends requests of generated types through each transport of a real node, and bounds the memory that they cost.

The bounds are those of docs/limits.md. Each applies to the peak of the node's process, which includes native libraries.
"""

import asyncio
import http.client
import os
import re
import time
from pathlib import Path

import grpc
import msgspec
import pytest

from chaos.live.processes import WITHIN_S, LiveCluster
from cluster.documents.deploy.bundle import from_source
from cluster.documents.http.requests import REQUEST_BODY_BYTES_MAX
from cluster.errors import ClusterError
from cluster.foundation.session.identity import RANDOM_BYTES, new_identity
from cluster.router.grpc.typed import shapes
from cluster.router.grpc.typed.api import Api, service_of
from cluster.router.limits import Limits
from cluster.v1 import documents_pb2 as wire
from tests.documents.conftest import loaded
from tests.documents.state.sparse_records import HOLDERS, Sheets
from tests.end_to_end import wire_calls
from tests.router.live_serving import socket
from tests.seeds import extended, first_seed

pytestmark = pytest.mark.slow

REQUEST_BYTES_MAX = Limits().payload_bytes_max
REJECTED_MULTIPLE = 64
ACCEPTED_MULTIPLE = 64
"""Of the expanded size."""
ALICE = "alice@acme"
EVE = "eve@acme"


def delimited(number, data):
    return varint(number << 3 | 2) + varint(len(data)) + data


def varint(number):
    return bytes([number & 127 | 128]) + varint(number >> 7) if number > 127 else bytes([number])


def protobuf(shape, value):
    """Encode containers of empty records by hand, because the protobuf runtime would need gigabytes here too."""
    first = shape.fields[0].shape
    if isinstance(shape, shapes.Items):
        empty = delimited(1, protobuf(first, {})) if {} in value else b""
        return b"".join(empty if each == {} else delimited(1, protobuf(first, each)) for each in value)
    if isinstance(shape, shapes.Nullable):
        return delimited(1, protobuf(first, value))
    if isinstance(shape, shapes.Entries):
        inner = first.fields[1].shape
        entries = [delimited(1, key.encode()) + delimited(2, protobuf(inner, each)) for key, each in value.items()]
        return b"".join(delimited(1, each) for each in entries)
    fields = {field.name: field for field in shape.fields}
    return b"".join(delimited(fields[name].number, protobuf(fields[name].shape, each)) for name, each in value.items())


class Transports:
    """Each method sends `rows` to a document, and returns the reason of the failure, or an empty string."""

    def __init__(self, live, space, source):
        self.live = live
        self.node = live.nodes[0]
        self.space = space
        self.request = Api(loaded(source).schema(), space).methods["Load"].request

    async def generic(self, who, key, rows):
        payload = msgspec.json.encode({"rows": rows})
        request = wire.SendRequest(document={"space": self.space, "key": key}, channel="load", payload=payload)
        answer = await wire_calls.call(self.node.address, "Send", request, (("moot-principal", who),))
        return "" if isinstance(answer, bytes) else answer.reason

    async def typed(self, who, key, rows):
        data = delimited(1, key.encode()) + protobuf(self.request, {"rows": rows})
        async with grpc.aio.insecure_channel(self.node.address) as channel:
            try:
                call = channel.unary_unary(f"/{service_of(self.space)}/Load")
                await call(data, metadata=(("moot-principal", who),), timeout=WITHIN_S)
            except grpc.aio.AioRpcError as error:
                return wire_calls.refusal_of(error).reason
        return ""

    async def session(self, who, key, rows):
        async with self.live.client(principal=who) as client:
            try:
                await client.send(self.space, key, "load", {"rows": rows})
            except ClusterError as error:
                return error.reason
        return ""

    async def websocket(self, who, key, rows):
        session = new_identity(int(time.time() * 1000), os.urandom(RANDOM_BYTES))
        hello = {"open": {"session": session.hex()}, "metadata": {"moot-principal": who}}
        async with socket(self.node.http_port, first=hello) as connection:
            assert "opened" in await connection.message()
            send = {"channel": "load", "payload": {"rows": rows}}
            operation = {"id": 1, "document": {"space": self.space, "key": key}, "sequence": 1, "send": send}
            connection.frame(msgspec.json.encode({"operations": [operation]}))
            return (await connection.reply(1)).get("error", {}).get("reason", "")

    async def http(self, who, key, rows):
        return await asyncio.to_thread(self._post, who, key, msgspec.json.encode(rows))

    def _post(self, who, key, body):
        connection = http.client.HTTPConnection("127.0.0.1", self.node.http_port, timeout=WITHIN_S)
        try:
            headers = {"moot-principal": who, "content-type": "application/json", "accept": "application/json"}
            connection.request("POST", f"/{self.space}/{key}/load", body, headers)
            response = connection.getresponse()
            return "" if response.status == 204 else re.search(r'"reason": ?"(\w+)"', response.read().decode())[1]
        finally:
            connection.close()


def peak_bytes(node):
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{node.pid}/status").read_text())[1]) * 1024


@pytest.mark.parametrize(
    ("seed", "expanded_mib"), [(first_seed(), 2), *[extended((first_seed() + at, 4)) for at in range(len(HOLDERS))]]
)
async def test_a_request_costs_a_bounded_multiple_of_its_limit(seed, expanded_mib, tmp_path):
    sheets = Sheets(seed)
    row_bytes = len(loaded(sheets.source).check("load", msgspec.json.encode({"rows": sheets.empty(1)})))
    count = (expanded_mib << 20) // row_bytes
    allowed = sheets.empty(count)
    async with LiveCluster(tmp_path / "cluster", 1, shards=1, http=True) as live:
        await live.deploy_bundle("sheets", from_source(sheets.source).encode())
        transports = Transports(live, "sheets", sheets.source)
        ways = [transports.generic, transports.typed, transports.session, transports.websocket, transports.http]
        for send in ways:
            assert await send(ALICE, send.__name__, sheets.empty(1)) == ""
        idle = peak_bytes(transports.node)

        for send in ways:
            is_http = send == transports.http
            limit = REQUEST_BODY_BYTES_MAX if is_http else REQUEST_BYTES_MAX
            most = sheets.empty(int(limit / 4.2 if send == transports.typed else limit / 3.2))
            denied = "NOT_FOUND" if is_http else "PERMISSION_DENIED"
            missing = "NOT_FOUND" if is_http else "UNKNOWN_DOCUMENT"
            for who, key, rows, reasons in [
                (ALICE, send.__name__, most, {"TOO_LARGE"}),
                (EVE, send.__name__, most, {denied}),
                (EVE, send.__name__, allowed, {denied}),
                (EVE, "missing", most, {"TOO_LARGE", missing}),
                (EVE, "missing", allowed, {missing}),
            ]:
                assert await send(who, key, rows) in reasons, (send.__name__, who, key)
                assert peak_bytes(transports.node) - idle <= REJECTED_MULTIPLE * REQUEST_BYTES_MAX, (send.__name__, who, key)

        for send in ways:
            assert await send(ALICE, f"new-{send.__name__}", allowed) == ""
            assert peak_bytes(transports.node) - idle <= ACCEPTED_MULTIPLE * count * row_bytes, send.__name__
