"""Tests for HTTP/1.1 connections on scripted transports: limits, timers, the fast path, upgrades and shutdown."""

from __future__ import annotations

import asyncio
import gzip
import re
import weakref

import pytest
from msgspec.structs import replace
from uvicorn.server import ServerState

from cluster.foundation.session.operations import Failure, Kind, Operation, Reply
from cluster.router import http_server, http_service
from cluster.router.http.app import RULES
from cluster.router.http.guard import GuardRules, Site
from cluster.router.http_server import HEAD_TIMEOUT_MS, IDLE_S, HttpProtocols, settings_of
from tests.router.http.scripted_edge import build_failure, build_page
from tests.router.scripted import Backend, Transport, advance, build_port, expect_after

PAGE, TRACE = build_page(), f"00-{'1' * 32}-{'2' * 16}-01"
UPGRADE = {"connection": "Upgrade", "upgrade": "websocket", "sec_websocket_version": "13", "sec_websocket_protocol": "moot.v1"}
UPGRADE["sec_websocket_key"] = "A" * 22 + "=="
PING, PONG = b"\x89\x80" + bytes(4), b"\x8a\x00"


def encode(line="GET /text/a/", **headers):
    named = {"host": "localhost", "moot_principal": "ann@acme"} | headers
    lines = "".join(f"{name.replace('_', '-')}: {value}\r\n" for name, value in named.items())
    return f"{line} HTTP/1.1\r\n{lines}\r\n".encode()


class Client(Transport):
    def __init__(self, protocol):
        super().__init__()
        self.protocol = protocol
        protocol.connection_made(self)

    async def send(self, data):
        self.protocol.data_received(data)
        await advance()
        return self

    @property
    def statuses(self):
        return [int(status) for status in re.findall(rb"HTTP/1.1 (\d+)", b"".join(self.written))]


class Server(Backend):
    """The HTTP stack of a port, and its node. The stack serves one request at a time."""

    def __init__(self, **limits):
        super().__init__()
        self.at, self.clients = build_port(self, **limits), []
        self.service = http_service.HttpService(self.at, Site(80), self.at.dependencies(), lambda path: b"", is_further=False)
        self.protocols = HttpProtocols(self.service, lambda: True)
        self.create = self.protocols.protocol

    def limit_connections(self, most, **options):
        config, state = settings_of(self.service.app, most, self.service.live, self.service.direct), ServerState()
        config.load()
        self.create = lambda: config.http_protocol_class(config, state, {}, **options)

    def connect(self):
        self.clients.append(Client(self.create()))
        return self.clients[-1]

    async def reply(self, outcome=PAGE):
        reply = Reply(0, failure=outcome) if isinstance(outcome, Failure) else outcome
        self.streams[0].deliver([replace(reply, id=self.seen[-1].id)])
        await advance()


@pytest.fixture
async def server(monkeypatch):
    monkeypatch.setattr(http_service, "RULES", GuardRules(RULES.body_bytes_max, 1, False, RULES.headers))
    await advance()
    yield (server := Server(unary_bytes_max=1))

    server.at.unary.close()
    await advance()
    for client in server.clients:
        client.protocol.connection_lost(None)
    server.at.resumable.close()
    await advance()


async def test_at_the_limit_only_an_idle_connection_makes_room(server, monkeypatch):
    monkeypatch.setattr(http_server, "REFUSED_MAX", 1)
    server.limit_connections(3)
    busy, talking, idle = await server.connect().send(encode()), server.connect(), server.connect()
    await advance(IDLE_S * 1000 - 1)
    await talking.send(b"GET")

    excess = [await server.connect().send(encode()), server.connect()]
    assert (excess[0].statuses, excess[1].state, idle.state, len(server.seen)) == ([503], "aborted", "open", 1)
    for client in excess:
        client.protocol.connection_lost(None)
        server.clients.remove(client)

    await advance(1)
    newcomer = await server.connect().send(encode("GET /-/login"))
    assert (busy.state, talking.state, idle.state, newcomer.statuses) == ("open", "open", "closed", [200])

    idle.state = "closing"
    silent = server.connect()
    assert (silent.state, idle.state) == ("open", "closing")
    await expect_after(HEAD_TIMEOUT_MS, silent.is_closing)


async def test_a_shared_port_passes_any_number_of_excess_connections_to_its_own_application(server, monkeypatch):
    monkeypatch.setattr(http_server, "REFUSED_MAX", 0)
    server.limit_connections(0, crowded=server.protocols.app)
    assert (await server.connect().send(encode("GET /-/live"))).statuses == [200]


async def test_a_trickle_does_not_extend_the_timeout_of_a_request_head(server):
    client = server.connect()
    await advance(HEAD_TIMEOUT_MS - 10)
    await client.send(b"GET")
    await expect_after(10, client.is_closing)


@pytest.mark.parametrize(
    ("outcomes", "status"),
    [
        ([PAGE], 200),
        ([Failure("NOT_LEADER", "", True, "no", details={"leader": "n2"}), PAGE], 200),
        ([build_failure("PERMISSION_DENIED")], 404),
        ([Reply(0, payload=b"{}")], 500),
        ([Failure("NOT_LEADER", "", True, "no", details={"leader": "n2"}), Reply(0, payload=b"{}")], 500),
    ],
    ids=["success", "retry", "failure", "broken reply", "broken retry"],
)
async def test_the_fast_path_needs_no_task_and_frees_its_slot_however_it_ends(server, outcomes, status):
    client, tasks = server.connect(), asyncio.all_tasks()
    for count in (1, 2):
        await client.send(encode(traceparent=TRACE))
        assert asyncio.all_tasks() == tasks
        assert (await server.connect().send(encode())).statuses == [503]

        for outcome in outcomes:
            await server.reply(outcome)
        assert client.statuses == [status] * count
        assert list(server.parents.values()) == [TRACE] * count * len(outcomes)

    assert b"\r\ndate: " in client.written[0]
    assert b"x-content-type-options: nosniff" in client.written[0]


async def test_the_fast_path_declines_what_only_the_application_can_serve(server):
    declined = [encode(f"GET {path}") for path in ("/-/x", "/favicon.ico", "/text/a/-upload", "/text/a/-blob/x", "/a/-watch")]
    declined += [encode("OPTIONS /text/a/"), encode("GET /text/a", host="other.example")]
    for request in (encode("GET /text/a"), encode("GET /text"), *declined):
        client = server.connect()
        client.protocol.data_received(request)
        assert (bool(client.written), bool(client.protocol.tasks)) == (request not in declined, request in declined), request

        await advance()
        if not client.written:
            await server.reply()
        assert len(client.statuses) == 1


async def test_a_request_that_the_node_has_no_room_for_frees_its_slot(server):
    server.at.unary.start(Operation(0, Kind.READ.value, "text", "a", "ann@acme", payload=b"x"), None, lambda reply: None)
    assert (await server.connect().send(encode())).statuses == [429]

    await server.reply()
    client = await server.connect().send(encode())
    await server.reply()
    assert client.statuses == [200]


async def test_the_fast_path_compresses_in_a_task(server):
    client = await server.connect().send(encode("GET /text/a/static/x", accept_encoding="gzip"))
    await server.reply(build_page("x" * 2000))
    await asyncio.gather(*client.protocol.tasks)
    assert gzip.decompress(client.written[0].partition(b"\r\n\r\n")[2]) == b"x" * 2000


async def test_nothing_is_written_for_a_client_that_does_not_read_or_has_left(server):
    client = server.connect()
    client.protocol.pause_writing()
    assert not (await client.send(encode("GET /text/a"))).written
    client.protocol.resume_writing()
    await advance()
    assert client.statuses == [307]

    await client.send(encode())
    client.close()
    await server.reply()
    assert client.statuses == [307]


async def test_a_stopping_server_closes_each_connection_after_its_response(server):
    idle, busy = server.connect(), await server.connect().send(encode())
    server.protocols.keeps_alive = False
    last = await server.connect().send(encode("GET /-/ready"))
    assert (last.statuses, last.state, idle.state) == ([200], "closed", "open")
    assert (await server.connect().send(encode("GET /text/a"))).state == "closed"

    server.protocols.stop("stopping")
    assert (idle.state, busy.state) == ("closed", "open")
    await server.reply()
    assert (busy.statuses, busy.state) == ([200], "closed")


async def test_a_websocket_gets_its_early_frames_and_leaves_the_connection_limit(server):
    server.limit_connections(1)
    client = await server.connect().send(encode("GET /-/session", **UPGRADE) + PING)
    assert (client.statuses, client.written[1:]) == ([101], [PONG])
    assert (await server.connect().send(encode("GET /text/a"))).statuses == [307]

    client.protocol.pause_writing()
    assert not client.is_reading
    client.protocol.resume_writing()
    assert (await client.send(PING)).is_reading
    assert client.written[1:] == [PONG, PONG]

    server.clients.remove(client)
    client.protocol.connection_lost(None)
    assert not server.service.live.connections


async def test_a_rejected_upgrade_gets_one_error_and_further_input_is_ignored(server):
    client = await server.connect().send(encode("GET /text/a/", **UPGRADE))
    await client.send(encode("GET /text/a"))
    assert (client.statuses, client.state) == ([400], "closed")
    assert b"INVALID_REQUEST" in client.written[0]


async def test_no_connection_may_use_a_reserved_descriptor(server, monkeypatch):
    monkeypatch.setattr(http_server.descriptor_reserve, "must_refuse", lambda transport: True)
    assert server.connect().state == "aborted"


async def test_a_mapped_ipv4_client_is_seen_as_local(server):
    server.limit_connections(1)
    client = Transport()
    client.get_extra_info = {"peername": ("::ffff:127.0.0.1", 4711), "sockname": ("::1", 80)}.get
    protocol = server.create()
    protocol.connection_made(client)
    assert protocol.client == ("127.0.0.1", 4711)
    protocol.connection_lost(None)


async def test_a_connection_that_is_reset_is_freed_without_a_garbage_collection(server):
    client = await server.connect().send(encode("GET /-/unknown"))
    assert client.statuses == [404]
    server.clients.remove(client)
    client.protocol.connection_lost(ConnectionResetError())
    await advance()

    alive = weakref.ref(client.protocol)
    del client.protocol
    assert alive() is None
