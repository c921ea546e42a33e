"""Tests that a client that a gate denies cannot distinguish the document from a missing one, through any API."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, NamedTuple

import pytest

from cluster.router.http_server import HttpGateway
from cluster.v1 import documents_pb2 as wire
from tests.router.grpc.streams import frame, hear, sends, shared
from tests.router.http.secure_browser import SecureBrowser
from tests.router.http_serving import Browser, MemoryBackend
from tests.router.live_serving import socket
from tests.router.secure import TRUSTING, bearer, identity, serving_securely
from tests.router.serving import NOW_MS, SESSION, Caller, error_of, info_of, operation

DIARY = """
from moot import Command, Document, Principal, field, on, read


class Diary(Document):
    owner: Principal = field.public()

    @read.gate
    def is_own(self, who: Principal) -> bool:
        return who == self.owner

    @on.construct
    def open(self, ctx: Command) -> None:
        self.owner = ctx.sender

    @on.message
    def write(self, ctx: Command) -> None: ...

    @read.http("/")
    def show(self, who: Principal) -> str:
        return "dear diary"

    @on.http("/add")
    def add(self, ctx: Command) -> None: ...
"""
EVE = "eve@staff"


class Ports(NamedTuple):
    """Of one node: that of all clients, with TLS, and the further one for HTTP."""

    clients: Caller
    http: int


@pytest.fixture
async def ports() -> AsyncIterator[Ports]:
    backend = MemoryBackend()
    backend.deploy("diaries", DIARY)
    backend.create("diaries", "ann", "ann@staff")
    async with serving_securely(backend) as caller:
        http = HttpGateway(backend, identity=identity(), clock_ms=lambda: NOW_MS)
        try:
            yield Ports(caller, await http.start())
        finally:
            await http.stop()


async def single(ports: Ports, key: str) -> list[Any]:
    document, caller = wire.Document(space="diaries", key=key), ports.clients
    calls = (
        caller.unary("Read", wire.ReadRequest(document=document), wire.ReadResponse, metadata=bearer(EVE)),
        caller.unary("Send", wire.SendRequest(document=document, channel="write"), wire.SendResponse, metadata=bearer(EVE)),
        caller.watch(wire.WatchRequest(document=document), metadata=bearer(EVE)).read(),
    )
    told = []
    for call in calls:
        error = await error_of(call)
        told.append((error.details(), info_of(error)))
    return told


def operations(key: str) -> list[wire.Operation]:
    """What a session asks. Each has one answer, which is a failure."""
    return [
        operation(1, key, space="diaries", read=wire.Read()),
        operation(2, key, 1, space="diaries", send=("write", b"{}")),
        operation(3, key, space="diaries", watch=wire.Watch()),
    ]


async def session(ports: Ports, key: str) -> list[Any]:
    call = ports.clients.stream(metadata=bearer(EVE))
    await call.write(wire.SessionRequest(open=wire.Open(session=SESSION), operations=operations(key)))
    told: list[Any] = []
    while len(told) < 3:
        told += (await asyncio.wait_for(call.read(), 10)).events
    call.cancel()
    return sorted(map(str, told))


async def session_of_many(ports: Ports, key: str) -> list[Any]:
    call = shared(ports.clients)
    first = sends(1, *operations(key), session=SESSION)
    [(_, first.authorization)] = bearer(EVE)
    await call.write(frame(first))
    told = (await hear(call, 3))[1]
    call.cancel()
    return sorted(map(str, told))


async def page(port: int, key: str, **options: Any) -> list[Any]:
    document = {"space": "diaries", "key": key}
    asked = [{"read": {}}, {"sequence": 1, "send": {"channel": "write", "payload": {}}}, {"watch": {}}]
    listed = [{"id": number, "document": document, **each} for number, each in enumerate(asked, 1)]
    first = {"open": {"session": SESSION.hex()}, "metadata": dict(bearer(EVE)), "operations": listed}
    told: list[Any] = []
    async with socket(port, first=first, **options) as made:
        while len(told) < 3:
            told += (await made.message()).get("events", ())
    return sorted(map(json.dumps, told))


PATHS = {"": "GET", "add": "POST", "-watch": "GET"}
"""What is asked of a document over HTTP, each with its method."""


async def https(ports: Ports, key: str) -> list[Any]:
    browser = SecureBrowser(ports.clients.port)
    browser.who = EVE
    return [(await browser.get(f"/diaries/{key}/{path}", method)).body for path, method in PATHS.items()]


async def http(ports: Ports, key: str) -> list[Any]:
    browser = Browser(ports.http, MemoryBackend())
    browser.who = ""
    return [
        (await browser.request(method, f"/diaries/{key}/{path}", headers=dict(bearer(EVE)))).body
        for path, method in PATHS.items()
    ]


WAYS: dict[str, Callable[[Ports, str], Awaitable[list[Any]]]] = {
    "single calls": single,
    "a session": session,
    "a session of many users": session_of_many,
    "https": https,
    "a page": lambda ports, key: page(ports.clients.port, key, tls=TRUSTING),
    "the port for http": http,
    "a page of the port for http": lambda ports, key: page(ports.http, key),
}


@pytest.mark.parametrize("way", WAYS)
async def test_a_denied_document_looks_like_a_missing_one(ports: Ports, way: str) -> None:
    closed, missing = [await WAYS[way](ports, key) for key in ("ann", "bob")]
    assert closed == missing
    assert len(closed) == 3
    assert all(re.search("UNKNOWN_DOCUMENT|NOT_FOUND", str(each)) for each in closed), closed
