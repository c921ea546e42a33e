"""The introduction protocol, by which a node joins a cluster or reports new addresses.

It consists of one request and one response on the peer port of any node:

    joining node : Introduction          sent first on the connection, in place of a Hello
    other node   : Introduced, and closes

In a plain cluster, any process that can reach this port can already act as a node. A secure cluster rejects all callers except
authenticated or invited nodes. Gateways, which clients can reach, do not accept introductions.

Invariant: this module changes no cluster state. `cluster.node.membership.join_server` handles the request, and a rejection
carries its reason.
"""

from __future__ import annotations

import asyncio
import ssl
import time
from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec
from msgspec import Struct

from cluster.errors import InvitationInvalid, Unavailable
from cluster.foundation.decoding import UNDECODABLE
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Failure
from cluster.node.core.peers.lanes import FRAME_BYTES_MAX
from cluster.node.transport.dialling import dial, hang_up
from cluster.node.transport.initial_settings import InitialSettings
from cluster.node.transport.patience import note_progress, patience
from cluster.node.transport.peer_wire import (
    HELLO_BYTES_MAX,
    MAGIC,
    Authority,
    AuthorityRequest,
    FrameDecoder,
    Introduction,
    Opening,
    decode_opening,
    encode_opening,
    frame_header,
)
from cluster.node.transport.tcp_local import reason_of

INTRODUCTION_TIMEOUT_MS: Final = 15_000
"""How long the other node may remain silent before and during its response.

It allows for a leader election in the system shard, which the response waits for.
"""
DIAL_TIMEOUT_MS: Final = 2_000


class IntroductionResponse(Struct, frozen=True, array_like=True):
    """The response to a node's request to join the cluster or update its addresses (Introduction).

    metadata: the cluster metadata, including the requester's registration.
    wall_ms: the responder's wall clock.
    failure: the reason for a rejection, in which case the other fields are empty.
    secrets: the cluster secrets, if the requester does not have them.
        A router receives only the public token keys (`cluster.foundation.security.router_credential`).
    settings: the responder's initial settings, which a joining node adopts.
    """

    cluster_id: str
    metadata: bytes
    wall_ms: int
    release: str
    failure: Failure | None = None
    secrets: str = ""
    settings: InitialSettings | None = None


NOT_INVITED: Final = IntroductionResponse(
    "",
    b"",
    0,
    "",
    failure_of(InvitationInvalid("joining a secure cluster requires an invitation; create one with `moot node invite`")),
)
"""A secure cluster's response to a node that has no secrets and therefore connects without TLS."""
_decoder = msgspec.msgpack.Decoder(IntroductionResponse)
IsNode = Callable[[bytes], bool]
"""Tests whether a certificate (DER) that TLS has verified belongs to a node."""


def is_any_node(certificate_der: bytes) -> bool:
    """Whether this is a node certificate. Any CA that TLS trusts may have issued it."""
    from cluster.foundation.security.certificates import proof_of

    shown = proof_of(certificate_der)
    return shown is not None and shown.is_node


def encode_introduced(answer: IntroductionResponse) -> bytes:
    """Encode the response as a complete frame."""
    payload = MAGIC + msgspec.msgpack.encode(answer)
    return frame_header(payload) + payload


async def introduce(
    host: str,
    port: int,
    introduction: Introduction,
    tls: ssl.SSLContext | None = None,
    is_node: IsNode = is_any_node,
) -> tuple[IntroductionResponse, float]:
    """Send an introduction, and return the response and its latency in milliseconds.

    tls: a context that trusts only the cluster's CAs. Nothing is sent until the remote end has authenticated as a node.

    Raises Unavailable if there is no response or the port is not a peer port. The node may have been registered anyway, and it
    is safe to retry.
    """
    assert tls is not None or not introduction.invitation, "an invitation must not be sent without TLS"
    began = time.monotonic()
    frame = await ask(host, port, introduction, tls, FRAME_BYTES_MAX, is_node)
    try:
        answer = _decoder.decode(memoryview(frame)[len(MAGIC) :])
    except UNDECODABLE:
        raise Unavailable(f"{host}:{port} sent a response that this release cannot decode") from None
    return answer, (time.monotonic() - began) * 1000


async def fetch_authority(host: str, port: int) -> bytes:
    """Fetch the PEM certificate of the cluster's CA from a node, without sending any information about this node.

    The response is unauthenticated, so the caller must compare it with the fingerprint in the invitation. Raises Unavailable.
    """
    anybody = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    anybody.check_hostname = False
    anybody.verify_mode = ssl.CERT_NONE
    answer = decode_opening(await ask(host, port, AuthorityRequest(), anybody, HELLO_BYTES_MAX))
    if not isinstance(answer, Authority):
        raise Unavailable(f"{host}:{port} did not return its cluster's CA certificate")
    return answer.certificate.encode()


async def ask(
    host: str,
    port: int,
    question: Opening,
    tls: ssl.SSLContext | None,
    answer_bytes_max: int,
    is_node: IsNode = is_any_node,
) -> bytes:
    """Connect, send one frame and return the response. Raises Unavailable, chained to the SSLError if TLS failed."""
    where = f"{host}:{port}"
    try:
        async with patience(INTRODUCTION_TIMEOUT_MS / 1000):
            connect = partial(asyncio.open_connection, ssl=tls, server_hostname=host if tls is not None else None)
            reader, writer = await dial(host, port, DIAL_TIMEOUT_MS, connect)
            try:
                if tls is not None and tls.verify_mode is not ssl.CERT_NONE:
                    shown = writer.get_extra_info("ssl_object").getpeercert(binary_form=True) or b""
                    if not is_node(shown):
                        raise ValueError("the peer's certificate is not a node certificate")
                writer.write(encode_opening(question))
                frame = await _read(reader, answer_bytes_max)
            finally:
                hang_up(writer)
    except TimeoutError:
        raise Unavailable(f"{where} did not respond in time") from None
    except ssl.SSLError as error:
        raise Unavailable(f"{where}: {reason_of(error)}") from error
    except (OSError, ValueError) as error:
        raise Unavailable(f"{where}: {error}") from None

    if frame is None or not frame.startswith(MAGIC):
        raise Unavailable(f"{where} closed the connection; check that this is the node's peer_port (7401 by default)")
    return frame


async def _read(reader: asyncio.StreamReader, frame_bytes_max: int) -> bytes | None:
    """Read one frame. Returns None if the connection closes first or the data is not a valid frame."""
    decoder = FrameDecoder(frame_bytes_max)
    while decoder.failure is None:
        data = await reader.read(1 << 16)
        if not data:
            return None
        note_progress()
        frames = decoder.feed(data)
        if frames:
            return frames[0]
    return None
