"""Tests for the life cycle of a WebSocket on a scripted transport: timers, flow control, budgets and workers."""

from __future__ import annotations

import json
import logging

import pytest
from msgspec.structs import replace

from cluster.foundation.access import Authority
from cluster.foundation.http2.server.request_budget import RequestBudget
from cluster.foundation.session.operations import Failure, Reply
from cluster.router.http.guard import Site
from cluster.router.http.websocket_sessions import CLOSING_S, WebSocketSessions
from cluster.router.sessions.anonymous_throttle import WAITING_MAX
from cluster.router.sessions.session import MOVING_S, Dependencies
from tests.router.http.exchanges import asked
from tests.router.live_serving import CLOSE, HELLO, PING, TEXT
from tests.router.scripted import Backend, Exchange, Transport, advance, build_port, expect_after, read_audit_log
from tests.router.secure import ACCESS, identity, token_of

UPGRADE = {"connection": "Upgrade", "upgrade": "websocket", "sec_websocket_version": "13", "sec_websocket_protocol": "moot.v1"}
PUBLIC = replace(ACCESS, authorities=(*ACCESS.authorities, Authority("public", "", 0, anonymous=("text",))))
VISITOR, ORIGIN = {"open": HELLO["open"]}, "https://app.example"


def serve(identity=None, sites=None, is_further=False, names=None, **limits):
    at = build_port(Backend(), identity, Dependencies(gateways=["other:1"], sites=sites or {}), **limits)
    options = at.limits, at.identity, at.clock_ms, at.dependencies, Site(80, names), RequestBudget(1000)
    return WebSocketSessions(Backend(), *options, is_further=is_further)


class Page(Transport):
    def __init__(self, sessions, first=HELLO, **headers):
        super().__init__()
        scope = Exchange("/-/session", sec_websocket_key="A" * 22 + "==", **UPGRADE, **headers).scope
        self.connection = sessions.accept(self, scope)
        self.written.clear()
        if first:
            self.send(first)

    def send(self, message, first=0x80 | TEXT):
        data = message if isinstance(message, bytes) else json.dumps(message).encode()
        length = bytes([0x80 | len(data)]) if len(data) < 126 else b"\xfe" + len(data).to_bytes(2)
        self.connection.data_received(bytes([first]) + length + bytes(4) + data)

    def read(self):
        """Return the new frames: a message, a close code, or "ping"."""
        frames, self.written = [(data[0] & 15, data[2 if data[1] < 126 else 4 :]) for data in self.written], []
        return [
            "ping" if kind == PING else int.from_bytes(data) if kind == CLOSE else json.loads(data) for kind, data in frames
        ]

    def read_error(self):
        *_, message, code = self.read()
        assert code == 4000
        return message["error"]["reason"]


async def test_a_page_must_open_in_time_and_then_close_in_time():
    await advance()
    sessions = serve(open_timeout_ms=300)
    silent, polite = Page(sessions, None), Page(sessions, None)
    await expect_after(300, lambda: silent.written)
    assert silent.read_error() == polite.read_error() == "INVALID_REQUEST"

    polite.send(HELLO)
    assert polite.state == "open"
    polite.send(b"\x03\xe8", 0x80 | CLOSE)
    assert (polite.state, polite.written, sessions.backend.streams) == ("closed", [], [])
    await expect_after(CLOSING_S * 1000, lambda: silent.state == "aborted")


async def test_a_page_lives_while_it_speaks_or_reads_its_backlog():
    await advance()
    sessions = serve(ping_ms=100, open_timeout_ms=150)
    page = Page(sessions)
    page.read()
    for unsent, speaks in ((9, False), (9, True), (8, False)):
        page.unsent = unsent
        if speaks:
            page.send({"token": "ignored in a plain cluster"})
        await expect_after(100, lambda: page.written)
        assert page.read() == ["ping"]

    await expect_after(100, lambda: page.state == "aborted")
    assert sessions.backend.streams[0].closed


@pytest.mark.parametrize(("left", "reason"), [("b", "UNAVAILABLE"), ("", "PERMISSION_DENIED")])
async def test_a_page_is_disconnected_once_its_origin_loses_a_space(left, reason):
    sites = {ORIGIN: frozenset("ab")}
    page = Page(serve(sites=sites, ping_ms=100), origin=ORIGIN)
    await advance(100)
    assert page.read()[-1] == "ping"

    sites[ORIGIN] = frozenset(left)
    page.send({})
    await advance(100)
    assert page.read_error() == reason


@pytest.mark.parametrize("is_further", [False, True])
@pytest.mark.parametrize("is_paused", [False, True])
async def test_only_a_page_at_a_separate_port_is_told_of_no_other_gateway(is_further, is_paused):
    sessions = serve(is_further=is_further)
    page = Page(sessions, HELLO | asked(1, read={}), origin="http://localhost")
    if is_paused:
        page.connection.pause_writing()
    sessions.backend.deliver(Reply(1, failure=Failure("UNAVAILABLE", "", True, "no", 0, {"gateways": "other:1", "a": "b"})))
    assert (page.is_reading, len(page.written)) == (not is_paused, 2 - is_paused)

    page.connection.resume_writing()
    greeting, events = page.read()
    assert page.is_reading
    assert ("gateways" in greeting["opened"]) == (not is_further)
    assert events["events"][0]["reply"]["error"]["details"] == {"a": "b"} | ({} if is_further else {"gateways": "other:1"})


async def test_pages_are_dismissed_in_turn_after_a_grace_period():
    await advance()
    sessions = serve()
    pages = [Page(sessions) for _ in range(3)]
    sessions.leave("STOPPING")
    assert sorted(page.read()[-1]["goaway"].get("retry_after_ms", 0) for page in pages) == [0, 1, 2]

    await expect_after(CLOSING_S * 1000, lambda: all(stream.closed for stream in sessions.backend.streams))
    for page in pages:
        assert page.read() == [1001]
        page.connection.connection_lost()
    assert sessions.connections == sessions.opened == set()


async def test_a_resumed_session_counts_only_for_its_new_connection():
    sessions = serve()
    hello = HELLO | {"open": HELLO["open"] | {"resumes": True}}
    previous = Page(sessions, hello)
    current = Page(sessions, hello)
    assert previous.read_error() == "INVALID_REQUEST"
    assert set(sessions.connections) == {current.connection}


async def test_a_page_that_fails_to_move_can_still_resume():
    sessions = serve(grace_ms=300)
    page = Page(sessions, HELLO | {"open": HELLO["open"] | {"resumes": True}} | asked(1, watch={}))
    connection, since_s = page.connection, page.connection.since_s
    await advance(1)
    connection.send_on("other:1")
    assert (page.read()[-1]["goaway"]["gateways"], connection.watched) == (["other:1"], {("text", "a")})
    assert connection.since_s > since_s

    await expect_after(MOVING_S * 1000, lambda: page.written)
    assert (page.read(), connection.watched) == ([1001], set())
    connection.connection_lost()
    await expect_after(300, lambda: sessions.backend.streams[0].closed)
    assert not sessions.connections


@pytest.mark.parametrize("first", [None, HELLO])
async def test_an_incomplete_message_counts_until_it_ends_in_any_way(first):
    sessions = serve()
    pages, budget = [Page(sessions, first) for _ in range(4)], sessions.unfinished
    for page in pages[:3]:
        page.send(b" " * 400, TEXT)
    pages[3].send(b" ", TEXT)
    assert (budget.held_bytes, budget.bytes.all, pages[3].read_error()) == (1200, 0 if first else 1200, "OVERLOADED")

    pages[0].send(HELLO if first is None else {}, 0x80)
    pages[1].connection.connection_lost()
    pages[2].send(b"a text frame cannot interrupt a message")
    assert budget.held_bytes == budget.bytes.all == 0


async def test_a_visitor_is_not_read_while_its_queue_is_full_and_is_never_a_worker():
    sessions = serve(identity(lambda: PUBLIC))
    page = Page(sessions, VISITOR)
    page.send({"work": {"open": {"space": "text"}}})
    greeting, refusal = page.read()
    assert (greeting["opened"]["payload_bytes_max"], refusal["work"]["error"]["reason"]) == (500 * 1024, "PERMISSION_DENIED")

    for number in range(1, WAITING_MAX + 7):
        assert page.is_reading
        page.send(asked(number, read={}))
    page.connection.pause_writing()
    page.connection.resume_writing()
    assert (page.is_reading, len(sessions.backend.seen)) == (False, 4)

    sessions.backend.deliver(Reply(1))
    await advance()
    assert (page.is_reading, len(sessions.backend.seen)) == (True, 5)
    page.connection.connection_lost()
    assert sessions.unfinished.untaken.bytes == 0


async def test_a_worker_shares_the_socket_and_ends_with_it():
    sessions = serve()
    page, mistaken = Page(sessions), Page(sessions)
    page.send({"work": {"open": {"space": "text"}}})
    page.send({"work": {"probe": True}})
    mistaken.send({"work": {"probe": True}})
    await advance()
    greeting, _, probe = page.read()
    assert (greeting["opened"]["takes_work"], "takes_runs" in greeting["opened"], probe) == (True, False, {"work": {}})
    assert mistaken.read()[-1]["work"]["error"]["reason"] == "INVALID_REQUEST"

    page.connection.connection_lost()
    await advance()
    assert [stream.closed for stream in sessions.backend.streams] == [True, False, True]


@pytest.mark.parametrize(("names", "audited"), [(None, []), (["localhost"], [(ORIGIN, "PERMISSION_DENIED site")])])
async def test_a_refused_origin_is_audited_only_with_tls_and_a_full_node_never(names, audited, caplog):
    caplog.set_level(logging.INFO, "cluster.audit")
    sessions = serve(names=names, sockets_max=1)
    Page(sessions, None, origin=ORIGIN)
    Page(sessions, None)

    assert [(line["target"], line["outcome"]) for line in read_audit_log(caplog)] == audited


async def test_a_token_is_tracked_only_while_its_socket_is_open_and_a_bad_one_is_audited(caplog):
    caplog.set_level(logging.INFO, "cluster.audit")
    sessions = serve(identity())
    page = Page(sessions, VISITOR | {"metadata": {"Authorization": f"Bearer {token_of('ann@staff')}", "moot-principal": ""}})
    assert len(sessions.identity.streams) == 1

    page.send({"token": "garbage"})
    assert page.read_error() == Page(sessions, VISITOR).read_error() == "UNAUTHENTICATED"
    assert ([line["outcome"] for line in read_audit_log(caplog)], sessions.identity.streams) == (
        ["UNAUTHENTICATED malformed"],
        set(),
    )
