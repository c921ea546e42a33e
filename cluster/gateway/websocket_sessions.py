"""Sessions of browsers: WebSockets at `/-/session`, with the frames of `frames.py`.

Whoever connects is refused after the handshake, by a frame that says why, because a page cannot see why a handshake failed.
Events are written in the turn that delivers them, without a task, while the socket takes them.

Invariants
- A client whose socket takes nothing is not read either. So no answer waits beyond the bounds of its session.
- A client that is gone, or takes nothing, is found out by pings, and everything that it had open ends.
- A session whose socket was lost without a goodbye has a moment until its client is back. It counts as a socket meanwhile.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final

import msgspec
from websockets.frames import Opcode

from cluster.errors import (
    PASSING_WITH_SOURCE,
    ClusterError,
    InvalidRequest,
    Overloaded,
    PermissionDenied,
    TokenExpired,
    Unauthenticated,
    Unavailable,
)
from cluster.gateway import audit, frames, websocket_protocol
from cluster.gateway.anonymous_throttle import AnonymousSessionThrottle
from cluster.gateway.backend import Backend
from cluster.gateway.calls import Identity, has_account
from cluster.gateway.grpc_errors import internal_failure
from cluster.gateway.guard import Headers, Site, crowded, note_refusal
from cluster.gateway.identity import PRINCIPAL_METADATA, Caller, host_of, whole_name
from cluster.gateway.limits import Limits
from cluster.gateway.session import MOVING_S, Clock, Dependencies, Session, goaway
from cluster.gateway.stream_token import StreamToken, proven
from cluster.gateway.token_identity import MISSING, TokenIdentity
from cluster.http2.link import taken_since
from cluster.http2.protocol import peer_name
from cluster.http2.unfinished import NO_ADDRESS, Client, Unfinished
from cluster.http2.untaken import Backlog
from cluster.session.failures import failure_of
from cluster.session.operations import Delta, Failure, Reply
from cluster.session.spreading import BALANCING
from cluster.v1 import documents_pb2 as wire

PATH: Final = "/-/session"
"""No space has the name `-`, so no document is hidden by it."""
SUBPROTOCOL: Final = "moot.v1"
FAILED: Final = 4000
"""The code with which a socket is closed after an error; GOING after a GoAway."""
GOING: Final = 1001
RETURNING: Final = 4001
"""With this code a client closes a socket that does not work any more, and comes back. With any other it is gone for good."""
CLOSING_S: Final = 2.0
"""How long a client may take to close its side."""
LEAVING_MS_MAX: Final = 5_000
"""Clients leave within a millisecond for each, and within this."""
REPEATED_BYTES_MAX: Final = 64 * 1024
"""Of a frame that is kept for the next page."""
CLOSE_BYTES_MAX: Final = 125
"""Of a frame that ends a WebSocket (RFC 6455 5.5)."""
WRITE_BUFFER_BYTES: Final = 64 * 1024
"""With more than this on its way to the socket, events wait in the session."""


class _Repeated:
    """The last event that had a frame of its own. When a crowd watches a document, thousands of pages get the same one."""

    event: Reply | Delta | None = None
    frame = b""


def frame_of(events: Sequence[Reply | Delta]) -> bytes:
    """These events as a WebSocket sends them."""
    if len(events) == 1 and events[0] == _Repeated.event:
        return _Repeated.frame
    frame = websocket_protocol.frame(Opcode.TEXT, frames.encode_events(events))
    if len(events) == 1 and len(frame) <= REPEATED_BYTES_MAX:
        _Repeated.event, _Repeated.frame = events[0], frame
    return frame


def limits_of_browsers(limits: Limits) -> Limits:
    """The bounds of a tab. It needs less than a program, and there are more of them."""
    return replace(
        limits,
        frame_bytes_max=min(limits.frame_bytes_max, 1024 * 1024 + 64 * 1024),
        operations_max=min(limits.operations_max, frames.ELEMENTS_MAX),
        open_operations_max=min(limits.open_operations_max, 1024),
        watches_max=min(limits.watches_max, 128),
        watch_credit_bytes_max=min(limits.watch_credit_bytes_max, limits.watch_credit_bytes),
        response_frame_bytes=min(limits.response_frame_bytes, 256 * 1024),
        outgoing_bytes_pause=min(limits.outgoing_bytes_pause, 256 * 1024),
        outgoing_bytes_max=min(limits.outgoing_bytes_max, 8 * 1024 * 1024),
    )


def staying(event: Reply | Delta) -> Reply | Delta:
    """The same for a client that cannot go on at another node: a failure names none."""
    failure = event.failure
    if failure is None or "gateways" not in failure.details:
        return event
    details = {name: value for name, value in failure.details.items() if name != "gateways"}
    return msgspec.structs.replace(event, failure=msgspec.structs.replace(failure, details=details))


class WebSocketSessions:
    """All WebSockets of a server. is_further: whether its port is one that other nodes do not know."""

    def __init__(
        self,
        backend: Backend,
        limits: Limits,
        identity: Identity,
        clock_ms: Clock,
        dependencies: Callable[[], Dependencies],
        site: Site,
        unfinished: Unfinished | None = None,
        *,
        is_further: bool = False,
    ) -> None:
        self._is_further = is_further
        self.unfinished = unfinished or Unfinished()
        self.backend = backend
        self.limits = limits_of_browsers(limits)
        self.identity = identity
        self.clock_ms = clock_ms
        self.dependencies = dependencies
        self._site = site
        self.connections: set[WebSocketConnection] = set()
        self._resumable: dict[bytes, WebSocketConnection] = {}
        """By session: the connections whose clients may come back."""

    def accept(self, transport: asyncio.Transport, scope: Mapping[str, Any]) -> WebSocketConnection:
        """Make a WebSocket of a connection whose request was read. Raises ClusterError if it cannot be one; nothing was written
        then.
        """
        headers: Headers = scope["headers"]
        try:
            self._site.check_host(headers)
        except PermissionDenied:
            note_refusal(self._site, scope)
            raise
        if scope["path"] != PATH:
            raise InvalidRequest(f"there is no WebSocket but {PATH}")
        transport.write(websocket_protocol.accept(headers, SUBPROTOCOL))
        connection = WebSocketConnection(self, transport, scope["client"])
        connection.stays = self._stays(headers)
        self.connections.add(connection)
        try:
            if not self._site.is_open_to(headers, self.dependencies().nodes):
                connection.site = b" ".join([value for name, value in headers if name == b"origin"]).decode("latin-1")
                self.spaces_open_to(connection.site)
            if len(self.connections) > self.limits.sockets_max:
                most = self.limits.sockets_max
                raise Overloaded(
                    f"this node has {most} WebSockets and takes no more", retry_after_ms=1_000, bound="sockets_max", limit=most
                )
        except ClusterError as error:
            if isinstance(error, PermissionDenied) and self._site.is_secure:
                audit.refused_site(host_of(connection.peer), connection.site)
            connection.fail(failure_of(error))
        return connection

    def _stays(self, headers: Headers) -> bool:
        """Whether other nodes would refuse this client: they want TLS, or do not know the site of its page."""
        return self._is_further and (isinstance(self.identity, TokenIdentity) or any(name == b"origin" for name, _ in headers))

    def spaces_open_to(self, site: str) -> frozenset[str]:
        """The spaces whose owners let in the pages of another site. Raises PermissionDenied if there are none."""
        spaces = self.dependencies().sites.get(site)
        if spaces is None:
            raise PermissionDenied("pages of this site may not connect: the setting http_origins lists those that may")
        return spaces

    def resumed(self, name: bytes, caller: Caller) -> Session | None:
        """The session of this name, taken from the connection that had it; None if there is none. Raises PermissionDenied."""
        earlier = self._resumable.get(name)
        if earlier is None:
            return None
        if not earlier.is_of(caller):
            raise PermissionDenied("this session is somebody else's")
        return earlier.hand_over()

    def keep(self, name: bytes, connection: WebSocketConnection) -> None:
        """The client of this connection may come back to its session."""
        self._resumable[name] = connection

    def keeps(self, name: bytes, connection: WebSocketConnection) -> bool:
        """Whether it still may. A server that stops waits for nobody."""
        return self._resumable.get(name) is connection

    def forget(self, connection: WebSocketConnection, name: bytes) -> None:
        """A connection has ended. name: of its session, as it was kept."""
        self.connections.discard(connection)
        if self.keeps(name, connection):
            del self._resumable[name]

    def leave(self, reason: str) -> None:
        """Send all clients to other gateways, one after the other, so that they do not all arrive at once."""
        self._resumable.clear()
        for place, connection in enumerate(list(self.connections)):
            connection.leave(reason, place % LEAVING_MS_MAX)


class WebSocketConnection:
    """One WebSocket. Whoever has the transport passes on what it is told."""

    def __init__(self, sessions: WebSocketSessions, transport: asyncio.Transport, client: Client | None) -> None:
        self._sessions = sessions
        self._transport = transport
        self.peer = peer_name(client)
        self.site = ""
        """The site that the page is of, if that may use some spaces only."""
        self.stays = False
        """Whether the client can use this node only, and is told of no other."""
        self._limits = sessions.limits
        self._loop = asyncio.get_running_loop()
        self.since_s = self._loop.time()
        """When the client came, or was last asked to go elsewhere."""
        self._incoming = websocket_protocol.Incoming(self._limits.frame_bytes_max)
        self._stranger: Client | None = client or NO_ADDRESS
        """None once the client has shown that it has an account. See `Unfinished`."""
        self._held_bytes = 0
        """Counted there, of a message that is not whole."""
        self._backlog: Backlog | None = None
        self._throttle: AnonymousSessionThrottle | None = None
        """Once a client without an account has a session."""
        self._session: Session | None = None
        self._caller: Caller | None = None
        """Who has opened the session."""
        self._name = b""
        """Of the session, if the client may come back to it."""
        self._writable = True
        self._taking = False
        self._over = False
        self._heard = False
        self._unsent = 0
        """Bytes that waited in the transport at the last ping."""
        self._taken = 0
        """Bytes that the client had taken then."""
        self._timer = self._loop.call_later(self._limits.open_timeout_ms / 1000, self._not_opened)
        self._proof: StreamToken | None = None
        transport.set_write_buffer_limits(high=WRITE_BUFFER_BYTES)

    # -- what the transport tells ------------------------------------------------------------------------------------

    def data_received(self, data: bytes) -> None:
        """Take all frames that are complete now, then write what they led to."""
        if self._over:
            self._await_close(data)
            return
        self._heard = True
        self._taking = True
        try:
            for text in self._incoming.receive(data):
                self._take(text)
            if self._throttle is not None and not self._over:
                self._ration(self._throttle)
            if self._incoming.held_bytes != self._held_bytes:
                self._hold(self._incoming.held_bytes)
            if answers := self._incoming.answers():
                self._transport.write(answers)
            if self._incoming.is_closed:
                self._end_soon(returning=self._incoming.close_code == RETURNING)
                self._transport.close()
        except ClusterError as error:
            failure = failure_of(error)
            if isinstance(error, Unauthenticated) and (cause := error.details.get("cause")):
                if cause != MISSING:  # pages find out so that somebody has to log in
                    audit.failed_proof(host_of(self.peer), "a WebSocket", cause)
                failure = msgspec.structs.replace(failure, retryable=cause in PASSING_WITH_SOURCE)
            self.fail(failure)
        except Exception as error:
            self.fail(internal_failure(error, "a session over a WebSocket"))
        finally:
            self._taking = False
        self._flush()

    def _ration(self, throttle: AnonymousSessionThrottle) -> None:
        throttle.go_on()
        if throttle.is_full:
            self._transport.pause_reading()
        elif self._writable and not self._transport.is_closing():
            self._transport.resume_reading()

    def _count(self) -> None:
        """Go on with what waits for room, if there is some now. That is as if it had just come."""
        if self._throttle is not None and not self._over and self._throttle.count():
            self._loop.call_soon(self.data_received, b"")

    def _hold(self, size: int) -> None:
        """Count what the gateway holds for this client. Raises Overloaded if there is no room for more."""
        unfinished, more = self._sessions.unfinished, size - self._held_bytes
        if more > 0 and not unfinished.hold(self._stranger, more):
            raise crowded()
        if more < 0:
            unfinished.release(self._stranger, -more)
        self._held_bytes = size

    def pause_writing(self) -> None:
        """The socket takes nothing at the moment."""
        self._writable = False
        if self._backlog is not None:
            self._backlog.transport.pause()
        self._transport.pause_reading()

    def resume_writing(self) -> None:
        """It takes more."""
        if self._backlog is not None and not self._backlog.transport.resume():
            return
        self._writable = True
        if not self._transport.is_closing():
            if self._throttle is None or not self._throttle.is_full:
                self._transport.resume_reading()
            self._flush()

    def connection_lost(self) -> None:
        """The socket is gone. Unless the client has said goodbye, it may come back."""
        self._timer.cancel()
        self._hold(0)
        if self._backlog is not None:
            self._backlog.close()
        self._end(returning=True)
        if self._session is None:
            self._gone()
        else:
            self._timer = self._loop.call_later(self._limits.grace_ms / 1000, self._gone)

    def _gone(self) -> None:
        """Nobody comes back, and everything that the client had open ends."""
        self._end()
        self._sessions.forget(self, self._name)

    @property
    def is_open(self) -> bool:
        """Whether the client has proven who it is. Before, it is told of no other node."""
        return self._caller is not None

    def is_of(self, caller: Caller) -> bool:
        """Whether this caller has opened it, for the same spaces."""
        return self._caller == caller

    def hand_over(self) -> Session | None:
        """The client is back by another socket, mostly before this one is known to be lost."""
        session, self._session = self._session, None
        self.fail(failure_of(InvalidRequest("this session goes on over another connection")))
        self._gone()
        return session

    # -- the session -------------------------------------------------------------------------------------------------

    def _take(self, text: bytes) -> None:
        request, metadata = frames.decode_request(text)
        if self._session is None:
            self._open(request, metadata)
        elif metadata:
            raise InvalidRequest("only the first frame has metadata; a newer token is the member `token`")
        elif request.token and self._proof is not None:
            self._proof.renew(request.token)
            self._greet(self._session.opened(self._dependencies(), self._proof))
        elif text == frames.HELLO:
            self._write(Opcode.TEXT, frames.HELLO)
        if self._throttle is not None:
            self._throttle.put(request)
        elif self._session is not None:
            self._session.take(request)

    def _open(self, first: wire.SessionRequest, metadata: dict[str, str]) -> None:
        caller, sessions = self._prove(metadata), self._sessions
        if self.site:
            caller = caller.from_site(self.site, sessions.spaces_open_to(self.site))
        name = first.open.session if first.open.resumes else b""
        earlier = sessions.resumed(name, caller)
        self._caller = caller
        if has_account(sessions.identity, caller):
            self._hold(0)
            self._stranger = None
        session = self._session = earlier or Session(sessions.backend, self._limits, caller, sessions.clock_ms)
        if self._stranger is not None:
            self._backlog = Backlog(sessions.unfinished.untaken, self._transport, is_paused=not self._writable)
            self._backlog.wakes.add(self._count)
            self._transport, self._throttle = self._backlog.transport, AnonymousSessionThrottle(session, self._backlog)
        self._greet(session.open(first, self._dependencies(), self._arrived, self._fail_soon, self._proof))
        if name:
            self._name = name
            sessions.keep(name, self)
        if earlier is not None:
            self._loop.call_later(self._limits.grace_ms / 1000, session.end_left, session.left)
        self._timer.cancel()
        self._timer = self._loop.call_later(self._limits.ping_ms / 1000, self._ping)

    def _prove(self, metadata: dict[str, str]) -> Caller:
        """Who calls. When a token expires, the session ends, unless a new one came before. Raises what `Identity` raises."""
        identity = self._sessions.identity
        given = [(name.lower(), value) for name, value in metadata.items() if value]  # nobody has an empty name
        given = [(name, whole_name(value) if name == PRINCIPAL_METADATA else value) for name, value in given]
        if not given and isinstance(identity, TokenIdentity):
            given = identity.visitor_proof()
        caller, self._proof = proven(identity, self.peer, given, self._disproven)
        return caller

    def _dependencies(self) -> Dependencies:
        known = self._sessions.dependencies()
        return replace(known, gateways=()) if self.stays else known

    def _greet(self, opened: wire.SessionResponse) -> None:
        opened.opened.takes_runs = opened.opened.takes_users = False
        self._write(Opcode.TEXT, frames.encode_message(opened))

    def _arrived(self) -> None:
        if not self._taking:
            self._flush()

    def _flush(self) -> None:
        session = self._session
        while session is not None and session.waiting and self._writable and not self._over:
            events, size = session.take_events()
            self._send(frame_of([staying(event) for event in events] if self.stays else events))
            session.written(size)
        if self._throttle is not None:
            self._count()

    def _write(self, opcode: Opcode, payload: bytes) -> None:
        self._send(websocket_protocol.frame(opcode, payload))

    def _send(self, frame: bytes) -> None:
        if not self._over and not self._transport.is_closing():
            self._transport.write(frame)

    # -- time --------------------------------------------------------------------------------------------------------

    def _not_opened(self) -> None:
        self.fail(failure_of(InvalidRequest("the session was not opened in time")))

    def _disproven(self, why: ClusterError) -> None:
        """The token does not count any more. Whoever only needs a newer one may come back to the session."""
        self.fail(failure_of(why), returning=isinstance(why, TokenExpired))

    def _ping(self) -> None:
        """Ask whether the client is there. One that has taken part of what waits for it is slow, and not gone. It is not read
        meanwhile, and what it took may have been replaced by more.
        """
        unsent = self._transport.get_write_buffer_size()
        self._taken, is_taking = taken_since(self._transport, self._taken)
        if not self._heard and not is_taking and unsent >= self._unsent:
            self._end()  # it was away for longer than a lost connection may be
            self._transport.abort()  # `close` would wait until the client has read everything
            return
        if self.site and self._caller is not None:
            try:
                if not self._caller.spaces <= self._sessions.spaces_open_to(self.site):
                    raise Unavailable("what pages of this site may use has changed; open the session again")
            except ClusterError as error:
                self.fail(failure_of(error))
                return
        self._heard = False
        self._unsent = unsent
        self._write(Opcode.PING, b"")
        self._timer = self._loop.call_later(self._limits.ping_ms / 1000, self._ping)

    # -- the end -----------------------------------------------------------------------------------------------------

    def leave(self, reason: str, retry_after_ms: int) -> None:
        """Tell the client to use another gateway. It has a moment to open a session there."""
        if self._over:
            self._gone()
        else:
            told = goaway(reason, self._dependencies().gateways if self.is_open else (), retry_after_ms)
            self._write(Opcode.TEXT, frames.encode_message(told))
            self._loop.call_later(CLOSING_S, self._close, GOING.to_bytes(2, "big"))

    def send_on(self, gateway: str) -> None:
        """Ask the client to go on at another gateway. If it does not get there in time, it may come back to its session."""
        self.since_s = self._loop.time()
        self._write(Opcode.TEXT, frames.encode_message(goaway(BALANCING, [gateway])))
        self._loop.call_later(MOVING_S, partial(self._close, GOING.to_bytes(2, "big"), returning=True))

    def _fail_soon(self, error: ClusterError) -> None:
        """The backend delivers at the moment, and its stream must not end under its hands."""
        self._loop.call_soon(self.fail, failure_of(error))

    def fail(self, failure: Failure, *, returning: bool = False) -> None:
        """Tell the client why its session ends. returning: only the connection does, and the client may come back."""
        self._write(Opcode.TEXT, b'{"error":%b}' % frames.encode_error(failure))
        self._close(FAILED.to_bytes(2, "big"), returning=returning)

    def _close(self, code: bytes, *, returning: bool = False) -> None:
        if self._over:
            return
        self._write(Opcode.CLOSE, code)
        self._end_soon(returning=returning)

    def _end_soon(self, *, returning: bool = False) -> None:
        """Both sides have a moment to take what was written."""
        self._end(returning=returning)
        self._hold(0)
        if self._incoming.held_bytes:
            self._incoming = websocket_protocol.Incoming(CLOSE_BYTES_MAX)  # of what still comes, nothing is kept
        self._timer.cancel()
        self._timer = self._loop.call_later(CLOSING_S, self._transport.abort)

    def _await_close(self, data: bytes) -> None:
        """End the connection when the client has answered the close. If it ended while the client still sends, the client might
        not read why.
        """
        with contextlib.suppress(ClusterError):
            for _ in self._incoming.receive(data):
                pass
        self._incoming.answers()  # nobody gets them any more
        if self._incoming.is_closed:
            self._transport.close()

    def _end(self, *, returning: bool = False) -> None:
        """Nothing more is written or taken. returning: the session stays, if its client can come back."""
        self._over = True
        self._throttle = None
        if self._proof is not None:
            self._proof.close()
        if self._session is None:
            return
        if returning and self._sessions.keeps(self._name, self):
            self._session.lost()
        else:
            self._session.close()
            self._session = None
