"""Tests for the client port of a secure cluster, which uses TLS and authenticates only by token."""

from __future__ import annotations

import asyncio
import logging
import ssl
import time
from typing import Any

import grpc
import pytest
import uvloop
from grpc import aio
from msgspec.structs import replace

from cluster.errors import Unauthenticated, Unavailable
from cluster.foundation.access import Revocation
from cluster.foundation.http2.limits import Http2Limits
from cluster.foundation.security.tls import gateway_context
from cluster.foundation.security.tokens import LEEWAY_S, TokenSigner
from cluster.foundation.session.identity import new_identity
from cluster.router.auth import audit
from cluster.router.auth.stream_token import StreamToken
from cluster.router.calls import while_token_valid
from cluster.router.grpc.session import GrpcSession
from cluster.router.port_state import PortState
from cluster.router.server import Gateway
from cluster.v1 import admin_pb2
from cluster.v1 import documents_pb2 as wire
from tests.router.echo_backend import EchoBackend
from tests.router.live_serving import socket
from tests.router.secure import (
    ACCESS,
    AUTHORITY,
    CLUSTER,
    NAMES,
    SIGNER,
    TOKEN_KEY,
    TRUSTING,
    bearer,
    identity,
    serving_securely,
    token_of,
)
from tests.router.serving import ADMIN, ALICE, NOW_MS, SESSION, Caller, ending_of, eventually, info_of
from tests.router.shared_port import over_http2

pytestmark = pytest.mark.slow

CREATE = wire.CreateRequest(document=wire.Document(space="text", key="a"))
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"


async def refusal(caller: Caller, metadata: Any, method: str = "Create", **options: Any) -> str:
    """The cause for which a call is refused as unauthenticated."""
    error = await caller.refusal(method, CREATE, metadata=metadata, **options)
    assert error.code() is grpc.StatusCode.UNAUTHENTICATED, error.details()
    info = info_of(error)
    assert info.reason == "UNAUTHENTICATED"
    return str(info.metadata["cause"])


async def test_a_token_authenticates_its_principal_at_every_entry_point() -> None:
    async with serving_securely() as caller:
        await caller.unary("Create", CREATE, wire.CreateResponse, metadata=bearer("alice@staff"))
        assert caller.backend.seen[0].principal == "alice@staff"
        watch = caller.watch(wire.WatchRequest(document=CREATE.document), metadata=bearer("bob@staff"))
        assert (await watch.read()).position.index == 1
        watch.cancel()
        session = caller.stream(metadata=bearer("n1@node"))
        await session.write(wire.SessionRequest(open=wire.Open(session=bytes(16))))
        await caller.unary("GetStatus", b"", admin_pb2.GetStatusResponse, service=ADMIN, metadata=bearer("n1@node"))
        session.cancel()


def expired() -> str:
    return TokenSigner(TOKEN_KEY, CLUSTER).create("alice@staff", 60, int(time.time()) - 600)


def foreign() -> str:
    return TokenSigner(TOKEN_KEY, "c2" * 16).create("alice@staff", 60, int(time.time()))


ATTACKS: dict[str, tuple[Any, str]] = {
    "no token": (lambda: (), "missing"),
    "two tokens": (lambda: (*bearer("alice@staff"), *bearer("alice@staff")), "several"),
    "another scheme": (lambda: (("authorization", "Basic YWxpY2U6"),), "malformed"),
    "no scheme": (lambda: (("authorization", token_of("alice@staff")),), "malformed"),
    "garbage": (lambda: (("authorization", "Bearer garbage"),), "malformed"),
    "expired": (lambda: (("authorization", f"Bearer {expired()}"),), "expired"),
    "of another cluster": (lambda: (("authorization", f"Bearer {foreign()}"),), "other_cluster"),
    "for the cluster itself": (lambda: bearer("operator@moot"), "authority"),
    "for a document": (lambda: bearer("document:chat/lobby@moot"), "authority"),
    "of an unknown authority": (lambda: bearer("alice@acme"), "authority"),
    "the header of plain clusters": (lambda: ALICE, "header"),
    "that header beside a token": (lambda: (*ALICE, *bearer("alice@staff")), "header"),
}


async def test_invalid_credentials_are_rejected_at_every_entry_point() -> None:
    """From loopback too: proxies and sidecars call from there."""
    async with serving_securely() as caller:
        for name, (metadata, cause) in ATTACKS.items():
            assert await refusal(caller, metadata()) == cause, name
            assert await refusal(caller, metadata(), "GetStatus", service=ADMIN) == cause, name
            watch = caller.watch(wire.WatchRequest(document=CREATE.document), metadata=metadata())
            for call in (watch, caller.stream(metadata=metadata())):
                code, info = await ending_of(call)
                assert (code, info.metadata["cause"]) == (grpc.StatusCode.UNAUTHENTICATED, cause), name
        assert caller.backend.submitted == 0
        assert caller.backend.admin_calls == []


async def test_a_stream_ends_with_the_token_that_opened_it() -> None:
    """The first stream opens just before the end of its token, the other has time."""
    now_s = int(time.time())
    short, long = ((("authorization", f"Bearer {SIGNER.create('alice@staff', ttl_s, now_s)}"),) for ttl_s in (60, 3_600))
    almost_s = now_s + 60 + LEEWAY_S - 0.2
    async with serving_securely(identity=identity(clock_s=lambda: almost_s)) as caller:
        await caller.unary("Create", CREATE, wire.CreateResponse, metadata=short)
        watching = caller.watch(wire.WatchRequest(document=CREATE.document), metadata=long)
        for call in (caller.watch(wire.WatchRequest(document=CREATE.document), metadata=short), caller.stream(metadata=short)):
            code, info = await ending_of(call)
            assert (code, info.reason, info.metadata["retryable"]) == (grpc.StatusCode.UNAUTHENTICATED, "TOKEN_EXPIRED", "true")
        await eventually(lambda: len(caller.backend.streams) == 2)
        assert (await watching.read()).position.index == 1
        watching.cancel()


async def test_streams_are_renewed_by_the_same_principal_only() -> None:
    async with serving_securely() as caller:
        session = caller.stream(metadata=bearer("alice@staff"))
        await session.write(wire.SessionRequest(open=wire.Open(session=SESSION)))
        first = (await session.read()).opened
        assert first.token_expires_ms > time.time() * 1000
        work = caller.stream("Work", metadata=bearer("alice@staff"))
        await work.write(wire.WorkRequest(open=wire.WorkOpen(space="text")))
        await work.read()
        for call, frame in ((session, wire.SessionRequest), (work, wire.WorkRequest)):
            await call.write(frame(token=token_of("alice@staff", 3_600)))
            if call is session:
                assert (await call.read()).opened.token_expires_ms > first.token_expires_ms + 3_000_000
            await call.write(frame(token=token_of("bob@staff")))
            code, info = await ending_of(call)
            assert (code, info.metadata["cause"]) == (grpc.StatusCode.UNAUTHENTICATED, "principal")


@pytest.mark.parametrize(("ahead_ms", "left_ms"), [(0, 600_000), (700, 599_300), (7_200_000, 600_000)])
async def test_a_client_can_determine_the_remaining_lifetime_of_its_token(ahead_ms: int, left_ms: int) -> None:
    """This holds even after a clock has been ahead."""
    now_s = int(time.time())
    token = (("authorization", f"Bearer {SIGNER.create('alice@staff', 600, now_s)}"),)
    async with serving_securely(identity=identity(clock_s=lambda: now_s), clock_ms=lambda: now_s * 1000 + ahead_ms) as caller:
        session = caller.stream(metadata=token)
        await session.write(wire.SessionRequest(open=wire.Open(session=new_identity(0, bytes(10)))))
        opened = (await session.read()).opened
        assert opened.token_expires_ms - opened.time_ms == left_ms
        session.cancel()


async def test_open_streams_end_when_their_tokens_are_revoked() -> None:
    """Those of others stay."""
    known = ACCESS
    checking = identity(lambda: known)
    async with serving_securely(identity=checking) as caller:
        await caller.unary("Create", CREATE, wire.CreateResponse, metadata=bearer("alice@staff"))
        request = wire.WatchRequest(document=CREATE.document)
        watches = [caller.watch(request, metadata=bearer(who)) for who in ("alice@staff", "bob@staff")]
        for watch in watches:
            await watch.read()
        session = caller.stream(metadata=bearer("alice@staff"))
        await session.write(wire.SessionRequest(open=wire.Open(session=SESSION)))
        await session.read()
        first = {"open": {"session": SESSION.hex()}, "metadata": dict(bearer("alice@staff"))}
        async with socket(caller.port, first=first, tls=TRUSTING) as page:
            await page.message()
            known = replace(ACCESS, revocations=(Revocation("alice@staff", int(time.time()) + 3_600),))
            checking.learn()
            assert (await page.refusal())["details"]["cause"] == "revoked"
        for call in (watches[0], session):
            code, info = await ending_of(call)
            assert (code, info.metadata["cause"]) == (grpc.StatusCode.UNAUTHENTICATED, "revoked")
        assert await refusal(caller, bearer("alice@staff")) == "revoked"
        (stream,) = checking.streams
        assert stream.caller.principal == "bob@staff"
        watches[1].cancel()


class Deaf:
    """A call whose client sends frames, and reads when it likes."""

    def __init__(self, who: str, *frames: wire.SessionRequest) -> None:
        self.metadata = bearer(who)
        self.headers: dict[bytes, bytes] = {}
        self.frames = list(frames)
        self.written: list[wire.SessionResponse] = []

    def peer(self) -> str:
        return "ipv4:127.0.0.1:1"

    async def read(self) -> wire.SessionRequest:
        if not self.frames:
            await asyncio.Event().wait()
        return self.frames.pop(0)

    async def write(self, frame: wire.SessionResponse) -> None:
        self.written.append(frame)


async def test_a_stream_that_is_slow_to_close_does_not_delay_closing_others() -> None:
    known = ACCESS
    checking = identity(lambda: known)
    ending, ended = asyncio.Event(), asyncio.Event()

    async def serve() -> None:
        async with while_token_valid(checking, Deaf("alice@staff")):
            try:
                await asyncio.Event().wait()
            finally:
                ending.set()
                await ended.wait()

    serving_alice = asyncio.create_task(serve())
    await eventually(lambda: bool(checking.streams))
    known = replace(ACCESS, revocations=(Revocation("alice@staff", int(time.time()) + 3_600),))
    checking.learn()
    await ending.wait()
    checking.revalidate_streams()
    ended.set()
    with pytest.raises(Unauthenticated, match="revoked"):
        await serving_alice


async def test_token_renewals_that_arrive_together_get_one_response() -> None:
    """Otherwise the answers would pile up for a client that does not read them."""
    newer = wire.SessionRequest(token=token_of("alice@staff", 3_600))
    call: Any = Deaf("alice@staff", wire.SessionRequest(open=wire.Open(session=SESSION)), *[newer] * 100)
    proof = StreamToken(identity(), call.peer(), call.metadata, lambda why: None)
    session = GrpcSession(PortState(EchoBackend(), identity(), clock_ms=lambda: NOW_MS), proof.caller, call, proof)
    running = asyncio.create_task(session.run())
    await eventually(lambda: len(call.written) > 1)
    first, second = call.written
    assert second.opened.token_expires_ms > first.opened.token_expires_ms
    running.cancel()
    proof.close()


async def test_unauthenticated_input_is_not_decoded() -> None:
    """They learn of the missing token, not of what is wrong with their bytes."""
    async with serving_securely() as caller:
        for method, service in (("Create", "cluster.v1.DocumentService"), ("DeploySpace", ADMIN)):
            error = await caller.refusal(method, b"\xff" * 100, service=service, metadata=())
            assert info_of(error).metadata["cause"] == "missing"


async def test_tokens_and_payloads_are_in_no_log(caplog: pytest.LogCaptureFixture) -> None:
    secret = "hunter2"
    caplog.set_level(logging.DEBUG)
    tokens = [token_of("olga@staff"), expired(), foreign(), token_of("alice@acme"), secret]
    said = ""
    async with serving_securely() as caller:
        request = admin_pb2.DeploySpaceRequest(space="text", bundle=secret.encode())
        for token in tokens:
            metadata = (("authorization", f"Bearer {token}"),)
            try:
                await caller.unary("DeploySpace", request, admin_pb2.DeploySpaceResponse, service=ADMIN, metadata=metadata)
            except aio.AioRpcError as error:
                said += str(error)
    audited = [record.getMessage() for record in caplog.records if record.name == "cluster.audit"]
    assert audited[0] == (
        '{"who": "olga@staff", "address": "127.0.0.1", "method": "DeploySpace", "target": "text", "outcome": "ok"}'
    )
    assert audited[1] == '{"address": "127.0.0.1", "method": "DeploySpace", "outcome": "UNAUTHENTICATED expired"}'
    assert len(audited) == len(tokens)
    for token in tokens:
        assert token not in caplog.text + said
        assert token.rpartition(".")[2] not in caplog.text


def test_a_flood_of_failed_authentications_does_not_fill_the_log(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    budget = audit.AuditRateLimit()
    assert [budget.admits(5.0) for _ in range(100)] == [True] * 20 + [False] * 80
    assert budget.admits(6.0)
    assert [record.getMessage() for record in caplog.records] == ['{"outcome": "80 more failed proofs"}']


# -- who does not speak TLS ----------------------------------------------------------------------------------------------


async def test_a_grpc_client_without_tls_gets_an_explanation() -> None:
    async with serving_securely() as caller, aio.insecure_channel(f"127.0.0.1:{caller.port}") as channel:
        plain = Caller(channel, caller.backend, caller.gateway, caller.port)
        assert await refusal(plain, ALICE) == "plain_text"
        code, info = await ending_of(plain.stream())
        assert (code, info.metadata["cause"]) == (grpc.StatusCode.UNAUTHENTICATED, "plain_text")


async def exchange(port: int, data: bytes) -> bytes:
    """Send bytes without TLS, and read until the other side closes the connection."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(data)
    try:
        return await asyncio.wait_for(reader.read(), 10)
    finally:
        writer.close()


@pytest.mark.parametrize("request_", [b"GET / HTTP/1.1\r\nhost: x\r\n\r\n", b"hello\n"])
async def test_a_browser_without_tls_gets_an_explanation(request_: bytes) -> None:
    async with serving_securely() as caller:
        answer = await exchange(caller.port, request_)
        assert await over_http2(caller.port, "/") == ("400", b"this port requires TLS: use https://\n")
    assert answer.startswith(b"HTTP/1.1 400 ")
    assert answer.endswith(b"this port requires TLS: use https://\n")


async def test_a_client_with_tls_at_a_plain_port_learns_that_there_is_none(caller: Caller) -> None:
    with pytest.raises(ssl.SSLError, match=r"WRONG_VERSION_NUMBER|RECORD_LAYER_FAILURE"):
        await asyncio.open_connection("127.0.0.1", caller.port, ssl=TRUSTING)
    credentials = grpc.ssl_channel_credentials(AUTHORITY.certificate_pem)
    async with aio.secure_channel(f"127.0.0.1:{caller.port}", credentials) as channel:
        secure = Caller(channel, caller.backend, caller.gateway, caller.port)
        with pytest.raises(aio.AioRpcError, match="WRONG_VERSION_NUMBER"):
            await secure.unary("Create", CREATE, wire.CreateResponse)


async def test_a_certificate_of_another_cluster_is_not_trusted() -> None:
    other = type(AUTHORITY).create()
    async with serving_securely() as caller:
        trusting = ssl.create_default_context(cadata=other.certificate_pem.decode())
        with pytest.raises(ssl.SSLCertVerificationError):
            await asyncio.open_connection("127.0.0.1", caller.port, ssl=trusting)


# -- connections that lead nowhere ---------------------------------------------------------------------------------------


async def test_silent_or_garbage_connections_are_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Before the handshake, in the middle of it, and after it."""
    monkeypatch.setattr("cluster.foundation.http2.server.server.Http2Limits", lambda: Http2Limits(handshake_ms=50))
    monkeypatch.setattr("cluster.foundation.http2.server.server.TICK_S", 0.02)
    async with serving_securely() as caller:
        assert await exchange(caller.port, b"") == b""
        assert await exchange(caller.port, b"\x16\x03\x01\x02\x00") == b""
        assert (await exchange(caller.port, b"\x16" * 1_000))[:1] in (b"", b"\x15"), "an alert or nothing"
        server: Any = caller.gateway._server
        hasty, server.limits = server.limits, Http2Limits()  # an honest handshake may take longer than that
        reader, writer = await asyncio.open_connection("127.0.0.1", caller.port, ssl=TRUSTING)
        server.limits = hasty
        assert await asyncio.wait_for(reader.read(), 10) == b""
        writer.close()
        await exchange(caller.port, PREFACE)
        server.limits = Http2Limits()
        await caller.unary("Create", CREATE, wire.CreateResponse, metadata=bearer("alice@staff"))


def test_a_secure_gateway_also_works_on_the_event_loop_of_nodes() -> None:
    async def check() -> None:
        async with serving_securely() as caller:
            await caller.unary("Create", CREATE, wire.CreateResponse, metadata=bearer("alice@staff"))
            assert (await exchange(caller.port, b"GET / HTTP/1.1\r\n\r\n")).startswith(b"HTTP/1.1 400 ")
            silent = await asyncio.open_connection("127.0.0.1", caller.port, ssl=TRUSTING)
            half = await asyncio.open_connection("127.0.0.1", caller.port)
            half[1].write(b"\x16")
        assert await silent[0].read() == b"", "the stop of a gateway ends all connections"
        for _, writer in (silent, half):
            writer.close()

    uvloop.run(check())


# -- starting ------------------------------------------------------------------------------------------------------------


async def test_an_address_in_use_is_reported() -> None:
    async with serving_securely() as caller:
        tls = gateway_context(AUTHORITY.sign_gateway(CLUSTER, "n1", NAMES))
        with pytest.raises(Unavailable, match=f"127.0.0.1:{caller.port}"):
            await Gateway(EchoBackend(), port=caller.port, tls=tls).start()
