"""Introduction of a node that joins a cluster or has new addresses: one request and one response at the peer port of any node.

    joining node : Introduction          opens the connection, where a peer would send its Hello
    other node   : Introduced, and closes

In a plain cluster whoever reaches this port can speak as a node anyway. In a secure one only nodes that have proved themselves,
or were invited, get more than a refusal. Gateways, which clients reach, do not answer introductions.

Invariant: this module changes nothing. The node decides (`cluster.node.membership.join_server`), and a refusal names the
failure.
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

from cluster.decoding import UNDECODABLE
from cluster.errors import InvitationInvalid, Unavailable
from cluster.session.failures import failure_of
from cluster.session.operations import Failure
from cluster.transport.dialling import dial
from cluster.transport.peer import FRAME_BYTES_MAX
from cluster.transport.peer_wire import (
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
from cluster.transport.tcp_local import reason_of

INTRODUCTION_TIMEOUT_MS: Final = 15_000
"""From dialling to the response, which waits for the system shard. That may be electing a leader."""
DIAL_TIMEOUT_MS: Final = 2_000


class Introduced(Struct, frozen=True, array_like=True):
    """The answer to an Introduction.

    decisions: those of the cluster, with the registration of the node that asked. wall_ms: the clock of the node that
    answers. failure: why it refuses; the other fields are empty then. secrets: those of the cluster, for a node that lacks
    them; release 0.1 ignores them.
    """

    cluster_id: str
    metadata: bytes
    wall_ms: int
    release: str
    failure: Failure | None = None
    secrets: str = ""


NOT_INVITED: Final = Introduced(
    "",
    b"",
    0,
    "",
    failure_of(InvitationInvalid("this cluster is secure, and the node came without an invitation: moot node invite")),
)
"""The answer of a secure cluster to a node that knows of no secrets, and so speaks without TLS."""
_decoder = msgspec.msgpack.Decoder(Introduced)
IsNode = Callable[[bytes], bool]
"""Whether a certificate (DER) that TLS has checked is one of a node."""


def is_any_node(certificate_der: bytes) -> bool:
    """Whether this is the certificate of a node, by the authorities that TLS trusts."""
    from cluster.security.certificates import proof_of

    shown = proof_of(certificate_der)
    return shown is not None and shown.is_node


def encode_introduced(answer: Introduced) -> bytes:
    """The answer as a complete frame."""
    payload = MAGIC + msgspec.msgpack.encode(answer)
    return frame_header(payload) + payload


async def introduce(
    host: str,
    port: int,
    introduction: Introduction,
    tls: ssl.SSLContext | None = None,
    is_node: IsNode = is_any_node,
) -> tuple[Introduced, float]:
    """Send an introduction. Returns the response, and how long it took in milliseconds.

    tls: trusts the authorities of a secure cluster alone. Nothing is sent before the other side has proved to be a node.
    Raises Unavailable when there is no response, or when that port is not for peers. The node may be registered then; sending
    the introduction again is safe.
    """
    assert tls is not None or not introduction.invitation, "the secret of an invitation is for nodes of the cluster only"
    began = time.monotonic()
    frame = await _ask(host, port, introduction, tls, FRAME_BYTES_MAX, is_node)
    try:
        answer = _decoder.decode(memoryview(frame)[len(MAGIC) :])
    except UNDECODABLE:
        raise Unavailable(f"{host}:{port} answers what this release does not understand") from None
    return answer, (time.monotonic() - began) * 1000


async def fetch_authority(host: str, port: int) -> bytes:
    """The certificate of the authority of the cluster to which the node there belongs, PEM.

    Anybody may answer, so compare it with the fingerprint in the invitation. Nothing about this node is sent. Raises
    Unavailable.
    """
    anybody = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    anybody.check_hostname = False
    anybody.verify_mode = ssl.CERT_NONE
    answer = decode_opening(await _ask(host, port, AuthorityRequest(), anybody, HELLO_BYTES_MAX))
    if not isinstance(answer, Authority):
        raise Unavailable(f"{host}:{port} does not tell the authority of its cluster")
    return answer.certificate.encode()


async def _ask(
    host: str,
    port: int,
    question: Opening,
    tls: ssl.SSLContext | None,
    answer_bytes_max: int,
    is_node: IsNode = is_any_node,
) -> bytes:
    """Dial, send one frame, and return the one that comes back. Raises Unavailable, caused by the SSLError if TLS failed."""
    where = f"{host}:{port}"
    try:
        async with asyncio.timeout(INTRODUCTION_TIMEOUT_MS / 1000):
            async with asyncio.timeout(DIAL_TIMEOUT_MS / 1000):
                connect = partial(asyncio.open_connection, ssl=tls, server_hostname=host if tls is not None else None)
                reader, writer = await dial(host, port, DIAL_TIMEOUT_MS, connect)
            try:
                if tls is not None and tls.verify_mode is not ssl.CERT_NONE:
                    shown = writer.get_extra_info("ssl_object").getpeercert(binary_form=True) or b""
                    if not is_node(shown):
                        raise ValueError("its certificate is not one of a node")
                writer.write(encode_opening(question))
                frame = await _read(reader, answer_bytes_max)
            finally:
                writer.transport.abort()
    except TimeoutError:
        raise Unavailable(f"{where} did not answer in time") from None
    except ssl.SSLError as error:
        raise Unavailable(f"{where}: {reason_of(error)}") from error
    except (OSError, ValueError) as error:
        raise Unavailable(f"{where}: {error}") from None
    if frame is None or not frame.startswith(MAGIC):
        raise Unavailable(f"{where} hung up; the address of a node here is that of its peer_port (7401 if not configured)")
    return frame


async def _read(reader: asyncio.StreamReader, frame_bytes_max: int) -> bytes | None:
    """One frame; None if the other side closes before, or sends something else."""
    decoder = FrameDecoder(frame_bytes_max)
    while decoder.failure is None:
        data = await reader.read(1 << 16)
        if not data:
            return None
        frames = decoder.feed(data)
        if frames:
            return frames[0]
    return None
