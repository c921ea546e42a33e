"""Tests for browser sessions over WebSocket: the gRPC session protocol in JSON, with limits on all input."""

from __future__ import annotations

import asyncio
import json
import logging
import socket as system
import time
from socket import SO_RCVBUF, SO_SNDBUF, SOL_SOCKET
from typing import Any

import msgspec
import pytest

from cluster.client.credentials import Credentials
from cluster.errors import InvalidRequest, LeaderOutOfReach, Unauthenticated
from cluster.foundation.http2.link import taken_since
from cluster.foundation.session.identity import new_identity
from cluster.foundation.session.operations import Delta
from cluster.foundation.session.steering import Steering
from cluster.router.auth.token_identity import TokenIdentity
from cluster.router.http import websocket_sessions
from cluster.router.http.websocket_protocol import FrameParser
from cluster.router.http_server import HttpGateway
from cluster.router.limits import Limits
from cluster.router.sessions.session import Dependencies
from tests.counting import count_lines
from tests.foundation.session.leaders import Leaders
from tests.nesting import TOO_DEEP
from tests.router.http.exchanges import asked
from tests.router.http_serving import Browser, MemoryBackend, browsing
from tests.router.live_serving import BINARY, CLOSE, HELLO, PING, PONG, TEXT, Socket, session, socket
from tests.router.secure import SIGNER, TRUSTING, bearer, identity, serving_securely, token_of
from tests.router.serving import NOW_MS, SESSION, Caller, eventually, serving

SOCKET_BYTES = 64 * 1024
"""So few wait in the system; by default it could take megabytes."""


async def test_a_page_creates_sends_and_watches() -> None:
    async with serving() as caller, socket(caller.port, first={**HELLO, **asked(1, sequence=1, create={})}) as page:
        opened = (await page.message())["opened"]
        assert opened["principal"] == "alice@acme"
        assert opened["payload_bytes_max"] == 1024 * 1024
        assert (await page.reply(1))["position"] == {"epoch": 1, "index": 1}
        page.send(asked(2, watch={}))
        page.send(asked(3, sequence=2, send={"channel": "echo", "payload": {"text": "grüße"}}))
        events: list[Any] = []
        while not any("reply" in event and event["reply"]["id"] == 3 for event in events):
            events += (await page.message())["events"]
        deltas = [event["delta"] for event in events if "delta" in event]
        assert deltas[0]["view"] == {"count": 0, "last": None}
        assert deltas[1]["patch"][-1]["value"] == {"text": "grüße"}
        assert events[-1]["reply"]["payload"] == {"text": "grüße"}
        names = [event["reply"]["payload"] for event in events if event.get("reply", {}).get("id") == 2]
        assert names == ["alice@acme#2"], "the name of the connection, as Presence fields have it"
        page.send({})
        assert await page.message() == {}, "the answer to: are you there?"


@pytest.mark.parametrize(
    "members",
    [
        {"answer": {"ask": "a", "refused": "no"}},
        {"answer": {"ask": "a", "idempotency_key": "k"}, "sequence": 1},
    ],
)
async def test_a_keyed_answer_has_a_key_and_no_sequence(caller: Caller, members: dict[str, Any]) -> None:
    async with session(caller.port) as page:
        page.send(asked(1, **members))
        assert "must have the key" in (await page.reply(1))["error"]["message"]


async def test_a_closed_tab_leaves_nothing_behind(caller: Caller) -> None:
    async with session(caller.port) as page:
        page.send(asked(1, sequence=1, create={}))
        page.send(asked(2, watch={}))
        await page.reply(1)
        assert len(caller.backend.streams) == 2, "one of the page, and that of the unary calls"
        page.frame((1001).to_bytes(2), CLOSE)
        assert await page.receive() == (CLOSE, (1001).to_bytes(2))
        await page.ended()
    await eventually(lambda: len(caller.backend.streams) == 1)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (b"garbage", "cannot decode"),
        (b"[]", "cannot decode"),
        (b'{"operations":' + b"[" * TOO_DEEP + b"]" * TOO_DEEP + b"}", "too deep"),
        (b'{"x":' + b"[" * TOO_DEEP + b"]" * TOO_DEEP + b"}", "too deep"),
        (b'{"operations":{}}', "cannot decode"),
        (b'{"work":7}', "cannot decode"),
        (b'{"work":{"open":{"take":-1}}}', "cannot decode"),
        (b'{"operations":[{"id":-1}]}', "cannot decode"),
        (b'{"operations":[{"id":1,"read":{"consistency":"whatever"}}]}', "cannot decode"),
        (b'{"metadata":{"moot-principal":["bob@acme"]}}', "cannot decode"),
        (json.dumps({"operations": 2 * asked(9, read={})["operations"]}).encode(), "in use"),
    ],
)
async def test_an_invalid_frame_ends_the_session_with_a_reason(text: bytes, said: str) -> None:
    async with serving() as caller, session(caller.port) as page:
        page.frame(text)
        error = await page.refusal()
        assert error["reason"] == "INVALID_REQUEST"
        assert said in error["message"]
        page.frame((4000).to_bytes(2), CLOSE)
        await page.ended()


@pytest.mark.slow
async def test_a_frame_of_very_many_operations_is_not_read_to_its_end(caller: Caller) -> None:
    async with session(caller.port) as page:
        page.frame(b'{"operations":[%b{}]}' % (b"{}," * 300_000))
        assert (await page.refusal())["details"]["limit"] == "operations_max"
    async with session(caller.port) as page:
        page.frame(b'{"sends":[{"payloads":[%b1]}]}' % (b"1," * 400_000))
        assert "`sends`" in (await page.refusal())["message"]


async def test_websocket_protocol_violations_get_a_reason_and_a_close_code(caller: Caller) -> None:
    for payload, options, code in [
        (b"{}", {"opcode": BINARY}, 4000),  # well-formed, but not supported
        (b"{}", {"opcode": 0}, 1002),  # a continuation of nothing
        (b"{}", {"opcode": 3}, 1002),
        (b"{}", {"first": 0xC0}, 1002),  # compressed
        (b"{}", {"masked": False}, 1002),
        (b"x" * 126, {"opcode": PING}, 1002),
        ((999).to_bytes(2), {"opcode": CLOSE}, 1002),
        ((1000).to_bytes(2) + b"\xff", {"opcode": CLOSE}, 1007),
        (b"\xff", {}, 1007),
        (b'{"unknown":"\xff"}', {}, 1007),
    ]:
        async with session(caller.port) as page:
            page.frame(payload, **options)
            assert (await page.refusal(code))["reason"] == "INVALID_REQUEST", options


async def test_a_fragmented_message_must_be_valid_utf8(caller: Caller) -> None:
    async with session(caller.port) as page:
        page.frame(b'{"unknown":"\xc3', TEXT, first=0)
        page.frame(b'"}', 0)
        assert "utf-8" in (await page.refusal(1007))["message"]


def test_a_burst_of_very_many_frames_is_not_read_to_the_end() -> None:
    incoming = FrameParser(1000)
    ping = bytes([0x80 | PING, 0x80, *bytes(4)])
    assert list(incoming.receive(ping * 4000)) == []
    assert len(incoming.answers()) == 2 * 4000
    with pytest.raises(InvalidRequest, match="in one read"):
        list(incoming.receive(ping * 40_000))
    assert len(incoming.answers()) < 2 * 5000


async def test_a_message_may_be_fragmented_with_interleaved_pings() -> None:
    async with serving() as caller, session(caller.port) as page:
        text = json.dumps(asked(1, sequence=1, create={})).encode()
        page.frame(text[:10], TEXT, first=0)
        page.frame(b"there?", PING)
        page.frame(text[10:20], 0, first=0)
        page.frame(text[20:], 0)
        assert await page.receive() == (PONG, b"there?")
        assert (await page.reply(1))["position"] == {"epoch": 1, "index": 1}


async def test_the_message_size_limit_applies_across_fragments() -> None:
    async with serving(limits=Limits(frame_bytes_max=1000, payload_bytes_max=500)) as caller:
        for parts in ([b"x" * 1001], [b"x" * 600, b"x" * 600]):
            async with session(caller.port) as page:
                for place, part in enumerate(parts):
                    page.frame(part, 0 if place else TEXT, first=0)
                error = await page.refusal()
                assert (error["reason"], error["details"]["limit"]) == ("TOO_LARGE", "frame_bytes_max")


async def test_a_rejected_client_gets_the_reason(caller: Caller) -> None:
    """Also pages of other sites: their authors have to learn what to set. Other hosts are refused before the handshake."""
    own = f"http://localhost:{caller.port}"
    async with session(caller.port, origin=own):
        pass
    async with socket(caller.port, first=HELLO, origin="http://evil.example") as page:
        assert (await page.refusal())["reason"] == "PERMISSION_DENIED"
    for headers in ({"host": "evil.example"}, {"sec_websocket_protocol": "moot.v9"}, {"sec_websocket_key": "short"}):
        async with socket(caller.port, **headers) as page:
            assert page.head.split()[1] in (b"400", b"403"), headers
            assert b'"reason"' in await page.reader.read()
    async with socket(caller.port, path="/-/other") as page:
        assert page.head.split()[1] == b"400"
    first = {**HELLO, "metadata": {}}
    async with socket(caller.port, first=first) as page:
        assert (await page.refusal())["reason"] == "UNAUTHENTICATED"
    ahead = {**HELLO, "open": {"session": new_identity(NOW_MS + 60_000, bytes(10)).hex()}}
    async with socket(caller.port, first=ahead) as page:
        assert (await page.refusal())["details"]["ahead_ms"] == "60000"
    async with session(caller.port) as page:
        page.send({"metadata": {"moot-principal": "bob@acme"}})
        assert (await page.refusal())["reason"] == "INVALID_REQUEST"


async def test_pages_of_other_nodes_and_of_listed_sites_may_connect() -> None:
    known = Dependencies("c1", (), ("127.0.0.1:7499",))
    async with serving(dependencies=lambda: known, origins=["https://app.example"]) as caller:
        browser = Browser(caller.port, MemoryBackend())
        for origin in ("http://localhost:7499", "https://app.example"):
            async with session(caller.port, origin=origin):
                pass
        for origin in ("http://localhost:7498", "https://localhost:7499", "http://app.example", "null"):
            async with socket(caller.port, first=HELLO, origin=origin) as page:
                assert "http_origins" in (await page.refusal())["message"], origin
        elsewhere = {"origin": "https://app.example", "sec-fetch-site": "cross-site"}
        client = await browser.get("/-/moot.js", elsewhere)
        assert (client.status, client.headers["access-control-allow-origin"]) == (200, "https://app.example")
        assert (await browser.get("/-/moot.js", elsewhere | {"origin": "https://evil.example"})).reason == "PERMISSION_DENIED"


async def test_owners_can_allow_cross_origin_pages_for_their_space_only() -> None:
    sites = {"https://shop.example": frozenset({"shop"})}
    async with serving(dependencies=lambda: Dependencies("c1", sites=sites), limits=Limits(ping_ms=200)) as caller:
        elsewhere = {"origin": "https://shop.example", "sec-fetch-site": "cross-site"}
        assert (await Browser(caller.port, MemoryBackend()).get("/-/moot.js", elsewhere)).status == 200
        async with session(caller.port, origin="https://shop.example") as page:
            page.send(asked(1, read={}))
            error = (await page.reply(1))["error"]
            assert (error["reason"], error["details"]["spaces"]) == ("PERMISSION_DENIED", "shop")
            sites.clear()
            assert (await page.refusal())["reason"] == "PERMISSION_DENIED"


async def test_the_http_only_port_allows_the_same_origins() -> None:
    known = Dependencies("c1", sites={"https://shop.example": frozenset({"shop"})})
    gateway = HttpGateway(MemoryBackend(), dependencies=lambda: known, origins=["https://app.example"], clock_ms=lambda: NOW_MS)
    browser = Browser(await gateway.start(), MemoryBackend())
    try:
        for origin in ("https://app.example", "https://shop.example"):
            for path in ("/-/moot.js", "/-/login"):
                answer = await browser.get(path, {"origin": origin, "sec-fetch-site": "cross-site"})
                assert (answer.status, answer.headers["access-control-allow-origin"]) == (200, origin)
            async with session(browser.port, origin=origin):
                pass
        refused = await browser.get("/-/moot.js", {"origin": "https://other.example", "sec-fetch-site": "cross-site"})
        assert refused.reason == "PERMISSION_DENIED"
    finally:
        await gateway.stop()


async def test_the_http_only_port_also_serves_sessions() -> None:
    async with browsing() as browser:
        assert (await browser.get("/-/moot.js")).status == 200
        first = {**HELLO, "open": {"session": new_identity(1, bytes(10)).hex()}}
        async with socket(browser.port, first=first) as page:
            assert "opened" in await page.message()


async def test_sockets_are_limited_in_total_and_per_principal() -> None:
    async with serving(limits=Limits(sockets_max=3, principal_streams_max=2)) as caller:
        async with session(caller.port), session(caller.port), socket(caller.port, first=HELLO) as third:
            assert (await third.refusal())["details"]["bound"] == "principal_streams_max"
            bob = {**HELLO, "metadata": {"moot-principal": "bob@acme"}}
            async with socket(caller.port, first=bob) as fourth:
                assert (await fourth.refusal())["details"]["bound"] == "sockets_max"
        async with socket(caller.port, first=HELLO) as page:
            assert "opened" in await page.message(), "places are free again"


async def test_a_socket_that_never_opens_a_session_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(websocket_sessions, "CLOSING_S", 0.05)
    async with serving(limits=Limits(open_timeout_ms=50)) as caller, socket(caller.port) as page:
        assert "in time" in (await page.refusal())["message"]
        await page.ended()


async def test_a_silent_page_that_ignores_pings_is_disconnected() -> None:
    async with serving() as caller, session(caller.port) as page:
        (connection,) = caller.gateway.clients
        connection._ping()
        assert (await page.receive())[0] == PING
        page.frame(b"", PONG)
        await eventually(lambda: connection._heard)
        connection._ping()
        assert (await page.receive())[0] == PING, "who answers may stay"
        assert len(caller.backend.streams) == 2
        connection._ping()
        assert len(caller.backend.streams) == 1
        with pytest.raises((asyncio.IncompleteReadError, ConnectionError)):
            await page.receive()


async def test_listing_the_clients_runs_no_line_per_page() -> None:
    async with serving() as caller:
        without_pages = count_lines(lambda: caller.gateway.clients)
        async with session(caller.port):
            assert count_lines(lambda: caller.gateway.clients) == without_pages


async def test_pages_are_pinged_periodically() -> None:
    async with serving(limits=Limits(ping_ms=50)) as caller, session(caller.port) as page:
        while (await page.receive())[0] != PING:
            pass
        await eventually(lambda: not caller.gateway.clients)


async def reading_nothing(caller: Caller, page: Socket) -> Any:
    """The page asks for more than its socket takes, and reads none of it. Returns its connection, which is not read then."""
    (connection,) = caller.gateway.clients
    page.writer.get_extra_info("socket").setsockopt(SOL_SOCKET, SO_RCVBUF, SOCKET_BYTES)
    connection._transport.get_extra_info("socket").setsockopt(SOL_SOCKET, SO_SNDBUF, SOCKET_BYTES)
    page.send(asked(1, sequence=1, create={}))
    page.send(asked(2, sequence=2, send={"channel": "echo", "payload": "x" * 500_000}))
    for number in range(3, 15):  # with more of these answers its session would end, because it is too slow
        page.send(asked(number, read={}))
    await eventually(lambda: not connection._transport.is_reading())
    assert not connection._transport.is_closing()
    return connection


async def test_a_page_that_never_reads_is_paused_and_disconnected() -> None:
    """Otherwise answers to its questions would pile up without end."""
    async with serving() as caller, session(caller.port) as page:
        connection = await reading_nothing(caller, page)
        connection._ping()
        assert len(caller.backend.streams) == 2
        taken = None
        while taken != connection._taken:  # a delayed acknowledgment from the page's kernel counts as reading
            taken = connection._taken
            connection._ping()
        assert len(caller.backend.streams) == 1


@pytest.mark.skipif(not hasattr(system, "TCP_INFO"), reason="only Linux tells what a client has taken")
async def test_a_slowly_reading_page_stays_connected_although_its_backlog_does_not_shrink() -> None:
    async with serving() as caller, session(caller.port) as page:
        connection = await reading_nothing(caller, page)
        for _ in range(4):
            connection._ping()
            assert len(caller.backend.streams) == 2
            connection._unsent = 0  # whether more takes the place of what is read depends on the moment
            while taken_since(connection._transport, 0)[0] == connection._taken:  # the page may read from its own buffers
                await asyncio.wait_for(page.reader.readexactly(64 * 1024), 10)


async def test_a_paused_page_is_resumed_when_it_reads_again() -> None:
    async with serving() as caller, session(caller.port) as page:
        await reading_nothing(caller, page)
        page.send(asked(15, read={}))
        assert (await page.reply(15))["payload"]["count"] == 1


async def test_shutdown_redirects_pages() -> None:
    async with serving() as caller, session(caller.port) as page:
        stopping = asyncio.create_task(caller.gateway.stop(grace_ms=2_000))
        assert (await page.message())["goaway"]["reason"] == "STOPPING"
        page.writer.close()
        await stopping


async def test_a_client_without_a_session_learns_of_no_other_node() -> None:
    known = Dependencies("c1", gateways=("10.0.0.2:7400",))
    async with serving(dependencies=lambda: known) as caller, socket(caller.port) as stranger, session(caller.port) as page:
        assert len(caller.gateway.clients) == 1, "nobody else is asked to go to another node"
        stopping = asyncio.create_task(caller.gateway.stop(grace_ms=2_000))
        assert (await page.message())["goaway"]["gateways"] == ["10.0.0.2:7400"]
        assert "gateways" not in (await stranger.message())["goaway"]
        for each in (page, stranger):
            each.writer.close()
        await stopping


@pytest.mark.parametrize(
    ("secure", "origin", "told"),
    [(True, "http://127.0.0.1:{port}", False), (True, "", False), (False, "http://127.0.0.1:{port}", False), (False, "", True)],
    ids=["a page", "a program", "a page of a plain cluster", "a program there"],
)
async def test_the_port_for_http_names_only_nodes_that_would_accept_the_client(secure: bool, origin: str, told: bool) -> None:
    backend, others = MemoryBackend(), ["10.0.0.2:7400"]
    known = Dependencies("c1", gateways=others)
    gateway = HttpGateway(backend, identity=identity() if secure else None, dependencies=lambda: known, clock_ms=lambda: NOW_MS)
    port = await gateway.start()
    first = {**HELLO, "metadata": dict(bearer("alice@staff"))} if secure else HELLO
    try:
        async with socket(port, first=first, origin=origin.format(port=port)) as client:
            assert (await client.message())["opened"].get("gateways") == (others if told else None)
            backend.failing.append(LeaderOutOfReach("go on at n2", leader="n3", gateways=others[0]))
            client.send(asked(1, read={}))
            details = (await client.reply(1))["error"]["details"]
            assert details == {"leader": "n3"} | ({"gateways": others[0]} if told else {})
            stopping = asyncio.create_task(gateway.stop())
            assert (await client.message())["goaway"].get("gateways") == (others if told else None)
        await stopping
    finally:
        await gateway.stop()


async def test_a_redirected_page_is_served_for_a_grace_period(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    first = {**HELLO, "open": {"session": SESSION.hex(), "resumes": True}}
    async with serving() as caller, socket(caller.port, first=first) as page:
        assert "opened" in await page.message()
        (client,) = caller.gateway.clients
        monkeypatch.setattr(websocket_sessions, "MOVING_S", 60)
        client.send_on("127.0.0.1:7499")
        assert (await page.message())["goaway"] == {"reason": "BALANCING", "gateways": ["127.0.0.1:7499"]}
        page.send(asked(1, sequence=1, create={}))
        assert "error" not in await page.reply(1)
        monkeypatch.setattr(websocket_sessions, "MOVING_S", 0)
        client.send_on("127.0.0.1:7499")
        assert "goaway" in await page.message()
        assert await page.receive() == (CLOSE, (1001).to_bytes(2))
        assert len(caller.backend.streams) == 2, "it may come back to its session"


SHARED = {"host": "127.0.0.1:7390"}


@pytest.mark.parametrize("proxy", [{}, SHARED, {"x_forwarded_for": "127.0.0.2"}, {"host": "127.0.0.1:8080"}])
async def test_a_page_is_sent_to_the_leader_of_its_room_unless_it_uses_a_proxy(proxy: dict[str, Any]) -> None:
    first = {**HELLO, "open": {"session": SESSION.hex(), "resumes": True}, **asked(1, sequence=1, create={})}
    async with serving() as caller, socket(caller.port, first=first, **proxy) as page:
        assert "opened" in await page.message()
        await page.reply(1)
        page.send(asked(2, watch={}))
        await page.reply(2)
        caller.gateway._shared_port = 7390
        steering, leaders = Steering(), Leaders(f"localhost:{caller.port}", {"a": "127.0.0.1:7499"})
        for _ in range(4):
            await caller.gateway.spread([("127.0.0.1:7499", 0)], steering, leaders)
        page.send({})
        if proxy in ({}, SHARED):
            assert (await page.message())["goaway"] == {"reason": "BALANCING", "gateways": ["127.0.0.1:7499"]}
        assert await page.message() == {}


async def test_a_secure_cluster_accepts_a_token_and_its_renewals(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG)
    left = iter([30.0, 60.0, 0.0])
    monkeypatch.setattr(TokenIdentity, "seconds_left", lambda *_: next(left))

    proof = {"metadata": {"authorization": f"Bearer {token_of('ann@staff')}"}}
    newer = {"token": token_of("ann@staff", 3_600)}
    async with serving_securely(clock_ms=lambda: NOW_MS + int(time.time() * 1000)) as caller:
        async with socket(caller.port, tls=TRUSTING, first=HELLO) as page:
            assert (await page.refusal())["details"]["cause"] == "header"
        async with socket(caller.port, tls=TRUSTING, first=HELLO | proof, origin="https://moot.example") as page:
            opened = (await page.message())["opened"]
            assert opened["principal"] == "ann@staff"
            assert 0 < opened["token_expires_ms"] - opened["time_ms"] <= 60_000
            (connection,) = caller.gateway.clients
            first = connection._proof._timer  # type: ignore[attr-defined]
            page.send(newer)
            assert (await page.message())["opened"]["token_expires_ms"] > opened["token_expires_ms"]
            assert first.cancelled(), "the end of the first token does not matter any more"
            page.send(newer)
            assert (await page.refusal())["reason"] == "TOKEN_EXPIRED"
    assert '{"open"' not in caplog.text, "the first frame has a token"


async def test_a_page_learns_whether_a_new_token_could_be_accepted() -> None:
    """Clients in Python know the same causes, and end for no other one that is theirs."""
    now = int(time.time())
    ahead, old = SIGNER.create("ann@staff", 60, now + 3_600), SIGNER.create("ann@staff", 60, now - 3_600)
    forged = f"{token_of('ann@staff').rpartition('.')[0]}.{old.rpartition('.')[2]}"
    own = Credentials(token="unchanged")
    seen = {}
    async with serving_securely() as caller:
        for token in (ahead, old, token_of("ann@nowhere"), forged, "x"):
            proof = {"metadata": {"authorization": f"Bearer {token}"}}
            async with socket(caller.port, tls=TRUSTING, first=HELLO | proof) as page:
                error = await page.refusal()
            cause = error["details"]["cause"]
            seen[cause] = error.get("retryable", False)
            assert seen[cause] == (cause == "expired" or not own.is_final(Unauthenticated(cause=cause)))
        proof = {"metadata": {"authorization": f"Bearer {token_of('ann@staff')}"}}
        async with socket(caller.port, tls=TRUSTING, first=HELLO | proof) as page:
            assert "opened" in await page.message()
            for token in (ahead, old):
                page.send({"token": token})
                assert "opened" in await page.message(), "until a newer token counts, the one before does"
    assert seen == {"not_yet_valid": True, "expired": True, "authority": True, "signature": False, "malformed": False}


def test_pages_share_the_text_of_a_change_only_if_all_of_it_is_equal() -> None:
    change = Delta(2, 1, 6, 1, 7, body=b"[]")
    others = [msgspec.structs.replace(change, **{name: getattr(change, name) + 1}) for name in ("watch", "from_index", "index")]
    texts = [websocket_sessions.frame_of([each]) for each in (change, *others, change)]
    assert texts[0] == texts[-1]
    assert len(set(texts)) == 1 + len(others)
