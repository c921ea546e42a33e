"""Tests that the HTTP fast path, which bypasses ASGI, returns identical responses and enforces all limits."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Any

import h2.config
import h2.connection
import h2.events
import h11
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from cluster.documents.deploy.bundle import Bundle
from cluster.errors import NotLeader, Overloaded
from cluster.router import http_server, http_service
from cluster.router.auth import audit
from cluster.router.http import app, fast_path
from cluster.router.http.fast_parser import whole_request
from cluster.router.http.fast_path import FastPathHandler
from cluster.router.http.guard import Guard
from cluster.router.limits import Limits
from cluster.router.server import Gateway
from cluster.router.sessions.unary import UnaryCalls
from tests.leaks.check import running
from tests.router.http.exchanges import FILES, JSON, NOTE
from tests.router.http.secure_browser import SecureBrowser, opened_to
from tests.router.http_serving import NOW_MS, TIMEOUT_S, Browser, MemoryBackend
from tests.router.secure import SIGNER, identity, serving_securely, token_of
from tests.router.serving import eventually
from tests.router.shared_port import SOURCE

Asked = tuple[str, str, bytes, dict[str, str]]

DIRECT: list[Asked] = [
    ("GET", "/notes/one/", b"", {}),
    ("GET", "/notes/one", b"", {}),
    ("GET", "/notes/one/?as=bob@acme", b"", {}),
    ("GET", "/notes/one/echo/41/a%20%C3%A9?b=2&a=%3D", b"", {"accept": "text/plain", "cookie": "a=b"}),
    ("GET", "/notes/one/echo/x/y", b"", {}),
    ("GET", "/notes/one/static/page.css", b"", {"if-none-match": "*"}),
    ("GET", "/notes/one/static/page.css", b"", {"range": "bytes=2-4"}),
    ("GET", "/notes/one/static/large.txt", b"", {}),
    ("GET", "/notes/one/bug", b"", {}),
    ("GET", "/notes/one/closed", b"", {}),
    ("GET", "/notes/two/", b"", {}),
    ("GET", "/notes/one/%ff", b"", {}),
    ("GET", "/notes", b"", {}),
    ("GET", "/notes/one/", b"", {"moot-principal": "nobody"}),
    ("GET", "/notes/one/echo/1/x", b"", {"accept": "x" * 3000}),
    ("POST", "/notes/one/notes", NOTE, JSON),
    ("POST", "/notes/one/notes", NOTE, {**JSON, "idempotency-key": "k"}),
    ("POST", "/notes/one/notes", NOTE, {**JSON, "idempotency-key": "k"}),
    ("POST", "/notes/one/notes", b'{"text":"other"}', {**JSON, "idempotency-key": "k"}),
    ("POST", "/notes/one/notes", NOTE, JSON),
    ("POST", "/notes/one/notes", NOTE, JSON),
    ("POST", "/notes/one/notes", b"no note", JSON),
    ("POST", "/notes/one/raw", b"\x00\xff", {"content-type": "image/png; x=y"}),
    ("POST", "/notes/one/raw", b"x", {"content-type": "garbage"}),
    ("POST", "/notes/one/broken", b"x", {}),
    ("POST", "/notes/one/closed", b"x", {}),
    ("POST", "/notes/one/", b"x", {}),
    ("POST", "/notes/two/notes", NOTE, JSON),
    ("POST", "/notes/one/-add/stars", b"x", {}),
    ("DELETE", "/notes/one/notes", b"", {}),
    ("PUT", "/notes/one/notes", b"", {}),
]
OTHERS: list[Asked] = [
    ("HEAD", "/notes/one/", b"", {}),
    ("OPTIONS", "/notes/one/notes", b"", {"webhook-request-origin": "a.example"}),
    ("BREW", "/notes/one/notes", b"", {}),
    ("GET", "/-/live", b"", {"host": "elsewhere"}),
    ("GET", "/-/moot.d.ts", b"", {}),
    ("GET", "/-/session", b"", {}),
    ("GET", "/favicon.ico", b"", {}),
    ("GET", "/notes/two/-watch", b"", {}),
    ("GET", "/notes/one/", b"", {"host": "evil.example"}),
    ("POST", "/notes/one/notes", NOTE, {**JSON, "origin": "http://evil.example"}),
]
CHANGES = re.compile(rb"date: [^\r]+|\"error_id\": \"\w+\"|127.0.0.1:\d+")
"""What two gateways never say alike."""


@asynccontextmanager
async def serving(limits: Limits | None = None) -> AsyncIterator[Browser]:
    backend = MemoryBackend()
    backend.deploy("notes", Bundle("notes", tuple(sorted((*FILES, ("notes/static/large.txt", b"x" * 150_000))))))
    backend.create("notes", "one", "alice@acme")
    gateway = Gateway(backend, clock_ms=lambda: NOW_MS, limits=limits)
    async with running(gateway) as port:
        browser = Browser(port, backend)
        await browser.get("/-/live")  # HTTP has been loaded now
        yield browser


def written(browser: Browser, asked: Asked, connection: str = "keep-alive") -> bytes:
    method, path, body, more = asked
    headers = {"host": f"127.0.0.1:{browser.port}", "moot-principal": "alice@acme", "connection": connection, **more}
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    return f"{method} {path} HTTP/1.1\r\n{lines}content-length: {len(body)}\r\n\r\n".encode() + body


async def read_answer(reader: asyncio.StreamReader, *, has_body: bool = True) -> bytes:
    head = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), TIMEOUT_S)
    size = re.search(rb"content-length: (\d+)", head)
    return head + (await reader.readexactly(int(size[1])) if size and has_body else b"")


async def over_http1(browser: Browser, asked: Asked) -> bytes:
    """Everything that comes back over a connection that stays open, and then over one that the client wants closed."""
    answers = b""
    for connection in ("keep-alive", "close"):
        reader, writer = await asyncio.open_connection("127.0.0.1", browser.port)
        writer.write(written(browser, asked, connection))
        answers += await read_answer(reader, has_body=asked[0] != "HEAD")
        if connection == "close":
            answers += await asyncio.wait_for(reader.read(), TIMEOUT_S)
        writer.close()
    return answers


async def over_http2(browser: Browser, asked: Asked) -> bytes:
    method, path, body, more = asked
    client = h2.connection.H2Connection(h2.config.H2Configuration(client_side=True, header_encoding=None))
    client.initiate_connection()
    host = more.get("host", f"127.0.0.1:{browser.port}")
    headers = {"moot-principal": "alice@acme", **{name: value for name, value in more.items() if name != "host"}}
    named = [(":method", method), (":scheme", "http"), (":path", path), (":authority", host), *headers.items()]
    client.send_headers(1, named, end_stream=not body)
    if body:
        client.send_data(1, body, end_stream=True)
    reader, writer = await asyncio.open_connection("127.0.0.1", browser.port)
    writer.write(client.data_to_send())
    answer = b""
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            for event in client.receive_data(await reader.read(65_536)):
                if isinstance(event, h2.events.ResponseReceived):
                    answer += b"".join(b"%b: %b\r\n" % header for header in event.headers)
                elif isinstance(event, h2.events.DataReceived):
                    answer += event.data
                    client.acknowledge_received_data(event.flow_controlled_length, 1)
                elif isinstance(event, h2.events.StreamEnded):
                    writer.close()
                    return answer
            writer.write(client.data_to_send())


@pytest.mark.parametrize("ask", [over_http1, over_http2])
async def test_no_response_to_head_has_a_body(ask: Callable[[Browser, Asked], Any]) -> None:
    async with serving() as browser:
        for path in ("/notes/one/", "/notes/one/missing", "/-/moot.js", "/-/live"):
            for headers in ({}, {"host": "other.example"}):
                assert (await ask(browser, ("HEAD", path, b"", headers))).endswith(b"\r\n"), (path, headers)


@pytest.mark.slow
@pytest.mark.parametrize("ask", [over_http1, over_http2])
async def test_a_direct_response_equals_that_of_the_application(
    ask: Callable[[Browser, Asked], Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    asgi: list[str] = []
    guarded = Guard.__call__

    async def watched(self: Guard, scope: Any, receive: Any, send: Any) -> None:
        asgi.append(scope["raw_path"])
        await guarded(self, scope, receive, send)

    monkeypatch.setattr(Guard, "__call__", watched)
    answers = []
    for _ in range(2):
        async with serving() as browser:
            answers.append([CHANGES.sub(b"", await ask(browser, asked)) for asked in DIRECT])
            direct = not asgi
            answers[-1] += [CHANGES.sub(b"", await ask(browser, asked)) for asked in OTHERS]
        assert direct == (len(answers) == 1)
        monkeypatch.setattr(FastPathHandler, "start", lambda *_: False)
    for asked, one, other in zip(DIRECT + OTHERS, *answers, strict=True):
        assert one == other, asked


@pytest.mark.slow
async def test_a_secure_gateway_answers_the_same_and_its_audit_log_has_the_same_lines(monkeypatch: pytest.MonkeyPatch) -> None:
    access = opened_to("open")
    asked: list[tuple[str, str, dict[str, str]]] = [
        ("alice@staff", "/pages/a/", {}),
        ("", "/pages/a/", {}),
        ("", "/open/a/", {}),
        ("", "/open/a/", {"origin": "https://evil.example"}),
        ("", "/pages/a/", {"authorization": "Bearer x"}),
        ("", "/pages/a/", {"authorization": f"Bearer {token_of('alice@staff', -1000)}"}),
        ("", "/pages/a/", {"authorization": f"Bearer {SIGNER.create('alice@staff', 60, int(time.time()), ('open',))}"}),
        ("alice@staff", "/pages/a/", {"moot-principal": "bob@acme"}),
        ("alice@staff", "/pages/a/?as=bob@acme", {}),
        ("alice@staff", "/pages/b/", {}),
        ("alice@staff", "/Pages/a/", {}),
    ]
    answers = []
    for _ in range(2):
        lines: list[tuple[str, ...]] = []
        monkeypatch.setattr(audit, "_write", lambda *line, lines=lines: lines.append(line))
        for name in ("_LOOKS", "_REFUSALS_SEEN"):
            monkeypatch.setattr(audit, name, audit.RecentEvents())
        for name in ("_FAILED", "_REFUSED"):
            monkeypatch.setattr(audit, name, audit.AuditRateLimit(1000))
        backend = MemoryBackend()
        for space in ("pages", "open"):
            backend.deploy(space, SOURCE)
            backend.create(space, "a", "alice@staff")
        checking = identity(lambda: access)
        async with serving_securely(backend, identity=checking, access=lambda: access) as caller:
            browser = SecureBrowser(caller.port)
            await browser.get("/-/live")
            for who, path, headers in asked:
                browser.who = who
                for method in ("GET", "DELETE"):
                    await browser.get(path, method, **headers)
                    answers.append(CHANGES.sub(b"", browser.received))
        answers.append(lines)  # type: ignore[arg-type]
        monkeypatch.setattr(FastPathHandler, "start", lambda *_: False)
    half = len(answers) // 2
    assert answers[:half] == answers[half:]
    assert len(answers[-1]) > 5


async def test_a_first_attempt_that_fails_is_repeated_within_the_time_of_the_request() -> None:
    async with serving(Limits(unary_timeout_ms=200)) as browser:
        backend, ask = browser.backend, ("POST", "/notes/one/raw", b"x", {})
        for send in (over_http1, over_http2):
            backend.failing = [NotLeader("not here"), NotLeader("nor here")]
            assert b"1  alice@acme" in await send(browser, ask)
            backend.failing = [Overloaded("full", retry_after_ms=2500)] * 2
            assert b'"OVERLOADED"' in await send(browser, ask)
        backend.mute = True
        for send in (over_http1, over_http2):
            assert b'"OUTCOME_UNKNOWN"' in await send(browser, ask)


async def test_pipelined_requests_are_answered_in_order(monkeypatch: pytest.MonkeyPatch) -> None:
    """Clients may send the next requests early. Answers keep their order."""
    heard: list[bytes] = []
    hear = http_server.Connection.data_received

    def listening(self: http_server.Connection, data: bytes) -> None:
        heard.append(data)
        hear(self, data)

    async with serving(Limits(unary_timeout_ms=300)) as browser:
        monkeypatch.setattr(http_server.Connection, "data_received", listening)
        browser.backend.mute = True
        reader, writer = await asyncio.open_connection("127.0.0.1", browser.port)
        first, *others = [written(browser, ("GET", f"/notes/one/echo/{number}/x", b"", {})) for number in range(4)]
        writer.write(first)
        await eventually(lambda: len(heard) == 1)
        writer.write(b"".join(others))
        await eventually(lambda: len(heard) == 2)
        browser.backend.mute = False
        assert b"503 Service Unavailable" in await read_answer(reader)
        for number in (1, 2, 3):
            assert b"%d|x|" % (number + 1) in await read_answer(reader)
        writer.close()


async def test_a_malformed_pipelined_request_ends_only_its_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    """The request is parsed in the node's turn that sends the previous answer, and uvicorn raises an error for it."""
    heard: list[bytes] = []
    hear = http_server.Connection.data_received
    raised: list[object] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: raised.append(context.get("exception")))

    def listening(self: http_server.Connection, data: bytes) -> None:
        heard.append(data)
        hear(self, data)

    async with serving() as browser:
        monkeypatch.setattr(http_server.Connection, "data_received", listening)
        held: list[Callable[[], None]] = []
        monkeypatch.setattr(UnaryCalls, "_submit", lambda calls, submit=UnaryCalls._submit: held.append(lambda: submit(calls)))
        reader, writer = await asyncio.open_connection("127.0.0.1", browser.port)
        writer.write(written(browser, ("GET", "/notes/one/", b"", {})))
        await eventually(lambda: bool(held))
        writer.write(b"HEAD / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\nno chunk\r\n")
        await eventually(lambda: len(heard) == 2)
        held.pop()()
        assert b"200 OK" in await read_answer(reader)
        assert raised == []
        await asyncio.wait_for(reader.read(), TIMEOUT_S)
        writer.close()


@pytest.mark.parametrize("leaves", [True, False])
async def test_a_stopping_gateway_responds_and_closes_the_connection(leaves: bool) -> None:
    """leaves: the client has left before its answer came, and nobody minds."""
    async with serving(Limits(unary_timeout_ms=200)) as browser:
        browser.backend.mute = True
        before = len(browser.backend.seen)
        reader, writer = await asyncio.open_connection("127.0.0.1", browser.port)
        writer.write(written(browser, ("GET", "/notes/one/", b"", {})))
        await eventually(lambda: len(browser.backend.seen) > before)
        if leaves:
            writer.close()
    if not leaves:
        assert b"503 Service Unavailable" in await read_answer(reader)
        assert await asyncio.wait_for(reader.read(), TIMEOUT_S) == b""
        writer.close()


async def test_a_header_cannot_inject_other_headers(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    async with serving() as browser:
        for value in (b"now\r\nset-cookie: a=b", b"now\nset-cookie: a=b", b"now\rset-cookie: a=b"):
            monkeypatch.setattr(fast_path, "date", lambda value=value: value)
            reader, writer = await asyncio.open_connection("127.0.0.1", browser.port)
            writer.write(written(browser, ("GET", "/notes/one/", b"", {})))
            assert await asyncio.wait_for(reader.read(), TIMEOUT_S) == b""
            writer.close()
    assert caplog.text.count("cannot send a response") == 3


async def test_a_connection_without_further_requests_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_server, "KEEP_ALIVE_S", 0.1)
    async with serving() as browser:
        reader, writer = await asyncio.open_connection("127.0.0.1", browser.port)
        for _ in range(3):
            writer.write(written(browser, ("GET", "/notes/one/", b"", {})))
            await read_answer(reader)
        assert await asyncio.wait_for(reader.read(), TIMEOUT_S) == b""
        writer.close()


async def test_an_unfinished_head_closes_its_connection_even_after_a_direct_response(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(http_server, "HEAD_TIMEOUT_MS", 100)
    async with serving() as browser:
        reader, writer = await asyncio.open_connection("127.0.0.1", browser.port)
        writer.write(written(browser, ("GET", "/notes/one/", b"", {})))
        await read_answer(reader)
        writer.write(b"GET /notes/one/ HTTP/1.1\r\nhost: ")
        assert await asyncio.wait_for(reader.read(), TIMEOUT_S) == b""
        writer.close()


async def test_requests_in_flight_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_service, "RULES", replace(app.RULES, requests_max=2))
    async with serving(Limits(unary_timeout_ms=300)) as browser:
        browser.backend.mute = True
        asked = ("GET", "/notes/one/", b"", {})
        before = len(browser.backend.seen)
        waiting = [asyncio.create_task(ask(browser, asked)) for ask in (over_http2, over_http2)]
        await eventually(lambda: len(browser.backend.seen) == before + 2)
        for ask in (over_http1, over_http2):
            assert b"2 concurrent requests" in await ask(browser, asked)
        await asyncio.gather(*waiting)
        browser.backend.mute = False
        for ask in (over_http1, over_http2):
            assert b"<p>alice@acme</p>" in await ask(browser, asked)


LINES = st.sampled_from(
    [
        *(
            b"Host: x",
            b"host:x",
            b"HOST:\tx  y \t",
            b"host:",
            b"a b: c",
            b": c",
            b"a: b\x00",
            b"a: \x01",
            b"a: \xc3\xa9",
            b" folded",
        ),
        *(b"a: b\nc: d", b"content-length: 1", b"Content-Length: 0", b"content-length: 01", b"content-length: 1, 1"),
        *(b"transfer-encoding: chunked", b"Expect: 100-continue", b"connection: close", b"Connection: Keep-Alive"),
        *(b"connection: upgrade", b"upgrade: h2c", b"connection: close, x", b"cookie: a=b", b"cookie: c=d", b""),
    ]
)
FIRST = st.sampled_from(
    [
        b"GET / HTTP/1.1",
        b"POST /a/b?c=%20&d HTTP/1.1",
        b"GET /a b HTTP/1.1",
        b"GET * HTTP/1.1",
        b"GET / HTTP/1.0",
        b"get / HTTP/1.1",
    ]
)


def test_a_plain_request_is_recognised() -> None:
    """Otherwise the comparison with h11 would have nothing to compare."""
    assert whole_request(b"POST /a HTTP/1.1\r\nhost: here\r\ncontent-length: 1\r\nAccept:  */* \r\n\r\nx") is not None


@given(FIRST, st.lists(LINES, max_size=4), st.sampled_from([b"", b"x", b"x\r\n\r\n"]))
@example(b"POST /a HTTP/1.1", [b"content-length: 1", b"Accept:  */* "], b"x")
def test_a_request_that_is_recognised_means_the_same_to_h11(first: bytes, lines: list[bytes], body: bytes) -> None:
    data = b"\r\n".join([first, b"host: here", *lines, b"", body])
    found = whole_request(data)
    if found is None:
        return
    connection = h11.Connection(h11.SERVER)
    connection.receive_data(data)
    request: Any = connection.next_event()
    read = b""
    while isinstance(event := connection.next_event(), h11.Data):
        read += event.data
    assert isinstance(event, h11.EndOfMessage)
    assert (request.method.decode(), request.target, list(request.headers), read) == found[:4]
    assert connection.trailing_data == (b"", False)
    assert connection.their_state is (h11.DONE if found.stays_open else h11.MUST_CLOSE)
