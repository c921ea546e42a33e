"""Tests that a page keeps its session across a brief disconnection, as when a phone switches networks."""

from __future__ import annotations

import asyncio
from contextlib import AbstractAsyncContextManager
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.foundation.access import Authority, Issuer
from cluster.foundation.session.operations import Kind
from cluster.router.auth.identity import Caller as Proven
from cluster.router.auth.token_identity import TokenIdentity
from cluster.router.http import websocket_sessions
from cluster.router.limits import Limits
from cluster.router.sessions.session import Dependencies, Session
from cluster.v1 import documents_pb2 as wire
from tests.router.echo_backend import EchoBackend
from tests.router.http.exchanges import asked
from tests.router.live_serving import CLOSE, HELLO, Socket, socket
from tests.router.secure import ACCESS, TRUSTING, identity, serving_securely, token_of
from tests.router.serving import NOW_MS, OTHER_SESSION, SESSION, Caller, eventually, operation, serving

COMES_BACK: dict[str, Any] = {**HELLO, "open": {"session": SESSION.hex(), "resumes": True}}
GRACE = Limits(grace_ms=60_000)


def back(caller: Caller, watch: int, index: int = 0, **more: Any) -> AbstractAsyncContextManager[Socket]:
    """The page opens its session again, and its watch where it was."""
    place = {"resume_after": {"epoch": 1, "index": index}} if index else {}
    return socket(caller.port, first={**COMES_BACK, **asked(watch, watch=place), **more})


async def looking(page: Socket) -> None:
    """Create a document and watch it, as operations 1 and 2."""
    assert "opened" in await page.message()
    page.send(asked(1, sequence=1, create={}))
    page.send(asked(2, watch={}))
    assert (await page.reply(2))["payload"] == "alice@acme#2"


async def say(page: Socket, number: int) -> None:
    page.send(asked(10 + number, sequence=number, send={"channel": "echo", "payload": number}))
    await page.reply(10 + number)


async def deltas(page: Socket, until: int) -> list[Any]:
    """All deltas up to this position."""
    found: list[Any] = []
    while not found or found[-1]["position"]["index"] < until:
        found += [event["delta"] for event in (await page.message()).get("events", ()) if "delta" in event]
    return found


def watches_begun(caller: Caller) -> list[tuple[int, int]]:
    """The watches that the backend was asked to open, and after which position."""
    return [(each.id, each.index) for each in caller.backend.seen if each.kind == Kind.WATCH]


def kept(caller: Caller) -> list[Any]:
    """The connections whose clients may come back."""
    return list(caller.gateway._http._protocols.live._resumable.values())  # type: ignore[union-attr]


async def lose(caller: Caller, page: Socket) -> None:
    """Break the socket, until the gateway knows."""
    page.writer.transport.abort()
    await eventually(lambda: all(connection._over for connection in kept(caller)))


@pytest.mark.parametrize("known", [True, False], ids=["the gateway knows", "nobody knows"])
async def test_a_lost_socket_keeps_its_session_open_for_a_grace_period(known: bool) -> None:
    """A network that is gone closes no connection: mostly the client is back before the gateway misses it."""
    async with (
        serving(limits=GRACE) as caller,
        socket(caller.port, first=COMES_BACK) as page,
        socket(caller.port, first=HELLO) as other,
    ):
        await looking(page)
        streams = set(caller.backend.streams)
        if known:
            await lose(caller, page)
        assert "opened" in await other.message()
        for number in (2, 3):
            await say(other, number)
        async with back(caller, 2, 1) as again:
            assert "opened" in await again.message()
            missed = await deltas(again, 3)
            assert [(delta["base"]["index"], "view" in delta) for delta in missed] == [(1, False), (2, False)]
            assert set(caller.backend.streams) == streams, "for the document it was never away"
            await say(other, 4)
            assert [delta["base"]["index"] for delta in await deltas(again, 4)] == [3]
            if not known:
                assert "another connection" in (await page.refusal())["message"]
    assert watches_begun(caller) == [(2, -1), (2, 1)]


async def test_responses_for_a_lost_socket_are_not_sent_to_its_successor() -> None:
    """Answers, deltas before the watch is opened again, and the end of a watch that is not."""
    async with serving(limits=GRACE) as caller, socket(caller.port, first=COMES_BACK) as page:
        await looking(page)
        page.send(asked(3, watch={}))
        await page.reply(3)
        caller.backend.mute = True
        page.send(asked(4, read={}))
        await eventually(lambda: caller.backend.seen[-1].id == 4)
        (stream,) = [stream for stream in caller.backend.streams if stream.watches]
        async with socket(caller.port, first=COMES_BACK) as again:
            assert "opened" in await again.message()
            caller.backend.mute = False
            caller.backend.run(stream, caller.backend.seen[-1])
            async with socket(
                caller.port, first={**HELLO, **asked(9, sequence=2, send={"channel": "echo", "payload": 1})}
            ) as other:
                await other.reply(9)
            again.send(asked(2, watch={"resume_after": {"epoch": 1, "index": 1}}))
            (event, *more) = (await again.message())["events"]
            assert event["reply"]["id"] == 2, "nothing came before"
            assert [each["delta"]["base"]["index"] for each in more] == [1]
            (connection,) = kept(caller)
            connection._session.end_left(connection._session.left)  # the time to open it again is over
            assert list(stream.watches) == [2]
            again.send({"operations": [{"id": 3, "unwatch": {}}]})
            assert await again.reply(3), "it is over, and whoever asks is told so"


@pytest.mark.parametrize(("code", "left"), [(1001, 1), (4001, 2)])
async def test_a_goodbye_ends_the_session_immediately_unless_it_announces_a_reconnect(code: int, left: int) -> None:
    async with serving(limits=GRACE) as caller:
        async with socket(caller.port, first=COMES_BACK) as page:
            await looking(page)
            page.frame(code.to_bytes(2), CLOSE)
            await page.ended()
        await eventually(lambda: all(connection._over for connection in kept(caller)))
        assert len(caller.backend.streams) == left


async def test_a_client_holds_its_slot_until_the_grace_period_expires() -> None:
    async with serving(limits=Limits(grace_ms=60_000, principal_streams_max=1)) as caller:
        async with socket(caller.port, first=COMES_BACK) as page:
            await looking(page)
            await lose(caller, page)
        async with socket(caller.port, first=HELLO) as stranger:
            assert (await stranger.refusal())["details"]["bound"] == "principal_streams_max"
        async with back(caller, 2) as again:
            assert "opened" in await again.message(), "its own place is free for it"
            await lose(caller, again)
        (connection,) = kept(caller)
        connection._abandon()
        assert len(caller.backend.streams) == 1
        async with socket(caller.port, first=HELLO) as stranger:
            assert "opened" in await stranger.message()


async def test_the_grace_periods_for_reconnecting_and_reopening_watches_expire() -> None:
    async with serving(limits=Limits(grace_ms=50)) as caller, socket(caller.port, first=COMES_BACK) as page:
        await looking(page)
        async with socket(caller.port, first=COMES_BACK) as again:
            assert "opened" in await again.message()
            await eventually(lambda: not any(stream.watches for stream in caller.backend.streams))
            assert len(caller.backend.streams) == 2
            again.writer.transport.abort()
            await eventually(lambda: len(caller.backend.streams) == 1)


async def test_another_principal_with_the_session_id_is_rejected_and_changes_nothing() -> None:
    async with serving(limits=GRACE) as caller, socket(caller.port, first=COMES_BACK) as page:
        await looking(page)
        streams = set(caller.backend.streams)
        for lost in (False, True):
            if lost:
                await lose(caller, page)
            async with back(caller, 2, metadata={"moot-principal": "eve@acme"}) as eve:
                refused = await eve.refusal()
                assert (refused["reason"], refused["applied"]) == ("PERMISSION_DENIED", "no")
                assert "alice" not in refused["message"]
            assert set(caller.backend.streams) == streams
        async with back(caller, 2, 1) as again:
            assert "opened" in await again.message()
            assert (await again.reply(2))["payload"] == "alice@acme#2"


async def test_a_page_whose_token_expires_reconnects_with_a_newer_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(TokenIdentity, "seconds_left", lambda *_: 60.0)
    first = {**COMES_BACK, "metadata": {"authorization": f"Bearer {token_of('ann@staff')}"}}
    async with serving_securely() as caller:
        async with socket(caller.port, tls=TRUSTING, first=first) as page:
            assert "opened" in await page.message()
            page.send(asked(1, sequence=1, create={}))
            page.send(asked(2, watch={}))
            await page.reply(2)
            streams = set(caller.backend.streams)
            (connection,) = kept(caller)
            connection._proof._expire()
            assert (await page.refusal())["reason"] == "TOKEN_EXPIRED"
        async with socket(caller.port, tls=TRUSTING, first={**first, **asked(2, watch={})}) as page:
            assert (await page.reply(2))["payload"] == "ann@staff#2"
            assert set(caller.backend.streams) == streams


async def test_a_page_continues_in_a_new_session_when_its_user_gains_access_to_other_spaces() -> None:
    known = ACCESS
    checking = identity(lambda: known)
    first = {**COMES_BACK, "metadata": {"authorization": f"Bearer {token_of('ann@staff')}"}}
    async with serving_securely(limits=GRACE, identity=checking) as caller:
        async with socket(caller.port, tls=TRUSTING, first=first) as page:
            assert "opened" in await page.message()
            limited = Authority("staff", "n1@node", 0, Issuer("https://login.example", "chat", (), spaces=("text",)))
            known = replace(ACCESS, authorities=(limited,))
            checking.learn()
            assert (await page.refusal())["retryable"]
        await eventually(lambda: not kept(caller))
        async with socket(caller.port, tls=TRUSTING, first=first) as page:
            assert "opened" in await page.message()


async def test_each_disconnect_restarts_the_grace_period_for_reopening_watches() -> None:
    backend = EchoBackend()
    session = Session(backend, Limits(), Proven("alice@acme"), lambda: NOW_MS)

    def connect(*operations: wire.Operation) -> set[int]:
        first = wire.SessionRequest(open=wire.Open(session=SESSION), operations=operations)
        session.open(first, Dependencies(), lambda: None, lambda error: None)
        session.take(first)
        return session.left

    def watch(identifier: int) -> wire.Operation:
        return operation(identifier, watch=wire.Watch())

    connect(operation(1, sequence=1, create=wire.Create()), watch(2), watch(3))
    first = connect()
    session.handle_disconnect()  # before the page could open anything
    session.end_left(first)
    second = connect(watch(2))
    session.end_left(first)
    (stream,) = backend.streams
    assert list(stream.watches) == [2, 3]
    session.end_left(second)
    assert list(stream.watches) == [2]


async def test_a_gateway_that_stops_keeps_the_watches_of_a_page_that_moves_to_another() -> None:
    async with serving(limits=GRACE) as caller, socket(caller.port, first=COMES_BACK) as page:
        await looking(page)
        stopping = asyncio.create_task(caller.gateway.stop(grace_ms=2_000))
        assert "goaway" in await page.message()
        page.frame((4001).to_bytes(2), CLOSE)
        await stopping
        assert [list(stream.watches) for stream in caller.backend.streams] == [[2]]


async def test_a_stopping_gateway_does_not_wait_for_reconnects() -> None:
    async with serving(limits=GRACE) as caller:
        async with socket(caller.port, first=COMES_BACK) as lost, socket(caller.port) as page:
            await looking(lost)
            await lose(caller, lost)
            page.send({**COMES_BACK, "open": {"session": OTHER_SESSION.hex(), "resumes": True}})
            assert "opened" in await page.message()
            assert len(caller.backend.streams) == 3
            stopping = asyncio.create_task(caller.gateway.stop(grace_ms=2_000))
            assert "goaway" in await page.message()
            assert len(caller.backend.streams) == 2
            page.writer.transport.abort()
            await stopping
        assert not caller.backend.streams


async def test_a_dead_socket_is_detected_by_pings_and_gets_no_grace_period() -> None:
    async with serving(limits=GRACE) as caller, socket(caller.port, first=COMES_BACK) as page:
        await looking(page)
        (connection,) = kept(caller)
        for _ in range(2):
            assert len(caller.backend.streams) == 2
            connection._ping()
        assert len(caller.backend.streams) == 1


async def test_a_watch_that_cannot_be_reopened_unchanged_ends() -> None:
    async with serving(limits=GRACE) as caller, socket(caller.port, first=COMES_BACK) as page:
        await looking(page)
        elsewhere = {"operations": [{"id": 2, "document": {"space": "text", "key": "b"}, "watch": {}}]}
        async with socket(caller.port, first={**COMES_BACK, **elsewhere}) as again:
            assert (await again.reply(2))["error"]["reason"] == "INVALID_REQUEST"
            assert not any(stream.watches for stream in caller.backend.streams)


async def test_a_socket_that_ignores_its_close_frame_ends_even_if_its_page_reconnected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(websocket_sessions, "MOVING_S", 0.0)
    monkeypatch.setattr(websocket_sessions, "CLOSING_S", 0.5)
    async with serving(limits=GRACE) as caller, socket(caller.port, first=COMES_BACK) as page:
        await looking(page)
        (old,) = kept(caller)
        old.send_on("127.0.0.1:1")
        await eventually(lambda: old._over)
        async with back(caller, 2) as again:
            assert "opened" in await again.message()
            await eventually(old._transport.is_closing)
            await say(again, 2)
