"""Tests for a gateway's life cycle and built-in services, on a server that opens no socket."""

from __future__ import annotations

import asyncio
import math
from functools import partial
from types import SimpleNamespace

import pytest
from grpc_health.v1.health_pb2 import HealthCheckRequest, HealthCheckResponse

from cluster.errors import ConfigurationInvalid, Unavailable
from cluster.foundation.http2.server.server import Http2Server
from cluster.foundation.session.steering import Page
from cluster.router import server as module
from cluster.router.grpc.health import WATCH_INTERVAL_MS
from cluster.router.http_port import SharedPort
from cluster.router.limits import Limits
from tests.router.scripted import Backend, Call, advance, expect_after
from tests.router.serving import DOCUMENTS

HOST, ALSO, OWN, SHARED = "::1", "127.0.0.1", 7001, 7000
SERVING, NOT_SERVING = HealthCheckResponse.SERVING, HealthCheckResponse.NOT_SERVING


class Server(Http2Server):
    """Records the addresses on which it would listen."""

    busy = ()

    async def listen(self, host, port, tls, plain_text):
        self.addresses, self.stops = [], []
        await self.listen_too(host, OWN)
        return OWN

    async def listen_too(self, host, port, *, shared=False):
        if (host, port) in self.busy:
            raise OSError(98, "in use")
        self.addresses.append((host, port, shared))

    async def stop(self, grace_s):
        self.stops.append(grace_s)


@pytest.fixture
def build(monkeypatch):
    monkeypatch.setattr(module, "Http2Server", Server)
    return partial(module.Gateway, host=f"[{HOST}]", also=[ALSO], shared_port=SHARED)


@pytest.mark.parametrize("busy", [None, (HOST, OWN), (ALSO, OWN), (HOST, SHARED), (ALSO, SHARED)])
async def test_only_an_additional_address_may_be_in_use(build, busy, caplog):
    gateway = build(Backend())
    gateway._server.busy = [busy]
    if busy and busy[0] == HOST:
        with pytest.raises(Unavailable, match="in use"):
            await gateway.start()
        return

    assert await gateway.start() == OWN
    addresses = [(host, port, port == SHARED) for port in (OWN, SHARED) for host in (HOST, ALSO) if (host, port) != busy]
    assert gateway._server.addresses == addresses
    assert ("in use" in caplog.text) == bool(busy)


def test_the_pure_python_protobuf_runtime_is_rejected(build, monkeypatch):
    monkeypatch.setattr(module.api_implementation, "Type", lambda: "python")
    with pytest.raises(ConfigurationInvalid):
        build(Backend())


async def test_health_follows_the_backend_until_the_gateway_stops_once(build):
    backend = Backend()
    gateway = build(backend, shared_port=0, limits=Limits(calls_max=3, connections_max=4))
    server, watch = gateway._server, Call()
    await gateway.start()
    assert (len(server.addresses), server.calls_max, server.connections_max) == (2, 3, 4)

    async def check(service):
        call = Call()
        await server.method("/grpc.health.v1.Health/Check").respond(
            HealthCheckRequest(service=service).SerializeToString(), call
        )
        return call.outcome or HealthCheckResponse.FromString(call.written[0]).status

    assert [await check(service) for service in ("", DOCUMENTS, "other")] == [SERVING, SERVING, "NOT_FOUND"]
    await advance()
    watch.go_on(server.method("/grpc.health.v1.Health/Watch").respond(b"", watch))
    await advance()
    await advance(WATCH_INTERVAL_MS)
    backend.ready = False
    await expect_after(WATCH_INTERVAL_MS, lambda: len(watch.written) > 1)
    assert [each.status for each in watch.written] == [SERVING, NOT_SERVING]
    watch.task.cancel()

    backend.ready = True
    for _ in range(2):
        await gateway.stop(grace_ms=250)
    assert (await check(""), server.stops, backend.streams[0].closed) == (NOT_SERVING, [0.25], True)


class Client:
    session_id, watched, sent_to = b"id", (), None

    def __init__(self, peer, dialed=""):
        self.since_s, self.peer, self.dialed = 2, peer, dialed

    def send_on(self, gateway):
        self.sent_to = gateway


async def test_spreading_spares_workers_and_clients_that_have_left_and_yields_to_the_loop(build, monkeypatch):
    gateway, turns = build(Backend()), []
    session, worker, user, gone = map(Client, "abcd")
    pages = [Client("e", f"moot.example:{SHARED}"), Client("f", "moot.example:443")]
    monkeypatch.setattr(SharedPort, "pages", pages)
    monkeypatch.setattr(module, "SPREAD_AT_ONCE", 4)
    gateway._documents.sessions |= {session, worker, gone}
    gateway._documents.users.add(user)
    gateway._documents.workers.add(Client("b"))

    def moves(since_ms, described, directory, others, now_ms, source):
        assert since_ms == dict.fromkeys((session, user, gone, *pages), 2000) | {worker: math.inf}
        assert list(described.values()) == [Page(b"id", f"moot.example:{port}", ()) for port in (OWN, 443)]
        assert now_ms == loop.time() * 1000

        gateway._documents.sessions.remove(gone)
        loop.call_soon(turns.append, "other work")
        for count, move in enumerate([(user, "x:1"), None, (gone, "x:1"), None, (pages[0], "y:1")]):
            assert bool(turns) == (count == 4)
            yield move

    loop = asyncio.get_running_loop()
    await advance()
    await gateway.spread([], SimpleNamespace(moves=moves), SimpleNamespace(here=f"n1:{OWN}"))
    assert [each.sent_to for each in (session, worker, user, gone, *pages)] == [None, None, "x:1", None, "y:1", None]
