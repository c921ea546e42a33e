"""Tests that nodes of a secure cluster accept only each other, and reject attackers and misconfigured nodes."""

from __future__ import annotations

import asyncio
import contextlib
import random
import ssl
from collections.abc import AsyncIterator, Callable

import pytest
from msgspec.structs import replace

from cluster.errors import InvitationInvalid, Unavailable
from cluster.foundation.security.certificates import (
    CertificateAuthority,
    CertificateIdentity,
    certificate_fingerprint,
    node_uri,
)
from cluster.foundation.security.tls import newcomer_context, peer_contexts
from cluster.foundation.session.failures import error_of
from cluster.ids import NodeId
from cluster.node.core.peers.lanes import Lane
from cluster.node.transport import tcp_inbound
from cluster.node.transport.authentication import PeerAuthenticator
from cluster.node.transport.introduction import IntroductionResponse, fetch_authority, introduce
from cluster.node.transport.peer import Refusal
from cluster.node.transport.peer_wire import (
    HEADER,
    PROTOCOL_VERSION_MIN,
    Hello,
    Introduction,
    Refused,
    decode_opening,
    encode_opening,
)
from tests.listening import TIMEOUT_S
from tests.node.transport.recorder import CLUSTER, HOST, Peer, eventually, join
from tests.node.transport.secured import AUTHORITY, FOREIGN, certificate, contexts, proof, registered_key, without_certificate

NEWCOMER = Introduction(1, 2, "1", "", "n9", "ab" * 16, HOST, 1, 2, 3, "", "", 5, "cd" * 32, "a secret")
GATEWAY = contexts(AUTHORITY.sign_gateway(CLUSTER, "n2", [HOST]))
IMPOSTORS = {
    "no certificate": (without_certificate, Refusal.UNPROVEN),
    "another authority": (lambda: contexts(certificate("n2", authority=FOREIGN)).dialling, Refusal.UNPROVEN),
    "a gateway": (lambda: GATEWAY.dialling, Refusal.UNPROVEN),
    "another cluster": (lambda: contexts(certificate("n2", cluster_id="cluster-two")).dialling, Refusal.UNPROVEN),
    "another node": (lambda: contexts(certificate("n3")).dialling, Refusal.WRONG_KEY),
    "a thief of the authority's key": (lambda: contexts(certificate("n2", key="thief")).dialling, Refusal.WRONG_KEY),
    "without TLS": (lambda: None, Refusal.UNPROVEN),
}


def secure(name: str, **options: object) -> Peer:
    return Peer(name, proof=proof(name), **options)  # type: ignore[arg-type]


async def answer_to(port: int, tls: ssl.SSLContext | None, opening: bytes) -> bytes:
    """What comes back until the node closes. In TLS 1.3 the dialler is told of a refused certificate only when it reads."""
    reader, writer = await asyncio.open_connection(HOST, port, ssl=tls)
    writer.write(opening)
    answer = b""
    async with asyncio.timeout(TIMEOUT_S):
        with contextlib.suppress(ConnectionError, ssl.SSLError):
            answer = await reader.read()
    writer.transport.abort()
    return answer


async def test_authenticated_nodes_exchange_frames() -> None:
    async with secure("n1") as n1, secure("n2") as n2:
        await join(n1, n2)
        source = random.Random(7)
        sent: dict[Lane, list[bytes]] = {lane: [] for lane in Lane}
        for number in range(300):
            lane = source.choice(list(Lane))
            sent[lane].append(number.to_bytes(4, "big") * source.choice([1, 50, 5_000]))
            assert n1.transport.send(n2.name, lane, sent[lane][-1])
        await n2.events.until(lambda: len(n2.events.frames) == 300)
        assert {lane: n2.events.payloads(lane) for lane in Lane} == sent
        assert not n1.transport.counters.refusals
        assert not n2.transport.counters.refusals


@pytest.mark.slow
@pytest.mark.parametrize("who", IMPOSTORS)
async def test_a_peer_that_does_not_authenticate_as_a_node_is_rejected_and_changes_nothing(
    who: str, caplog: pytest.LogCaptureFixture
) -> None:
    """A forged Hello with a high boot generation would lock out the real node."""
    tls, refusal = IMPOSTORS[who]
    shown, told = proof("n1"), list[tuple[str, str, str]]()
    shown.refused = lambda *said: told.append(said)
    async with Peer("n1", proof=shown) as n1:
        answer = await answer_to(
            n1.port, tls(), encode_opening(Hello(1, PROTOCOL_VERSION_MIN, CLUSTER, "n2", "n1", 1 << 40, Lane.RAFT, 1))
        )
        if who != "another authority":  # which TLS refuses
            assert decode_opening(answer[HEADER.size :]) == Refused(refusal)
        assert n1.transport.counters.refusals == {refusal: 1}
        assert refusal.value in caplog.text
        assert told == [("unknown peer" if who == "another authority" else "n2", HOST, refusal.name)]
        async with secure("n2") as n2:
            await join(n1, n2)
            assert n1.events.connected == [(n2.name, 1)]


@contextlib.asynccontextmanager
async def listening(tls: ssl.SSLContext | None, answer: bytes) -> AsyncIterator[tuple[int, list[bytes]]]:
    """A false server: its port, and what it was told."""
    heard: list[bytes] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(answer)
        with contextlib.suppress(ConnectionError, ssl.SSLError):
            heard.append(await reader.read(1000))
        writer.transport.abort()

    server = await asyncio.start_server(serve, HOST, 0, ssl=tls)
    try:
        yield server.sockets[0].getsockname()[1], heard
    finally:
        server.close()


@pytest.mark.parametrize(
    ("tls", "refusal"),
    [
        (lambda: contexts(certificate("n2", authority=FOREIGN)).accepting, Refusal.UNPROVEN),
        (lambda: GATEWAY.accepting, Refusal.UNPROVEN),
        (lambda: contexts(certificate("n3")).accepting, Refusal.WRONG_KEY),
        (lambda: contexts(certificate("n2", key="thief")).accepting, Refusal.WRONG_KEY),
        (lambda: None, Refusal.UNPROVEN),
    ],
    ids=["another authority", "a gateway", "another node", "a thief of the authority's key", "without TLS"],
)
async def test_an_impostor_that_answers_a_dial_receives_nothing_and_is_not_trusted(
    tls: Callable[[], ssl.SSLContext | None], refusal: Refusal
) -> None:
    """A false `removed` would end the node."""
    async with listening(tls(), encode_opening(Refused(Refusal.REMOVED))) as (port, heard), secure("n1") as n1:
        n1.transport.connect(NodeId("n2"), HOST, port)
        await eventually(lambda: refusal in n1.transport.counters.refusals)
        assert n1.transport.counters.refusals.keys() == {refusal}
        assert n1.events.order == []
        assert CLUSTER.encode() not in b"".join(heard)


async def test_a_node_whose_key_is_not_registered_yet_is_accepted() -> None:
    async with secure("n1") as n1, secure("n8") as n8:
        assert registered_key(n8.name) == b""
        await join(n1, n8)


async def test_a_former_ca_is_trusted_only_for_registered_keys() -> None:
    """A node that was away still has it, and so may somebody who stole it."""
    newest = CertificateAuthority.create()
    own = peer_contexts(certificate("n1", authority=newest), newest.certificate_pem, AUTHORITY.certificate_pem)
    judge = PeerAuthenticator(own, CLUSTER, registered_key, unaware=lambda: unaware)
    unaware = False
    shown = {
        "registered": certificate("n2"),
        "new": certificate("n8", authority=newest),
        "new, of the former": certificate("n8"),
        "registered, with another key": certificate("n2", key="thief", authority=newest),
    }
    believed = {who: judge.is_node(ssl.PEM_cert_to_DER_cert(each.certificate.decode())) for who, each in shown.items()}
    assert [who for who, is_node in believed.items() if is_node] == ["registered", "new"]
    unaware = True
    assert not judge.is_node(ssl.PEM_cert_to_DER_cert(shown["registered"].certificate.decode())), "it may be the stolen one"
    assert judge.is_node(ssl.PEM_cert_to_DER_cert(shown["new"].certificate.decode()))
    unaware = False
    async with Peer("n1", proof=judge) as n1:
        tls = peer_contexts(shown["new, of the former"], newest.certificate_pem).dialling
        answer = await answer_to(
            n1.port, tls, encode_opening(Hello(1, PROTOCOL_VERSION_MIN, CLUSTER, "n8", "n1", 1, Lane.RAFT, 1))
        )
        assert decode_opening(answer[HEADER.size :]) == Refused(Refusal.UNPROVEN)


async def test_a_removed_node_is_notified_by_an_authenticated_node() -> None:
    async with secure("n1") as n1, secure("n2") as n2:
        n1.transport.bar(n2.name)
        n2.connect(n1)
        await n2.events.until(lambda: len(n2.events.order) >= len(Lane))
        assert set(n2.events.order) == {"barred by n1"}
        assert n1.events.order == []


async def test_plain_and_secure_nodes_refuse_each_other_and_say_why(caplog: pytest.LogCaptureFixture) -> None:
    async with secure("n1") as n1, Peer("n2") as plain:
        plain.connect(n1)
        await eventually(lambda: Refusal.UNPROVEN in plain.transport.counters.refusals)
        assert "unproven: the peer is in a secure cluster" in caplog.text
        assert "connection from n2" in caplog.text
        caplog.clear()
        n1.connect(plain)
        await eventually(lambda: "unproven: the peer uses TLS" in caplog.text)
        await eventually(lambda: "unproven: the peer does not use TLS" in caplog.text)
        assert n1.events.order == plain.events.order == []


async def test_a_node_of_the_first_release_just_hangs_up_and_that_is_explained(caplog: pytest.LogCaptureFixture) -> None:
    async def hang_up(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(1)
        writer.close()

    server = await asyncio.start_server(hang_up, HOST, 0)
    async with server, secure("n1") as n1:
        n1.transport.connect(NodeId("n2"), HOST, server.sockets[0].getsockname()[1])
        await eventually(lambda: bool(n1.transport.refusals))
        why = "unproven: the peer disconnected during the TLS handshake; it may have different cluster secrets, or none"
        assert n1.transport.refusals == {"n2": why}
        assert why in caplog.text


# -- joining -------------------------------------------------------------------------------------------------------------


class Sponsor:
    """Answers introductions, and keeps them."""

    def __init__(self) -> None:
        self.asked: list[tuple[Introduction, CertificateIdentity | None]] = []

    async def answer(self, introduction: Introduction, shown: CertificateIdentity | None) -> IntroductionResponse:
        self.asked.append((introduction, shown))
        return IntroductionResponse(CLUSTER, b"decisions", 7, "1", secrets="of the cluster")


async def test_a_joining_node_verifies_the_ca_before_it_presents_its_invitation() -> None:
    sponsor = Sponsor()
    async with secure("n1", on_introduction=sponsor.answer) as n1:
        authority = await fetch_authority(HOST, n1.port)
        assert certificate_fingerprint(authority) == certificate_fingerprint(AUTHORITY.certificate_pem)
        answer, _ = await introduce(HOST, n1.port, NEWCOMER, newcomer_context(authority))
        assert answer.secrets == "of the cluster"
        assert sponsor.asked == [(NEWCOMER, None)]
        assert not n1.transport.counters.refusals


async def test_a_node_with_secrets_proves_its_name_when_it_introduces_itself() -> None:
    sponsor = Sponsor()
    async with secure("n1", on_introduction=sponsor.answer) as n1:
        await introduce(HOST, n1.port, NEWCOMER, contexts(certificate("n9")).dialling)
        ((_, shown),) = sponsor.asked
        assert shown is not None
        assert shown.uri == node_uri(CLUSTER, "n9")


@pytest.mark.parametrize(
    "tls", [contexts(certificate("n1", authority=FOREIGN)).accepting, GATEWAY.accepting], ids=["another authority", "a gateway"]
)
async def test_a_false_server_never_sees_the_invitation(tls: ssl.SSLContext) -> None:
    async with listening(tls, b"") as (port, heard):
        with pytest.raises(Unavailable, match="certificate"):
            await introduce(HOST, port, NEWCOMER, without_certificate())
        assert b"".join(heard) == b""


async def test_a_node_without_secrets_or_invitation_learns_what_it_needs() -> None:
    sponsor = Sponsor()
    async with secure("n1", on_introduction=sponsor.answer) as n1:
        answer, _ = await introduce(HOST, n1.port, replace(NEWCOMER, invitation=""))
        assert answer.failure is not None
        assert isinstance(error_of(answer.failure), InvitationInvalid)
        assert sponsor.asked == []


async def test_a_plain_node_has_no_ca_to_present() -> None:
    async with Peer("n1") as plain:
        with pytest.raises(Unavailable, match="does not use TLS"):
            await fetch_authority(HOST, plain.port)
        with pytest.raises(Unavailable, match="does not use TLS"):
            await introduce(HOST, plain.port, NEWCOMER, without_certificate())


@pytest.mark.slow
async def test_unauthenticated_connections_leave_capacity_for_nodes_with_a_certificate() -> None:
    waiting = asyncio.Event()

    async def slow(introduction: Introduction, shown: CertificateIdentity | None) -> IntroductionResponse:
        if shown is None:
            await waiting.wait()
        return IntroductionResponse(CLUSTER, b"", 7, "1")

    async with secure("n1", on_introduction=slow) as n1:
        room = tcp_inbound.INTRODUCTIONS_MAX // 2
        strangers = [asyncio.ensure_future(introduce(HOST, n1.port, NEWCOMER, without_certificate())) for _ in range(room)]
        await eventually(lambda: len(n1.transport._inbound._introductions) == room)
        with pytest.raises(Unavailable):
            await introduce(HOST, n1.port, NEWCOMER, without_certificate())
        await introduce(HOST, n1.port, NEWCOMER, contexts(certificate("n9")).dialling)
        waiting.set()
        await asyncio.gather(*strangers)


# -- silence -------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("tls", [None, without_certificate()], ids=["before the handshake", "after the handshake"])
async def test_a_silent_connection_is_closed(tls: ssl.SSLContext | None, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tcp_inbound, "HANDSHAKE_TIMEOUT_MS", 300)
    async with secure("n1") as n1:
        assert await answer_to(n1.port, tls, b"") == b""
        assert n1.transport.counters.refusals == {Refusal.HANDSHAKE_TIMEOUT: 1}


async def test_connections_are_counted_before_their_handshake(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tcp_inbound, "INBOUND_CONNECTIONS_MAX", 2)
    async with secure("n1") as n1:
        silent = [await asyncio.open_connection(HOST, n1.port) for _ in range(2)]
        await eventually(lambda: len(n1.transport._inbound._accepted) == 2)
        assert await answer_to(n1.port, None, b"") == b""
        assert n1.transport.counters.refusals == {Refusal.TOO_MANY_CONNECTIONS: 1}
        for _, writer in silent:
            writer.close()
