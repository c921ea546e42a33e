"""Browser sessions: WebSockets at `/-/session` that carry the frames of `frames.py`.

A client is rejected after the handshake, with an error frame, because a page cannot see why a handshake failed. While the
socket is writable, events are written in the turn that delivers them, without a task.

Invariants
- While a client's socket is not writable, the gateway does not read from it, so queued responses stay within the session's
  limits.
- Pings detect a client that is gone or has stopped reading, and all its operations and watches then end.
- If a socket is lost without a Close frame, its session can be resumed for a grace period, and still counts as a socket.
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
from cluster.foundation.http2.link import taken_since
from cluster.foundation.http2.server.protocol import peer_name
from cluster.foundation.http2.server.request_budget import CONNECTION_BYTES_MAX, NO_ADDRESS, Client, RequestBudget
from cluster.foundation.http2.server.response_budget import Backlog
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Delta, Failure, Reply
from cluster.foundation.session.spreading import BALANCING
from cluster.ids import Name
from cluster.router.auth import audit
from cluster.router.auth.identity import PRINCIPAL_METADATA, Caller, host_of, whole_name
from cluster.router.auth.stream_token import StreamToken, proven
from cluster.router.auth.token_identity import MISSING, TokenIdentity
from cluster.router.backend import Backend
from cluster.router.calls import Identity, has_account
from cluster.router.grpc_errors import internal_failure
from cluster.router.http import websocket_protocol
from cluster.router.http.guard import Headers, Site, dialed_address, note_refusal
from cluster.router.http.websocket_work import WebSocketWork, failure_frame
from cluster.router.limits import Limits, too_many_incomplete_requests
from cluster.router.sessions import frames
from cluster.router.sessions.anonymous_throttle import AnonymousSessionThrottle
from cluster.router.sessions.session import MOVING_S, Clock, Dependencies, Session, goaway
from cluster.v1 import documents_pb2 as wire

PATH: Final = "/-/session"
"""No space can be named `-`, so this path does not shadow a document."""
SUBPROTOCOL: Final = "moot.v1"
FAILED: Final = 4000
"""The close code after any error but a malformed frame. GOING is the close code after a GoAway."""
GOING: Final = 1001
RETURNING: Final = 4001
"""The close code with which a client abandons a broken socket and announces that it will resume. Any other code is final."""
CLOSING_S: Final = 2.0
"""How long a client may take to close its side."""
LEAVING_MS_MAX: Final = 5_000
"""On shutdown, client reconnects are staggered by one millisecond each, within this window."""
REPEATED_BYTES_MAX: Final = 64 * 1024
"""The largest frame that is cached for reuse by the next connection."""
CLOSE_BYTES_MAX: Final = 125
"""The payload limit of a Close frame (RFC 6455, section 5.5)."""
WRITE_BUFFER_BYTES: Final = 64 * 1024
"""The high-water mark of the transport's write buffer. Above it, events stay queued in the session."""


class _LastFrameCache:
    """A cache of the last WebSocket frame that held a single event. Thousands of viewers of one document get the same frame."""

    events: Sequence[Reply | Delta] | None = None
    frame = b""


def frame_of(events: Sequence[Reply | Delta]) -> bytes:
    """Encode events as a WebSocket frame."""
    if events == _LastFrameCache.events:
        return _LastFrameCache.frame
    frame = websocket_protocol.frame(Opcode.TEXT, frames.encode_events(events))
    if len(events) == 1 and len(frame) <= REPEATED_BYTES_MAX:
        _LastFrameCache.events = [events[0]]
        _LastFrameCache.frame = frame
    return frame


def limits_of_browsers(limits: Limits) -> Limits:
    """The limits for browser sessions. They are lower, because a tab needs less than a program and tabs are more numerous."""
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


def _limits_without_account(limits: Limits) -> Limits:
    """The limits for guests and anonymous visitors. Their pages would resend a frame that exceeds their input quota forever."""
    frame_bytes = CONNECTION_BYTES_MAX - 1024  # the quota also counts the headers of a message's fragments
    return replace(
        limits,
        frame_bytes_max=min(limits.frame_bytes_max, frame_bytes),
        payload_bytes_max=min(limits.payload_bytes_max, 500 * 1024),
    )


def staying(event: Reply | Delta) -> Reply | Delta:
    """Remove the list of other gateways from an event's failure, for a client that cannot fail over."""
    failure = event.failure
    if failure is None or not failure.details.get("gateways"):  # a router's empty list asks any client to reconnect
        return event
    details = {name: value for name, value in failure.details.items() if name != "gateways"}
    return msgspec.structs.replace(event, failure=msgspec.structs.replace(failure, details=details))


class WebSocketSessions:
    """The registry of a server's WebSocket connections, which accepts new ones and lets clients resume their sessions.

    is_further: whether the server has a separate HTTP port, which other nodes do not know.
    """

    def __init__(
        self,
        backend: Backend,
        limits: Limits,
        identity: Identity,
        clock_ms: Clock,
        dependencies: Callable[[], Dependencies],
        site: Site,
        unfinished: RequestBudget | None = None,
        *,
        is_further: bool = False,
    ) -> None:
        self._is_further = is_further
        self.unfinished = unfinished or RequestBudget()
        self.backend = backend
        self.limits = limits_of_browsers(limits)
        self.limits_without_account = _limits_without_account(self.limits)
        self.identity = identity
        self.clock_ms = clock_ms
        self.dependencies = dependencies
        self._site = site
        self.connections: set[WebSocketConnection] = set()
        self.opened: set[WebSocketConnection] = set()
        """The connections whose clients have authenticated."""
        self._resumable: dict[bytes, WebSocketConnection] = {}
        """The connections whose sessions can be resumed, by session ID."""

    def accept(self, transport: asyncio.Transport, scope: Mapping[str, Any]) -> WebSocketConnection:
        """Upgrade a connection whose request has been read. Raises ClusterError, before writing anything, if it cannot."""
        headers: Headers = scope["headers"]
        try:
            self._site.check_host(headers)
        except PermissionDenied:
            note_refusal(self._site, scope)
            raise
        if scope["path"] != PATH:
            raise InvalidRequest(f"WebSockets are served only at {PATH}")

        transport.write(websocket_protocol.accept(headers, SUBPROTOCOL))
        connection = WebSocketConnection(self, transport, scope["client"])
        connection.stays = self._stays(headers)
        connection.dialed = dialed_address(headers)
        self.connections.add(connection)

        try:
            if not self._site.is_open_to(headers, self.dependencies().nodes):
                connection.site = b" ".join([value for name, value in headers if name == b"origin"]).decode("latin-1")
                self._check_site(connection.site, headers)
            if len(self.connections) > self.limits.sockets_max:
                most = self.limits.sockets_max
                raise Overloaded(
                    f"this node is at its limit of {most} WebSockets", retry_after_ms=1_000, bound="sockets_max", limit=most
                )
        except ClusterError as error:
            if isinstance(error, PermissionDenied) and self._site.is_secure:
                audit.refused_site(host_of(connection.peer), connection.site)
            connection.fail(failure_of(error))
        return connection

    def _stays(self, headers: Headers) -> bool:
        """Whether other nodes would reject this client, because they require TLS or do not know its page's origin."""
        return self._is_further and (isinstance(self.identity, TokenIdentity) or any(name == b"origin" for name, _ in headers))

    def _check_site(self, site: str, headers: Headers) -> None:
        """Raise PermissionDenied if an origin may use no space, or is another server at a space's host name."""
        self.spaces_open_to(site)
        origin = site.encode("latin-1")
        dependencies = self.dependencies()
        space = self._site.space_of(origin)
        if (
            space
            and space not in dependencies.sites.get(site, ())
            and not self._site.serves(origin, headers, dependencies.nodes)
        ):
            raise PermissionDenied("this origin has the wrong scheme or port: add it to the space's setting http_origins")

    def spaces_open_to(self, site: str) -> frozenset[str]:
        """The spaces that have this origin's host name, or allow it or its space. Raises PermissionDenied if there are none."""
        dependencies = self.dependencies()
        spaces = dependencies.sites.get(site, frozenset())
        if hosted := self._site.space_of(site.encode("latin-1")):
            spaces |= {hosted, *dependencies.open_to_pages.get(hosted, ())}
        if not spaces:
            raise PermissionDenied("this origin is not allowed to connect: add it to the setting http_origins")
        return spaces

    def resume_session(self, name: bytes, caller: Caller) -> Session | None:
        """Take over the session with this ID from its previous connection, or return None. Raises PermissionDenied."""
        earlier = self._resumable.get(name)
        if earlier is None or earlier.is_leaving:
            return None
        if not earlier.is_of(caller):
            raise PermissionDenied("this session belongs to another client")
        return earlier.hand_over()

    def keep(self, name: bytes, connection: WebSocketConnection) -> None:
        """Register a connection's session as resumable."""
        self._resumable[name] = connection

    def keeps(self, name: bytes, connection: WebSocketConnection) -> bool:
        """Whether the session is still resumable."""
        return self._resumable.get(name) is connection

    def forget(self, connection: WebSocketConnection, name: bytes) -> None:
        """Unregister a connection that has ended. `name` is the session ID that was passed to `keep`."""
        self.connections.discard(connection)
        self.opened.discard(connection)
        if self.keeps(name, connection):
            del self._resumable[name]

    def leave(self, reason: str) -> None:
        """Redirect all clients to other gateways, with staggered delays to avoid a thundering herd."""
        for index, connection in enumerate(list(self.connections)):
            connection.leave(reason, index % LEAVING_MS_MAX)


class WebSocketConnection:
    """One WebSocket connection that carries a browser's session. The transport's protocol forwards its callbacks to it."""

    def __init__(self, sessions: WebSocketSessions, transport: asyncio.Transport, client: Client | None) -> None:
        self._sessions = sessions
        self._transport = transport
        self.peer = peer_name(client)
        self.site = ""
        """The page's origin, if that origin is restricted to some spaces."""
        self.stays = False
        """Whether the client can use only this node, and therefore gets no other addresses."""
        self.dialed = ""
        """The address to which the client connected, or empty if it is known to use a proxy."""

        self._limits = sessions.limits
        self._loop = asyncio.get_running_loop()
        self.since_s = self._loop.time()
        """When the client connected or was last asked to move."""

        self._incoming = websocket_protocol.FrameParser(self._limits.frame_bytes_max)
        self._stranger: Client | None = client or NO_ADDRESS
        """The client's key in the `RequestBudget` quotas, or None once it has authenticated with an account."""
        self._held_bytes = 0
        """The bytes of an incomplete message that are charged to `RequestBudget`."""
        self._backlog: Backlog | None = None
        self._throttle: AnonymousSessionThrottle | None = None
        """Created when a client without an account opens a session."""

        self._session: Session | None = None
        self._work: WebSocketWork | None = None
        self._caller: Caller | None = None
        """The caller that opened the session."""
        self._name = b""
        """The session ID, if the session is resumable."""

        self._writable = True
        self._taking = False
        self._over = False
        self.is_leaving = False
        """Whether the client was sent away. Its session then stays only if it says that it resumes, and never resumes here."""
        self._heard = False
        self._unsent = 0
        """The size of the transport's write buffer at the last ping."""
        self._taken = 0
        """The bytes that the client had acknowledged at the last ping."""
        self._timer = self._loop.call_later(self._limits.open_timeout_ms / 1000, self._not_opened)
        self._proof: StreamToken | None = None
        transport.set_write_buffer_limits(high=WRITE_BUFFER_BYTES)

    # -- transport callbacks -----------------------------------------------------------------------------------------

    def data_received(self, data: bytes) -> None:
        """Process all complete messages, then write the resulting output."""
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
            if self._incoming.has_answers:
                self._follow_protocol()
        except ClusterError as error:
            failure = failure_of(error)
            if isinstance(error, Unauthenticated) and (cause := error.details.get("cause")):
                if cause != MISSING:  # pages routinely connect without a token to check whether a login is needed
                    audit.failed_proof(host_of(self.peer), "a WebSocket", cause)
                failure = msgspec.structs.replace(failure, retryable=cause in PASSING_WITH_SOURCE)
            self.fail(failure)
        except Exception as error:
            self.fail(internal_failure(error, "a session over a WebSocket"))
        finally:
            self._taking = False

        self._flush()

    def _follow_protocol(self) -> None:
        """Account for an incomplete message, and respond to control frames."""
        if self._incoming.held_bytes != self._held_bytes:
            self._hold(self._incoming.held_bytes)
        if answers := self._incoming.answers():
            self._transport.write(answers)
        if self._incoming.is_closed:
            self._end_soon(returning=self._incoming.close_code == RETURNING)
            self._transport.close()

    def _ration(self, throttle: AnonymousSessionThrottle) -> None:
        throttle.go_on()
        if throttle.is_full:
            self._transport.pause_reading()
        elif self._writable and not self._transport.is_closing():
            self._transport.resume_reading()

    def _count(self) -> None:
        """Resume throttled operations if the budget allows, by scheduling an empty read."""
        if self._throttle is not None and not self._over and self._throttle.count():
            self._loop.call_soon(self.data_received, b"")

    def _hold(self, size: int) -> None:
        """Set the buffered input that is charged to this client. Raises Overloaded if that exceeds the budget."""
        unfinished = self._sessions.unfinished
        more = size - self._held_bytes
        if more > 0 and not unfinished.hold(self._stranger, more):
            raise too_many_incomplete_requests()
        if more < 0:
            unfinished.release(self._stranger, -more)
        self._held_bytes = size

    def pause_writing(self) -> None:
        """Stop writing and reading while the socket's write buffer is full."""
        self._set_writable(False)
        if self._backlog is not None:
            self._backlog.transport.pause()
        self._transport.pause_reading()

    def resume_writing(self) -> None:
        """Resume writing and reading."""
        if self._backlog is not None and not self._backlog.transport.resume():
            return
        self._set_writable(True)
        if not self._transport.is_closing():
            if self._throttle is None or not self._throttle.is_full:
                self._transport.resume_reading()
            self._flush()

    def _set_writable(self, writable: bool) -> None:
        self._writable = writable
        if self._session is not None:
            self._session.write_through = self._write_through if writable and not self._over else None

    def connection_lost(self) -> None:
        """Handle the loss of the socket. The session stays resumable unless the client has closed it."""
        self._timer.cancel()
        self._hold(0)
        if self._backlog is not None:
            self._backlog.close()
        self._end(returning=self._over or not self.is_leaving)
        if self._session is None:
            self._abandon()
        else:
            self._timer = self._loop.call_later(self._limits.grace_ms / 1000, self._expire)

    def _expire(self) -> None:
        self._timer.cancel()  # a timer may keep its callback after it has fired
        self._abandon()

    def _abandon(self) -> None:
        """Stop waiting for the client to resume, and end its session."""
        self._end()
        self._sessions.forget(self, self._name)

    @property
    def is_open(self) -> bool:
        """Whether the client has authenticated. Until then, it gets no addresses of other nodes."""
        return self._caller is not None

    @property
    def session_id(self) -> bytes:
        """The session's ID if it is resumable, and otherwise empty."""
        return self._name

    @property
    def watched(self) -> set[Name]:
        """The documents that the client watches through this connection."""
        return set() if self._session is None or self._over else self._session.watched

    def is_of(self, caller: Caller) -> bool:
        """Whether this caller opened the session, with access to the same spaces."""
        return self._caller == caller

    def hand_over(self) -> Session | None:
        """Release the session to the client's new connection, which usually arrives before this one is known to be lost."""
        session = self._session
        self._session = None
        self.fail(failure_of(InvalidRequest("this session was resumed on another connection")))
        self._abandon()
        return session

    # -- the session -------------------------------------------------------------------------------------------------

    def _take(self, text: bytes) -> None:
        taker = self._throttle or self._session
        if taker is not None and (send := frames.decode_send(text)) is not None and taker.take_send(send):
            return
        if self._caller is not None and (work := frames.decode_work(text)) is not None:
            self._take_work(self._caller, work)
            return

        request, metadata = frames.decode_request(text)
        if self._session is None:
            self._open(request, metadata)
        elif metadata:
            raise InvalidRequest("only the first frame may have metadata: to renew a token, use the member `token`")
        elif request.token and self._proof is not None:
            self._proof.renew(request.token)
            self._greet(self._session.build_opened(self._dependencies(), self._proof))
        elif text == frames.HELLO:
            self._write(Opcode.TEXT, frames.HELLO)

        if self._throttle is not None:
            self._throttle.put(request)
        elif self._session is not None:
            self._session.take(request)

    def _take_work(self, caller: Caller, request: wire.WorkRequest) -> None:
        send = partial(self._write, Opcode.TEXT)
        if self._stranger is not None:
            send(failure_frame(failure_of(PermissionDenied("a guest or an anonymous visitor cannot be a worker", by="guests"))))
        elif not self._over:
            self._work = self._work or WebSocketWork(self._sessions.backend, caller, self.peer, send)
            self._work.take(request)

    def _open(self, first: wire.SessionRequest, metadata: dict[str, str]) -> None:
        caller = self._prove(metadata)
        sessions = self._sessions
        if self.site:
            caller = caller.from_site(self.site, sessions.spaces_open_to(self.site))
        name = first.open.session if first.open.resumes else b""
        earlier = sessions.resume_session(name, caller)

        self._caller = caller
        sessions.opened.add(self)
        if has_account(sessions.identity, caller):
            self._hold(0)
            self._stranger = None

        limits = self._limits if self._stranger is None else sessions.limits_without_account
        session = self._session = earlier or Session(sessions.backend, limits, caller, sessions.clock_ms)
        if self._stranger is not None:
            self._backlog = Backlog(sessions.unfinished.untaken, self._transport, is_paused=not self._writable)
            self._backlog.wakes.add(self._count)
            self._transport = self._backlog.transport
            self._throttle = AnonymousSessionThrottle(session, self._backlog)

        self._greet(session.open(first, self._dependencies(), self._on_events, self._fail_soon, self._proof))
        self._set_writable(self._writable)
        if name:
            self._name = name
            sessions.keep(name, self)
        if earlier is not None:
            self._loop.call_later(self._limits.grace_ms / 1000, session.end_left, session.left)

        self._timer.cancel()
        self._timer = self._loop.call_later(self._limits.ping_ms / 1000, self._ping)

    def _prove(self, metadata: dict[str, str]) -> Caller:
        """Authenticate the caller. The session ends if the token expires without renewal. Raises like `Identity`."""
        identity = self._sessions.identity
        credentials = [(name.lower(), value) for name, value in metadata.items() if value]  # an empty value counts as absent
        credentials = [(name, whole_name(value) if name == PRINCIPAL_METADATA else value) for name, value in credentials]
        if not credentials and isinstance(identity, TokenIdentity):
            credentials = identity.visitor_proof()
        caller, self._proof = proven(identity, self.peer, credentials, self._disproven)
        return caller

    def _dependencies(self) -> Dependencies:
        dependencies = self._sessions.dependencies()
        return replace(dependencies, gateways=()) if self.stays else dependencies

    def _greet(self, opened: wire.SessionResponse) -> None:
        opened.opened.takes_runs = opened.opened.takes_columns = opened.opened.takes_users = False
        opened.opened.takes_work = True
        self._write(Opcode.TEXT, frames.encode_message(opened))

    def _on_events(self) -> None:
        if not self._taking:
            self._flush()

    def _flush(self) -> None:
        session = self._session
        while session is not None and session.waiting and self._writable and not self._over:
            events, size = session.take_events()
            self._send(frame_of([staying(event) for event in events] if self.stays else events))
            session.note_written(size)
        if self._throttle is not None:
            self._count()

    def _write_through(self, events: list[Reply | Delta]) -> None:
        if not self._transport.is_closing():
            self._transport.write(frame_of(list(map(staying, events)) if self.stays else events))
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
        """Close the connection because its token is no longer valid. If the token only expired, the session stays resumable."""
        self.fail(failure_of(why), returning=isinstance(why, TokenExpired))

    def _ping(self) -> None:
        """Check that the client is alive, and send the next ping.

        A client that has read part of its backlog is slow, not dead. Its pongs are not read meanwhile, and new output may have
        replaced what it has read.
        """
        unsent = self._transport.get_write_buffer_size()
        self._taken, is_taking = taken_since(self._transport, self._taken)
        if not self._heard and not is_taking and unsent >= self._unsent:
            self._end()  # it has been silent for longer than the grace period
            self._transport.abort()  # `close` would wait for the client to read everything
            return

        if self.site and self._caller is not None:
            try:
                if not self._caller.spaces <= self._sessions.spaces_open_to(self.site):
                    raise Unavailable("this origin may no longer use some of the session's spaces: reopen the session")
            except ClusterError as error:
                self.fail(failure_of(error))
                return

        self._heard = False
        self._unsent = unsent
        self._write(Opcode.PING, b"")
        self._timer = self._loop.call_later(self._limits.ping_ms / 1000, self._ping)

    # -- closing -----------------------------------------------------------------------------------------------------

    def leave(self, reason: str, retry_after_ms: int) -> None:
        """Redirect the client to other gateways, and close the socket after a grace period."""
        if self._over:
            self._abandon()
        else:
            self.is_leaving = True
            message = goaway(reason, self._dependencies().gateways if self.is_open else (), retry_after_ms)
            self._write(Opcode.TEXT, frames.encode_message(message))
            self._loop.call_later(CLOSING_S, self._dismiss)

    def _dismiss(self) -> None:
        """Close the socket and end the session, which the client has had time to resume at another gateway."""
        self._close(GOING.to_bytes(2, "big"))
        self._end()

    def send_on(self, gateway: str) -> None:
        """Ask the client to move to another gateway. If it does not manage in time, it can resume its session here."""
        self.since_s = self._loop.time()
        self._write(Opcode.TEXT, frames.encode_message(goaway(BALANCING, [gateway])))
        self._loop.call_later(MOVING_S, partial(self._close, GOING.to_bytes(2, "big"), returning=True))

    def _fail_soon(self, error: ClusterError) -> None:
        """Fail the session in a later callback, because the backend's stream must not be closed while it is delivering."""
        self._loop.call_soon(self.fail, failure_of(error))

    def fail(self, failure: Failure, *, returning: bool = False) -> None:
        """Send the client an error and close the socket. With `returning`, the session stays resumable."""
        self._write(Opcode.TEXT, b'{"error":%b}' % frames.encode_error(failure))
        self._close((self._incoming.violation or FAILED).to_bytes(2, "big"), returning=returning)

    def _close(self, code: bytes, *, returning: bool = False) -> None:
        if self._over:
            return
        self._write(Opcode.CLOSE, code)
        self._end_soon(returning=returning)

    def _end_soon(self, *, returning: bool = False) -> None:
        """End the connection, and give both sides CLOSING_S to complete the closing handshake."""
        self._end(returning=returning)
        self._hold(0)
        if self._incoming.held_bytes:
            self._incoming = websocket_protocol.FrameParser(CLOSE_BYTES_MAX)  # discard the partial message and buffer no more
        self._timer.cancel()
        self._timer = self._loop.call_later(CLOSING_S, self._transport.abort)

    def _await_close(self, data: bytes) -> None:
        """Discard input until the client's Close frame, then close the socket.

        Closing while the client is still sending could make it miss the error.
        """
        with contextlib.suppress(ClusterError):
            for _ in self._incoming.receive(data):
                pass
        self._incoming.answers()  # discard the automatic replies
        if self._incoming.is_closed:
            self._transport.close()

    def _end(self, *, returning: bool = False) -> None:
        """Stop all reading and writing. With `returning`, a resumable session stays open."""
        self._over = True
        self._throttle = None
        if self._work is not None:
            self._work.take(None)
            self._work = None
        if self._proof is not None:
            self._proof.close()
        if self._session is None:
            return
        if returning and self._sessions.keeps(self._name, self):
            self._session.handle_disconnect()
        else:
            self._session.close()
            self._session = None
