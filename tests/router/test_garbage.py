"""Tests that closed connections leave no reference cycles.

A node collects only young objects, so cycles would make memory grow with every visitor.
"""

from __future__ import annotations

import gc
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager

import pytest
from grpc import aio

from cluster.router import Limits
from cluster.v1 import documents_pb2 as wire
from tests.router.http_serving import Browser
from tests.router.live_serving import HELLO, session, socket
from tests.router.secure import TRUSTING, serving_securely, token_of
from tests.router.serving import ALICE, EOF, Caller, ask, eventually, operation, serving

A = wire.Document(space="text", key="a")
VISITS = 3


@contextmanager
def collecting() -> Iterator[set[str]]:
    """The classes of the server whose objects are freed by nothing but the garbage collector."""
    found: set[str] = set()
    while gc.collect():
        pass  # a document type that earlier tests have left is given up in one collection, and its modules in the next
    gc.disable()
    try:
        yield found
        gc.set_debug(gc.DEBUG_SAVEALL)
        gc.collect()
        found |= {f"{type(each).__module__}.{type(each).__qualname__}" for each in gc.garbage}
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
        gc.enable()


async def watch_in_a_session(caller: Caller) -> None:
    call = await caller.session()
    await ask(call, [operation(1, "a", watch=wire.Watch()), operation(2, "a", read=wire.Read())])
    call.cancel()


async def close_a_session(caller: Caller) -> None:
    call = await caller.session()
    await ask(call, [operation(1, "a", read=wire.Read())])
    await call.done_writing()
    assert await call.read() is EOF


async def break_a_session(caller: Caller) -> None:
    call = await caller.session()
    await call.write(wire.SessionRequest(operations=[operation(1, "a", read=wire.Read())] * 20_000))
    with pytest.raises(aio.AioRpcError):
        await call.read()


async def ask_once(caller: Caller) -> None:
    await caller.unary("Read", wire.ReadRequest(document=A), wire.ReadResponse)


async def be_refused(caller: Caller) -> None:
    with pytest.raises(aio.AioRpcError):
        await caller.unary("Read", wire.ReadRequest(document=wire.Document(space="text", key="none")), wire.ReadResponse)


async def give_up(caller: Caller) -> None:
    caller.backend.mute = True
    with pytest.raises(aio.AioRpcError, match="DEADLINE_EXCEEDED"):
        await caller.unary("Read", wire.ReadRequest(document=A), wire.ReadResponse, timeout=0.05)


async def watch(caller: Caller) -> None:
    call = caller.watch(wire.WatchRequest(document=A))
    await call.read()
    call.cancel()


async def connect_and_leave(caller: Caller) -> None:
    options = [("grpc.use_local_subchannel_pool", 1)]
    async with aio.insecure_channel(f"127.0.0.1:{caller.port}", options=options) as channel:
        read = channel.unary_unary("/cluster.v1.DocumentService/Read")
        await read(wire.ReadRequest(document=A).SerializeToString(), metadata=ALICE)


async def open_a_page(caller: Caller) -> None:
    async with session(caller.port) as page:
        page.send({"operations": [{"id": 1, "document": {"space": "text", "key": "a"}, "watch": {}}]})
        await page.reply(1)


async def ask_over_http(caller: Caller) -> None:
    assert (await Browser(caller.port, None).get("/-/live")).status == 200


@pytest.mark.parametrize(
    "visit",
    [
        watch_in_a_session,
        close_a_session,
        break_a_session,
        ask_once,
        be_refused,
        give_up,
        watch,
        connect_and_leave,
        open_a_page,
        ask_over_http,
    ],
)
@pytest.mark.slow
async def test_a_disconnected_client_leaves_no_garbage(visit: Callable[[Caller], Awaitable[None]]) -> None:
    async with serving(limits=Limits(grace_ms=10)) as caller:
        await caller.unary("Create", wire.CreateRequest(document=A), wire.CreateResponse)
        server = caller.gateway._server
        streams, connections = set(caller.backend.streams), set(server.connections)
        await visit(caller)  # what is made at the first visit only, and what earlier tests have left, is no garbage of visitors
        await eventually(lambda: caller.backend.streams == streams and server.connections == connections)
        with collecting() as found:
            for _ in range(VISITS):
                await visit(caller)
            await eventually(lambda: caller.backend.streams == streams and server.connections == connections)
        assert not {name for name in found if name.startswith(("cluster.", "uvloop.", "hpack."))}


async def test_a_page_with_a_token_leaves_no_garbage() -> None:
    hello = HELLO | {"metadata": {"authorization": f"Bearer {token_of('ann@staff')}"}}
    async with serving_securely(limits=Limits(grace_ms=10)) as caller:
        streams = set(caller.backend.streams)
        with collecting() as found:
            async with socket(caller.port, tls=TRUSTING, first=hello) as page:
                assert "opened" in await page.message()
            await eventually(lambda: caller.backend.streams == streams)
        assert not {name for name in found if name.startswith("cluster.")}
