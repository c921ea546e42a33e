"""Inbound TCP connections, which validate a peer's Hello and then deliver its frames.

Invariants:
- For each peer and lane, only the latest dial of the latest process delivers frames. Frames therefore stay in order across
  reconnects, and none from an earlier process is delivered.
- In a secure cluster, a Hello changes no state and no frame is delivered until the peer has authenticated.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final, cast

from cluster.foundation.http2.dual_stack import unmap_address
from cluster.foundation.logs import log_event
from cluster.ids import NodeId, is_router
from cluster.node.core.peers.lanes import FRAME_BYTES_MAX, Lane
from cluster.node.core.peers.receipts import UNCONNECTED, Count
from cluster.node.transport.introduction import INTRODUCTION_TIMEOUT_MS, NOT_INVITED, IntroductionResponse, encode_introduced
from cluster.node.transport.peer import Refusal
from cluster.node.transport.peer_wire import (
    HELLO_BYTES_MAX,
    PROBE_DIAL,
    Authority,
    FrameDecoder,
    Hello,
    Introduction,
    Refused,
    check_hello,
    decode_opening,
    encode_opening,
    is_tls,
    version_remedy,
)
from cluster.node.transport.tcp_local import HANDSHAKE_TIMEOUT_MS, LocalEnd, reason_of, tune

if TYPE_CHECKING:
    from cluster.foundation.security.certificates import CertificateIdentity
    from cluster.node.transport.tcp_tls import TlsTransport

INBOUND_CONNECTIONS_MAX: Final = 1024
SILENCE_MS: Final = 1_000
"""At the connection limit, a new connection evicts one that has not identified itself for this long, so peers can still
connect.
"""
INTRODUCTIONS_MAX: Final = 16
"""The maximum number of concurrent introductions. Further connections are closed, and their nodes retry. In a secure cluster,
half are reserved for nodes with a certificate.
"""
NAME_LOGGED_MAX: Final = 64
OnIntroduction = Callable[[Introduction, "CertificateIdentity | None"], Awaitable[IntroductionResponse]]
"""The handler for introductions. It receives the caller's certified identity, or None without a certificate."""

_log = logging.getLogger(__name__)


class InboundConnections:
    """The table of this node's inbound peer connections, which tracks the current one for each (peer, lane).

    on_admitted: called after each accepted Hello with the peer, the lane, and whether the peer's process is new.
    on_introduction: the handler for join requests.
    connections_max: the connection limit, which is capped at INBOUND_CONNECTIONS_MAX.
    """

    def __init__(
        self,
        local: LocalEnd,
        on_admitted: Callable[[NodeId, Lane, bool], None],
        on_introduction: OnIntroduction | None,
        connections_max: int,
    ) -> None:
        self.local = local
        self._on_introduction = on_introduction
        self._introductions: set[asyncio.Task[None]] = set()
        self._on_admitted = on_admitted
        self._accepted: dict[Inbound, float] = {}
        """The time at which each connection was accepted, oldest first."""
        self._connections_max = connections_max
        self._current: dict[tuple[NodeId, Lane], Inbound] = {}

    def accept(self) -> Inbound:
        return Inbound(self)

    def connected_lanes(self) -> set[tuple[NodeId, Lane]]:
        """Return the (peer, lane) pairs that are connected to this node."""
        return set(self._current)

    def count(self, node: NodeId, lane: Lane) -> Count:
        """Return what has arrived on a peer's current connection."""
        current = self._current.get((node, lane))
        if current is None:
            return UNCONNECTED
        return Count(current.age[1], current.frames_received, current.bytes_received)

    def abort_all(self) -> None:
        for task in self._introductions:
            task.cancel()
        for inbound in list(self._accepted):
            inbound.abort()

    def close_peer(self, node: NodeId) -> None:
        """Close all inbound connections from a peer."""
        for lane in Lane:
            current = self._current.get((node, lane))
            if current is not None:
                current.abort()

    def close_versions_below(self, version: int) -> None:
        """Close the connections of peers that do not support this protocol version."""
        for current in list(self._current.values()):
            if current.peer_version < version:
                current.abort()

    def answer_introduction(self, inbound: Inbound, introduction: Introduction) -> bool:
        """Handle an introduction in the background. Returns False if there is no handler or too many are in progress."""
        stranger = self.local.proof is not None and inbound.shown is None
        room = INTRODUCTIONS_MAX // 2 if stranger else INTRODUCTIONS_MAX
        if self._on_introduction is None or len(self._introductions) >= room:
            return False
        task = asyncio.ensure_future(self._answer(self._on_introduction, introduction, inbound))
        self._introductions.add(task)
        task.add_done_callback(self._introductions.discard)
        return True

    async def _answer(self, respond: OnIntroduction, introduction: Introduction, inbound: Inbound) -> None:
        # Calling `respond` inside the task avoids an unawaited coroutine if the task is canceled before it starts.
        inbound.finish(encode_introduced(await respond(introduction, inbound.shown)))

    def on_opened(self, inbound: Inbound) -> Refusal | None:
        now = asyncio.get_running_loop().time()
        self._accepted[inbound] = now
        if len(self._accepted) <= min(self._connections_max, INBOUND_CONNECTIONS_MAX):
            return None
        silent = next((each for each in self._accepted if each.is_silent), inbound)
        if (now - self._accepted[silent]) * 1000 < SILENCE_MS:
            return Refusal.TOO_MANY_CONNECTIONS
        silent.give_up()
        return None

    def admit(self, inbound: Inbound, hello: Hello) -> Refusal | None:
        """Make `inbound` the current connection for its peer and lane, closing the previous one, or return a rejection."""
        local = self.local
        refusal = local.proof.judge(inbound.shown, hello.node) if local.proof is not None else None
        refusal = refusal or check_hello(hello, cluster_id=local.cluster_id, own_node=local.node, version_min=local.version_min)
        if refusal is not None:
            return refusal

        node = NodeId(hello.node)
        lane = Lane(hello.lane)
        if node in local.barred:
            return Refusal.REMOVED
        if local.excludes(hello):
            return Refusal.SETTINGS_DIFFER
        if is_router(node) and node not in local.routers:
            return Refusal.NOT_ATTACHED
        if local.knows_newer(node, hello.boot_generation):
            return Refusal.STALE_GENERATION
        if local.is_copy(node, hello.boot_generation, hello.process):
            return Refusal.COPY
        if not local.has_room_for(node):
            return Refusal.TOO_MANY_CONNECTIONS

        newer = local.learn(node, hello.boot_generation, hello.process)
        if newer:
            self.close_peer(node)
        older = self._current.get((node, lane))
        if older is not None:
            if (hello.boot_generation, hello.dial) <= older.age:
                return Refusal.SUPERSEDED
            older.abort()

        self._current[(node, lane)] = inbound
        inbound.peer_version = hello.version_max
        self._on_admitted(node, lane, newer)
        return None

    def on_closed(self, inbound: Inbound, node: NodeId | None, lane: Lane) -> None:
        self._accepted.pop(inbound, None)
        if node is not None and self._current.get((node, lane)) is inbound:
            del self._current[(node, lane)]


class Inbound(asyncio.Protocol):
    """An inbound connection from a peer. It completes the handshake and then delivers frames."""

    __slots__ = (
        "_closed",
        "_decoder",
        "_deliver",
        "_host",
        "_introducing",
        "_lane",
        "_local",
        "_node",
        "_owner",
        "_timer",
        "_tls",
        "_transport",
        "age",
        "bytes_received",
        "frames_received",
        "peer_version",
    )

    def __init__(self, owner: InboundConnections) -> None:
        self._owner = owner
        self._local = owner.local
        self._decoder = FrameDecoder(HELLO_BYTES_MAX)
        self._deliver: Callable[[NodeId, Lane, bytes], None] = owner.local.events.on_frame

        self._node: NodeId | None = None
        self._host = ""
        self._lane = Lane.LIVENESS
        self._transport: asyncio.Transport | TlsTransport | None = None
        self._tls: TlsTransport | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._closed = False
        self._introducing = False

        self.age = (-1, -1)
        """The peer's (boot generation, dial). A higher value means a newer connection."""
        self.peer_version = 0
        """The highest protocol version that the peer supports."""
        self.frames_received = 0
        self.bytes_received = 0
        """The bytes since the handshake. They are counted before decryption, so part of a TLS record is progress too."""

    @property
    def shown(self) -> CertificateIdentity | None:
        """The identity in the peer's certificate, or None without a certificate."""
        return self._tls.shown if self._tls is not None else None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._host = (transport.get_extra_info("peername") or ("",))[0]
        tune(transport.get_extra_info("socket"))
        if not self._local.running:
            self.abort()
            return
        refusal = self._owner.on_opened(self)
        if refusal is not None:
            self._fail(refusal)
            return
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(HANDSHAKE_TIMEOUT_MS / 1000, self._fail, Refusal.HANDSHAKE_TIMEOUT)
        if self._local.proof is not None:
            self._tls = self._local.proof.accept(self._transport)

    def data_received(self, data: bytes) -> None:
        if self._closed:
            return
        self.bytes_received += len(data)
        if self._tls is not None:
            data = self._decrypt(self._tls, data)
            if not data:
                return

        frames = self._decoder.feed(data)
        node = self._node
        if node is not None:
            self.frames_received += len(frames)
            lane = self._lane
            deliver = self._deliver
            for frame in frames:
                deliver(node, lane, frame)
                if self._closed:  # on_frame stopped the transport, or a newer connection replaced this one
                    return
        elif frames:
            self._on_opening(frames)

        if self._decoder.failure is not None:
            if node is None and is_tls(data):
                self._refuse(Refusal.UNPROVEN, why="the peer uses TLS, but this node has no cluster secrets")
            else:
                self._fail(self._decoder.failure)

    def _decrypt(self, tls: TlsTransport, data: bytes) -> bytes:
        """Decrypt received data. Returns b"" for TLS handshake data."""
        if self._transport is not tls:
            if not is_tls(data):  # a node without secrets, which must be rejected in plaintext
                self._tls = None
                return data
            self._transport = tls
        try:
            return tls.receive(data)
        except ssl.SSLError as error:
            self._fail(Refusal.UNPROVEN, why=reason_of(error))
            return b""

    def _on_opening(self, frames: list[bytes]) -> None:
        opening = decode_opening(frames[0])
        if isinstance(opening, Refusal):
            self._fail(opening)
        elif isinstance(opening, Refused | Authority) or self._introducing or len(frames) > 1:
            self._fail(Refusal.MALFORMED)
        elif isinstance(opening, Hello):
            self._on_hello(opening)
        elif isinstance(opening, Introduction):
            self._on_introduction(opening)
        elif self._local.proof is not None and self._tls is not None:
            self.finish(encode_opening(Authority(self._local.proof.authority_pem)))
        else:
            self._fail(Refusal.MALFORMED)

    def _on_hello(self, hello: Hello) -> None:
        if hello.dial == PROBE_DIAL:
            self.finish(encode_opening(Refused(Refusal.SUPERSEDED.value)))
            return
        self.age = (hello.boot_generation, hello.dial)
        refusal = self._owner.admit(self, hello)
        if refusal is Refusal.SETTINGS_DIFFER:
            self._write(encode_opening(Refused(refusal.value, self._local.settings)))
            self._fail(refusal, hello.node, self._local.describe_differences(hello.node, hello.settings))
            return
        if refusal is Refusal.VERSION_MISMATCH:
            self._refuse(refusal, hello.node, version_remedy(hello.version_max))
            return
        if refusal is not None:
            self._refuse(refusal, hello.node, "" if self._local.proof is None else self._local.proof.describe(self.shown))
            return
        if self._timer is not None:
            self._timer.cancel()
        self._node = NodeId(hello.node)
        self._lane = Lane(hello.lane)
        self.bytes_received = 0
        self._decoder.frame_bytes_max = FRAME_BYTES_MAX
        self._decoder.takes_compressed = True
        self._write(encode_opening(self._local.hello_to(hello.node, self._lane, hello.dial)))

    def _on_introduction(self, introduction: Introduction) -> None:
        if self._local.proof is not None and self._tls is None:
            self._write(encode_introduced(NOT_INVITED))
            self._fail(Refusal.UNPROVEN, introduction.node, "the peer has neither cluster secrets nor an invitation")
            return
        self._introducing = True
        if self._timer is not None:
            self._timer.cancel()
        timeout_s = INTRODUCTION_TIMEOUT_MS / 1000
        self._timer = asyncio.get_running_loop().call_later(timeout_s, self._fail, Refusal.HANDSHAKE_TIMEOUT)
        if not self._owner.answer_introduction(self, introduction):
            self._fail(Refusal.TOO_MANY_CONNECTIONS)

    @property
    def is_silent(self) -> bool:
        """Whether the remote end has not identified itself yet."""
        return self._node is None and not self._introducing

    def give_up(self) -> None:
        """Close a connection whose remote end took too long to identify itself."""
        self._fail(Refusal.HANDSHAKE_TIMEOUT)

    def finish(self, data: bytes) -> None:
        """Send a final response and close the connection."""
        if self._closed:
            return
        self._end()
        if self._transport is not None:
            self._transport.write(data)
            self._transport.close()

    def _refuse(self, refusal: Refusal, who: str = "", why: str = "") -> None:
        """Send the reason for a rejection and close the connection."""
        self._write(encode_opening(Refused(refusal.value)))
        self._fail(refusal, who, why)

    def _write(self, data: bytes) -> None:
        assert self._transport is not None, "data comes after connection_made"
        self._transport.write(data)

    def _fail(self, refusal: Refusal, who: str = "", why: str = "") -> None:
        if self._closed:
            return

        self._local.counters.refuse(refusal)
        address = None
        if self._transport is not None:
            address = unmap_address(self._transport.get_extra_info("peername"))
        who = repr(who[:NAME_LOGGED_MAX])[1:-1] or self._node or "unknown peer"  # escape untrusted input
        reason = f"{refusal.value}: {why}" if why else refusal.value
        if refusal in (Refusal.UNPROVEN, Refusal.WRONG_CLUSTER):
            self._local.rejected_hosts.record(self._host, asyncio.get_running_loop().time())

        is_news = refusal is not Refusal.NOT_ATTACHED and self._local.is_news("accepted", who, self._host, reason)
        level = logging.WARNING if is_news else logging.DEBUG
        if level == logging.WARNING and self._local.proof is not None and refusal in (Refusal.UNPROVEN, Refusal.WRONG_KEY):
            self._local.proof.refused(who, self._host, refusal.name)
        _log.log(
            level,
            "closed the connection from %(peer)s at %(address)s: %(reason)s",
            log_event("peer_refused", peer=who, address=address, reason=reason),
        )

        self._end()
        if self._transport is not None:
            self._transport.close()  # not abort, so that the peer can still read the reason

    def abort(self) -> None:
        """Close the connection immediately, and deliver no more frames."""
        self._end()
        if self._transport is not None:
            self._transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        if not self._closed and self.is_silent and self._tls is not None and self._transport is self._tls:
            self._local.rejected_hosts.record(self._host, asyncio.get_running_loop().time())  # it distrusts this node
        self._end()

    def _end(self) -> None:
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()
        self._owner.on_closed(self, self._node, self._lane)
