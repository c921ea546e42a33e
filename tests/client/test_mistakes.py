"""Tests that common beginner mistakes raise an error that suggests the fix, before anything is sent."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from cluster.client import Client, Document, WrongLoop, connect
from cluster.errors import Applied, ConfigurationInvalid, RejectedError
from tests.client.cluster_of_gateways import Relay, gateways

ALICE = "alice@acme"


async def from_another_loop(use: Callable[[], Awaitable[Any]]) -> Exception:
    """The error of a coroutine that runs in a loop and thread of its own."""

    async def run() -> None:
        await asyncio.wait_for(use(), 20)

    with pytest.raises(RuntimeError) as raised:
        await asyncio.to_thread(asyncio.run, run())
    return raised.value


async def listed(client: Client) -> list[Any]:
    return [each async for each in client.list("text")]


@pytest.mark.parametrize(
    "use",
    [
        lambda client, document: document.send("echo", b"1"),
        lambda client, document: document.add("plays"),
        lambda client, document: document.delete(),
        lambda client, document: document.read(),
        lambda client, document: client.create("text", "b"),
        lambda client, document: client.answer("text", "a", "1", 1),
        lambda client, document: client.aggregate("text", "all"),
        lambda client, document: client.admin("DeploySpace", space="text"),
        lambda client, document: listed(client),
        lambda client, document: anext(document.watch()),
        lambda client, document: document.edit_text("last").__aenter__(),
        lambda client, document: anext(aiter(client.asks("text"))),
    ],
    ids=["send", "add", "delete", "read", "create", "answer", "aggregate", "admin", "list", "watch", "edit", "asks"],
)
async def test_a_client_refuses_to_be_used_from_another_event_loop(use: Callable[[Client, Document], Awaitable[Any]]) -> None:
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        document = client.document("text", "a")
        created = await document.create()
        before = cluster.backend.submitted, len(cluster.backend.admin_calls)

        async def inside() -> Any:
            return await use(client, document)

        error = await from_another_loop(inside)
        assert isinstance(error, WrongLoop)
        assert isinstance(error, RejectedError)
        assert (error.applied, "run_coroutine_threadsafe" in error.message) == (Applied.NO, True)
        assert (cluster.backend.submitted, len(cluster.backend.admin_calls)) == before
        assert (await document.read()).position == created.position, "the document is as it was"


async def test_a_client_refuses_to_be_used_from_a_thread_without_a_loop() -> None:
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        document = client.document("text", "a")
        await document.create()
        watch = document.watch()
        await anext(watch)
        for use in (lambda: document.send_nowait("echo"), lambda: watch.show({}), lambda: watch.present(None), watch.close):
            with pytest.raises(WrongLoop):
                await asyncio.to_thread(use)
        assert (await document.read()).value["count"] == 0
        assert (await document.send("echo", b"1")).position == (await anext(watch)).position


async def test_a_response_is_awaited_in_the_loop_that_sent_the_message() -> None:
    async with (
        gateways() as cluster,
        Relay(cluster.addresses[0]) as relay,
        connect(relay.address, principal=ALICE) as client,
    ):
        await client.create("text", "a")
        relay.hang()  # one that has come may be read anywhere
        pending = client.send_nowait("text", "a", "echo", b"1")

        async def wait() -> None:
            await pending

        error = await from_another_loop(wait)
        assert isinstance(error, WrongLoop)
        assert (error.applied, "must be awaited" in error.message) == (Applied.UNKNOWN, True)
        relay.go_on()
        assert (await pending).value == 1


def test_a_client_may_be_used_between_two_runs_of_its_loop() -> None:
    """So do notebooks and tests that run a loop by hand."""
    loop = asyncio.new_event_loop()
    serving = gateways()
    cluster = loop.run_until_complete(serving.__aenter__())
    opening = connect(cluster.addresses[0], principal=ALICE)
    client = loop.run_until_complete(opening.__aenter__())
    loop.run_until_complete(client.create("text", "a"))
    pending = client.send_nowait("text", "a", "echo", b"1")

    async def wait() -> int:
        return (await pending).position.index

    assert loop.run_until_complete(wait()) == 2
    loop.run_until_complete(opening.__aexit__(None, None, None))
    loop.run_until_complete(serving.__aexit__(None, None, None))
    loop.close()


async def test_a_client_not_opened_with_async_with_raises_an_error() -> None:
    with pytest.raises(TypeError, match="write `async with connect"):
        await connect("127.0.0.1:1", principal=ALICE)
    with pytest.raises(TypeError, match="write `async with connect"), connect("127.0.0.1:1", principal=ALICE):
        pass


@pytest.mark.parametrize(
    ("address", "wanted"),
    [
        ("http://127.0.0.1:7400", "127.0.0.1:7400"),
        ("HTTPS://ann:secret@db.example:7400/", "db.example:7400"),
        ("https://db.example", "db.example:PORT"),
        ("ws://[::1]:7400/-/session", "[::1]:7400"),
        ("127.0.0.1:7400/chat/lobby", "127.0.0.1:7400"),
        ("localhost/chat", "localhost:PORT"),
    ],
)
def test_a_page_url_is_rejected_with_the_correct_address(address: str, wanted: str) -> None:
    with pytest.raises(ConfigurationInvalid, match="write") as raised:
        connect(address, principal=ALICE)
    assert repr(wanted) in raised.value.message
    assert "secret" not in repr(raised.value)


@pytest.mark.parametrize(
    "address", ["db.example:7400", "db.example", "[::1]:7400", "dns:///db.example:7400", "ipv4:10.0.0.1:7400"]
)
def test_every_address_that_grpc_understands_is_accepted(address: str) -> None:
    connect(address, principal=ALICE)
