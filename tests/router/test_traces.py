"""Tests that a gateway passes each operation's trace context to its node, whichever protocol carried it."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.router.sessions.session import Dependencies
from cluster.v1 import documents_pb2 as wire
from tests.router.echo_backend import EchoStream
from tests.router.http.secure_browser import SecureBrowser, opened_to
from tests.router.http_serving import MemoryBackend, MemoryStream
from tests.router.public_album import album
from tests.router.secure import identity, serving_securely
from tests.router.serving import ALICE, Caller, ask, operation

PARENT = f"00-{'11' * 16}-{'22' * 8}-01"


@pytest.fixture
def followed(monkeypatch: pytest.MonkeyPatch) -> list[Any]:
    """What the node is told, with what is submitted after it."""
    told: list[Any] = []
    submit = EchoStream.submit

    def submitted(stream: EchoStream, operations: list[Any]) -> None:
        told.append([each.id for each in operations])
        submit(stream, operations)

    monkeypatch.setattr(EchoStream, "follow", lambda stream, parents: told.append(dict(parents)))
    monkeypatch.setattr(EchoStream, "submit", submitted)
    return told


async def test_a_session_names_the_traces_of_some_operations(followed: list[Any], caller: Caller) -> None:
    call = await caller.session()
    await ask(call, [operation(1, "a", 1, create=wire.Create())])
    writes = [operation(number, "a", number, send=("echo", b"1")) for number in (2, 3)]
    await call.write(wire.SessionRequest(operations=writes, traces=[wire.Trace(operation=3, parent=PARENT)]))
    await call.read()
    assert followed == [[1], {3: PARENT}, [2, 3]]


async def test_a_single_call_has_its_trace_in_the_metadata(followed: list[Any], caller: Caller) -> None:
    document = wire.Document(space="notes", key="a")
    traced = (*ALICE, ("traceparent", PARENT))
    await caller.unary("Create", wire.CreateRequest(document=document), wire.CreateResponse, metadata=traced)
    await caller.unary("Read", wire.ReadRequest(document=document), wire.ReadResponse)
    assert followed == [{1: PARENT}, [1], [2]]


async def test_anonymous_callers_do_not_control_tracing(monkeypatch: pytest.MonkeyPatch) -> None:
    told: list[str] = []
    monkeypatch.setattr(MemoryStream, "follow", lambda stream, parents: told.extend(parents.values()))
    backend, known = MemoryBackend(), opened_to("album")
    backend.deploy("album", album())
    checking = identity(lambda: known)
    around = Dependencies(has_page=lambda space: True)
    async with serving_securely(backend, identity=checking, access=lambda: known, dependencies=lambda: around) as caller:
        browser = SecureBrowser(caller.port)
        browser.who = ""
        assert (await browser.get("/album/none/", traceparent=PARENT)).status == 200
        assert (await browser.get("/album/none/feed", traceparent=PARENT)).status == 404
        assert told == []
        browser.who = "alice@staff"
        await browser.get("/album/none/feed", traceparent=PARENT)
        assert told == [PARENT]
