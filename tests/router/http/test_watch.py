"""Tests for watches over Server-Sent Events: the view, deltas, resumption, and access control."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from cluster.errors import ClusterError, Overloaded, Unavailable
from cluster.examples import market
from cluster.foundation.session.operations import Kind, Operation
from cluster.router.http import watch
from cluster.router.http.watch import SseWatches
from cluster.router.limits import Limits
from tests.router.echo_backend import EchoBackend
from tests.router.http.exchanges import WATCH, watching
from tests.router.http_serving import TIMEOUT_S, Browser, browsing
from tests.router.serving import eventually

SCORES = """
from cluster import Command, Document, Event, Principal, field, on, read

class Rang(Event):
    by: Principal

class Scores(Document):
    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.authority == "acme"

    @read.policy
    def is_ann(self, who: Principal) -> bool:
        return who == "ann@acme"

    total: int = field.public(0)
    secret: int = field.visible(is_ann, 0)

    @on.http("/add")
    def add(self, ctx: Command) -> None:
        self.total += 1

    @on.http("/hide")
    def hide(self, ctx: Command) -> None:
        self.secret += 1

    @on.http("/ring")
    def ring(self, ctx: Command) -> None:
        ctx.emit(Rang(ctx.sender))

    @read.view
    def above(self, least: int = 0) -> bool:
        return self.total > least
"""
COUNTER = """
from cluster import Command, Document, anyone, field, on

class Counter(Document, on_missing="create"):
    gate = anyone
    total: int = field.public(0)

    @on.http("/add")
    def add(self, ctx: Command) -> None:
        self.total += 1
"""
AUCTIONS = Path(market.__file__).read_text()


@pytest.fixture(name="alice")
async def browser_of_a_document() -> AsyncIterator[Browser]:
    async with browsing() as alice:
        alice.backend.deploy("scores", SCORES)
        alice.backend.create("scores", "one", "alice@acme")
        yield alice


async def test_a_document_is_shown_with_its_changes(alice: Browser) -> None:
    async with watching(alice) as stream:
        first = await stream.next()
        assert (first["event"], first["data"]["total"]) == ("view", 0)
        await alice.post("/scores/one/add")
        second = await stream.next()
        assert (second["event"], second["data"][0]) == ("patch", {"op": "replace", "path": "/total", "value": 1})
        await alice.post("/scores/one/hide")
        third = await stream.next()
        assert third.keys() == {"id"}, "a change that she may not see only moves the position"
        await alice.post("/scores/one/ring")
        assert (await stream.next()).keys() == {"id"}
        assert await stream.next() == {"event": "event", "data": {"name": "Rang", "payload": {"by": "alice@acme"}}}
    positions = [tuple(map(int, each["id"].split("."))) for each in (first, second, third)]
    assert positions == sorted(set(positions))


async def test_a_reconnecting_client_gets_the_missed_changes(alice: Browser) -> None:
    alice.backend.deploy("counter", COUNTER)
    async with watching(alice, "/counter/one/-watch") as stream:
        last = (await stream.next())["id"]
    for _ in range(3):
        assert (await alice.post("/counter/one/add")).status == 204
    async with watching(alice, "/counter/one/-watch", last_event_id=last) as stream:
        missed = await stream.next()
        assert (missed["event"], missed["data"]) == ("patch", [{"op": "replace", "path": "/total", "value": 3}])


async def test_views_take_arguments(alice: Browser) -> None:
    await alice.post("/scores/one/add")
    async with watching(alice, WATCH + "?arguments=%7B%22above%22:%7B%22least%22:5%7D%7D") as stream:
        assert (await stream.next())["data"]["above"] is False


async def test_a_forbidden_document_looks_like_a_missing_one(alice: Browser) -> None:
    missing = await alice.get("/scores/two/-watch")
    alice.who = "eve@elsewhere"
    hidden = await alice.get(WATCH)
    assert (missing.status, hidden.status) == (404, 404)
    assert missing.body == hidden.body


async def test_after_an_unknown_position_the_stream_begins_with_the_view(alice: Browser) -> None:
    """Browsers repeat the id of another stream, or from before a restore, for ever."""
    for strange in ("garbage", "1", "1.-2", "9" * 30 + ".1", "9999999999999999.1", "9.1", "1.99"):
        async with watching(alice, last_event_id=strange) as stream:
            assert (await stream.next())["event"] == "view", strange


async def test_an_event_source_follows_a_page_of_an_index(alice: Browser) -> None:
    alice.backend.deploy("auctions", AUCTIONS)
    alice.backend.create("auctions", "b", "alice@acme", b'{"title":"thing"}')
    listed = "/auctions/b/-aggregate/Market/listed?closed=false&limit=2"
    async with watching(alice, listed, accept="text/event-stream") as stream:
        first = await stream.next()
        assert (first["event"], [row["document"] for row in first["data"]["rows"]]) == ("view", ["b"])
        alice.backend.create("auctions", "a", "alice@acme", b'{"title":"other"}')
        for _ in range(10):
            alice.backend.node.pass_time(alice.backend.node.now_ms + 100)
            alice.backend.node.run()
        second = await stream.next()
        assert (second["event"], second["data"][0]["path"]) == ("patch", "/rows/0")
        assert second["data"][0]["value"]["document"] == "a"
    assert len((await alice.get(listed)).json["rows"]) == 2, "others get the page once"
    wrong = await alice.get("/auctions/b/-aggregate/Market/lost", {"accept": "text/event-stream"})
    assert wrong.reason == "INVALID_REQUEST"


async def test_invalid_arguments_are_rejected(alice: Browser) -> None:
    assert (await alice.get(WATCH + "?arguments=garbage")).status == 400


@pytest.mark.parametrize("passing", [Unavailable("no leader\nis known"), Overloaded(retry_after_ms=60_000)])
async def test_an_event_source_gets_the_only_status_after_which_it_reconnects(alice: Browser, passing: ClusterError) -> None:
    alice.backend.failing = [passing] * 2
    told = await alice.get(WATCH, {"accept": "text/event-stream"})
    assert (told.status, told.headers["content-type"]) == (200, "text/event-stream")
    comment, retry, *rest = told.body.decode().split("\n")
    assert comment.startswith(": ")
    assert int(retry.removeprefix("retry: ")) >= max(1_000, passing.retry_after_ms)
    assert rest == ["", ""]
    assert (await alice.get(WATCH)).status >= 429, "other programs read statuses"
    missing = await alice.get("/scores/two/-watch", {"accept": "text/event-stream"})
    assert missing.status == 404, "it would come back for nothing"


async def test_a_client_that_disconnects_before_the_first_response_leaks_nothing(alice: Browser) -> None:
    """While a document has no leader, clients come back every few seconds."""
    alice.backend.mute = True
    _, writer = await asyncio.open_connection("127.0.0.1", alice.port)
    writer.write(f"GET {WATCH} HTTP/1.1\r\nhost: 127.0.0.1:{alice.port}\r\nmoot-principal: {alice.who}\r\n\r\n".encode())
    await eventually(lambda: len(alice.backend.seen) == 1)
    before = alice.backend.closed
    writer.close()
    await eventually(lambda: alice.backend.closed == before + 1)


async def serve_until(shown: asyncio.Event, backend: EchoBackend, send: Any) -> None:
    """Serve a watch of the document until the event."""
    watches = SseWatches(backend, Limits())
    operation = watches.operation("text", "a", "alice@acme", "", "")
    serving = asyncio.ensure_future(watches.serve(operation, asyncio.Event().wait, send, None))  # type: ignore[arg-type]
    await asyncio.wait_for(shown.wait(), TIMEOUT_S)
    watches.leave()
    await serving


async def test_a_change_that_comes_while_a_comment_is_written_is_not_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watch, "KEEP_ALIVE_S", 0.01)
    backend, shown = EchoBackend(), asyncio.Event()
    writer = backend.open(lambda events: None)
    writer.submit([Operation(1, Kind.CREATE.value, "text", "a", "alice@acme", session=b"s", sequence=1)])

    async def send(message: Any) -> None:
        body = message.get("body", b"")
        if body == b":\n\n" and backend.documents["text", "a"].index == 1:
            writer.submit([Operation(2, Kind.SEND.value, "text", "a", "alice@acme", "echo", b"7", b"s", 2)])
            for _ in range(10):
                await asyncio.sleep(0)  # the client is slow, and the change arrives meanwhile
        if b"event: patch" in body:
            shown.set()

    await serve_until(shown, backend, send)


async def test_a_large_view_is_written_in_chunks_with_a_timeout_each() -> None:
    """A slow client may need longer than one timeout for the whole view."""
    backend, shown = EchoBackend(), asyncio.Event()
    writer = backend.open(lambda events: None)
    writer.submit([Operation(1, Kind.CREATE.value, "text", "a", "alice@acme", session=b"s", sequence=1)])
    large = b'"%b"' % (b"x" * 150_000)
    writer.submit([Operation(2, Kind.SEND.value, "text", "a", "alice@acme", "echo", large, b"s", 2)])
    parts: list[bytes] = []

    async def send(message: Any) -> None:
        parts.append(message.get("body", b""))
        if parts[-1].endswith(b"\n\n"):
            shown.set()

    await serve_until(shown, backend, send)
    assert large in b"".join(parts)
    assert max(map(len, parts)) == 64 * 1024


async def test_streams_end_when_the_server_stops() -> None:
    async with browsing() as alice:
        alice.backend.deploy("scores", SCORES)
        alice.backend.create("scores", "one", "alice@acme")
        opening = watching(alice)
        stream = await opening.__aenter__()
        await stream.next()
    with pytest.raises(EOFError):
        await stream.next()
    await opening.__aexit__(None, None, None)
