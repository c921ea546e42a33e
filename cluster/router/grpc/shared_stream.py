"""Multiplexes the sessions of many users on one gRPC stream, for applications that act on their behalf.

One reader task and one writer task serve all users, so an idle user costs only memory. Queued events are packed into as few
frames as the size limit allows, in round-robin order across users.

Invariants
- Each user is authenticated as on a dedicated stream, and never receives another user's events.
- A user's error ends only that user's session.
- A user's memory use is bounded as on a dedicated stream. The requests of a backlogged user are deferred while the others
  continue. The gateway stops reading the stream only if the total backlog is too large.
- User numbers increase, so a message that was in flight when a session ended is never attributed to another user.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Final, TypeVar

from google.protobuf.message import Message

from cluster.errors import ClusterError, InvalidRequest, Overloaded, PermissionDenied, Unauthenticated, Unavailable
from cluster.foundation.http2.server.call import Call
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Failure
from cluster.foundation.session.spreading import BALANCING
from cluster.router.auth import audit
from cluster.router.auth.identity import PRINCIPAL_METADATA, Caller, host_of
from cluster.router.auth.stream_token import StreamToken, proven
from cluster.router.auth.token_identity import TOKEN_METADATA
from cluster.router.calls import has_account
from cluster.router.grpc.events import encode_events
from cluster.router.grpc.stream import GrpcStream
from cluster.router.grpc_errors import fill_error, internal_failure
from cluster.router.port_state import PortState
from cluster.router.sessions.resumption import superseded_error
from cluster.router.sessions.session import MOVING_S, OVERLOADED_RETRY_MS, Session, goaway
from cluster.v1 import documents_pb2 as wire

TURN_S: Final = 0.005
"""How long the reader processes a frame before it yields to the event loop."""
WRAPPING_BYTES: Final = 64
"""The maximum overhead of the envelope around a user's request.

It is reserved so that the largest request fits into a frame.
"""

MessageT = TypeVar("MessageT", bound=Message)


class SharedUser:
    """The session of one user on a gRPC stream that many users share.

    number: the ID that the client assigned to the user.
    """

    __slots__ = (
        "_caller",
        "_greeting",
        "_held",
        "_held_bytes",
        "_is_leaving",
        "_moving",
        "_proof",
        "_sent_bytes",
        "_session",
        "_stream",
        "counted_bytes",
        "failure",
        "goodbye",
        "is_queued",
        "number",
        "peer",
        "since_s",
    )

    def __init__(self, stream: SharedStream, number: int, now_s: float) -> None:
        self._stream = stream
        self.number = number
        self.peer = stream.peer
        self.since_s = now_s
        """When the user connected or was last asked to move."""

        self._caller: Caller
        self._session: Session | None = None
        self._proof: StreamToken | None = None

        self._held: deque[bytes] = deque()
        """Requests that were deferred while this user was backlogged."""
        self._held_bytes = 0
        self.counted_bytes = 0
        """This user's share of the stream's buffered bytes."""
        self.is_queued = False
        """Whether this user is in the stream's write queue."""
        self._sent_bytes = 0
        """The bytes of this user's events in the current frame."""

        self._greeting: wire.SessionResponse | None = None
        self.goodbye: wire.SessionResponse | None = None
        """A GoAway that has not been written yet."""
        self._moving: asyncio.TimerHandle | None = None
        self._is_leaving = False
        """Whether the session ends once its queued output is written."""
        self.failure: Failure | None = None
        """The error that ended the session."""

    def open(self, part: wire.UserRequest) -> None:
        """Authenticate the user and open the session. Raises ClusterError."""
        stream = self._stream
        at = self._stream.entrance
        credentials = ((TOKEN_METADATA, part.authorization), (PRINCIPAL_METADATA, part.principal))
        caller, self._proof = proven(at.identity, self.peer, [each for each in credentials if each[1]], self.end)
        if not has_account(at.identity, caller):
            raise PermissionDenied("anonymous users cannot share a stream: call `Session` instead")
        stream.prove()
        self._caller = caller
        earlier = at.resumable.resume(caller, part.request.open)
        session = self._session = earlier or Session(at.backend, stream.limits_of_users, caller, at.clock_ms)
        self._greet(session.open(part.request, at.dependencies(), self._wake_stream, self.end, self._proof))
        self._submit(session, part.request)

    def _submit(self, session: Session, request: wire.SessionRequest) -> None:
        session.take(request)
        if request.open.resumes:
            self._stream.entrance.resumable.keep(self._caller, request.open, session, self._detach)

    def _detach(self) -> None:
        self._session = None
        self.end(superseded_error())

    def _greet(self, opened: wire.SessionResponse) -> None:
        self._greeting = opened
        self._wake_stream()

    def _wake_stream(self) -> None:
        self._stream.wake(self)

    def take(self, request: wire.SessionRequest) -> None:
        """Process a request, or defer it while this user is backlogged. Raises ClusterError."""
        session = self._session
        assert session is not None

        if self._held or session.crowded:
            encoded = request.SerializeToString()  # the parsed request would keep the whole frame alive
            self._held.append(encoded)
            self._held_bytes += len(encoded)
            if self._held_bytes > self._stream.limits_of_users.frame_bytes_max:
                raise Overloaded(
                    "this user sent too many requests without reading the responses",
                    retry_after_ms=OVERLOADED_RETRY_MS,
                    limit="outgoing_bytes_pause",
                )
            self._stream.count(self)
            return

        if request.token and self._proof is not None:
            self._proof.renew(request.token)
            self._greet(session.build_opened(self._stream.entrance.dependencies(), self._proof))
        self._submit(session, request)

    def fill(self, frame: wire.SessionsResponse, taken: int) -> int:
        """Add as many queued events as fit to a frame that already has `taken` bytes, and return its new size."""
        session = self._session
        if self.failure is None and session is not None:
            if self._greeting is not None:
                taken += self._tell(frame, self._greeting)
                self._greeting = None
            events, size = session.take_events(taken)
            if events:
                part = frame.users.add()
                part.user = self.number
                encode_events(part.response, events, session.runs)
                taken += size
                self._sent_bytes += size
            if session.waiting:
                return taken
            if self.goodbye is not None:
                taken += self._tell(frame, self.goodbye)
                self.goodbye = None
            if self._is_leaving:
                self.failure = failure_of(Unavailable("this gateway redirected the user to another gateway"))

        if self.failure is not None:
            part = frame.users.add()
            part.user = self.number
            fill_error(part.error, self.failure)
            taken += part.ByteSize()
        return taken

    def _tell(self, frame: wire.SessionsResponse, response: wire.SessionResponse) -> int:
        frame.users.add(user=self.number, response=response)
        return response.ByteSize()

    @property
    def is_waiting(self) -> bool:
        """Whether events are queued."""
        return self.failure is None and self._session is not None and self._session.waiting

    def note_written(self) -> None:
        """Record that the frame has been written, and process the deferred requests."""
        session = self._session
        if session is None:
            return
        session.note_written(self._sent_bytes)
        self._sent_bytes = 0
        if not session.crowded and self._held:
            held = self._held
            self._held = deque()
            self._held_bytes = 0
            for request in held:
                if self.failure is not None:
                    break
                self._stream.attempt(self, self.take, wire.SessionRequest.FromString(request))
        self._stream.count(self)

    @property
    def held_bytes(self) -> int:
        """The bytes that the gateway buffers for this user."""
        return self._held_bytes + self._session.outgoing_bytes if self._session is not None else 0

    def send_on(self, gateway: str) -> None:
        """Ask the user to move to another gateway, and end the session after a grace period."""
        loop = asyncio.get_running_loop()
        self.since_s = loop.time()
        self.goodbye = goaway(BALANCING, [gateway])
        self._wake_stream()
        if self._moving is not None:
            self._moving.cancel()
        self._moving = loop.call_later(MOVING_S, self.leave)

    def leave(self) -> None:
        """End the session once its queued output is written."""
        self._is_leaving = True
        self._wake_stream()

    def end(self, error: ClusterError) -> None:
        """End the session with this error. Closing is deferred, because the backend may be delivering events."""
        self.fail(failure_of(error))

    def fail(self, failure: Failure) -> None:
        """Like `end`, for a `Failure`."""
        if self.failure is None:
            self.failure = failure
            self._wake_stream()

    def close(self, *, is_lost: bool) -> None:
        """End all of the user's operations and watches, unless the stream was lost and the user can resume."""
        if self._moving is not None:
            self._moving.cancel()
        if self._proof is not None:
            self._proof.close()
        if self._session is not None:
            self._stream.entrance.resumable.release(self._session, is_lost=is_lost and self.failure is None)
            self._session = None


class SharedStream(GrpcStream):
    """A gRPC stream that multiplexes the sessions of many users.

    everybody: the users of all shared streams on this gateway.
    """

    def __init__(self, entrance: PortState, call: Call, everybody: set[SharedUser]) -> None:
        super().__init__(entrance.limits, call)
        self.entrance = entrance
        self.limits_of_users = replace(self._limits, frame_bytes_max=self._limits.frame_bytes_max - WRAPPING_BYTES)
        self._everybody = everybody
        self._users: dict[int, SharedUser] = {}
        self._last = 0
        """The highest user number so far."""
        self._queue: deque[SharedUser] = deque()
        """The users that have output to write."""
        self._held_bytes = 0
        self._is_proven = False
        self._empty = self._await_users()

    def _await_users(self) -> asyncio.TimerHandle:
        timed_out = InvalidRequest("timed out waiting for a user to open a session")
        return self._loop.call_later(self._limits.open_timeout_ms / 1000, self._end, timed_out)

    async def run(self) -> None:
        """Serve the stream until the client is done. Raises ClusterError to end it with that error's status."""
        tasks = [asyncio.ensure_future(self._read()), asyncio.ensure_future(self._write())]
        is_lost = True  # the transport cancels this task when it loses the stream
        try:
            await asyncio.wait([*tasks, self._ended], return_when=asyncio.FIRST_COMPLETED)
            is_lost = False
        finally:
            for task in tasks:
                task.cancel()
            for user in list(self._users.values()):
                self._forget(user, is_lost=is_lost)
            self._queue.clear()
            self._empty.cancel()
        self._raise_error_of(tasks)

    def leave(self, reason: str) -> None:
        """Redirect all users to other gateways, and end the stream once the GoAways are written."""
        self._leaving = True
        message = goaway(reason, self.entrance.dependencies().gateways)
        for user in self._users.values():
            user.goodbye = message
            user.leave()
        self._arrived.set()

    def prove(self) -> None:
        """Mark the stream as authenticated, which lifts the transport's limit on buffered input."""
        if not self._is_proven:
            self._call.prove()
        self._is_proven = True

    # -- requests ----------------------------------------------------------------------------------------------------

    async def _read(self) -> None:
        loop = self._loop
        while (frame := await self._call.read()) is not None:
            until_s = loop.time() + TURN_S
            for part in frame.users:
                if self._is_retry:
                    self._check_replay(part.request)
                while self._is_crowded:
                    self._drained.clear()
                    await self._drained.wait()
                self._take(part)
                if loop.time() > until_s:
                    await asyncio.sleep(0)
                    until_s = loop.time() + TURN_S

    @property
    def _is_crowded(self) -> bool:
        return self._held_bytes > self._limits.outgoing_bytes_max or len(self._queue) > self._limits.users_max

    def _take(self, part: wire.UserRequest) -> None:
        number = part.user
        opens = bool(part.authorization or part.principal)

        user = self._users.get(number)
        if user is None:
            if number <= self._last and not opens:
                return  # the request was in flight when the session ended
            user = self._users[number] = SharedUser(self, number, self._loop.time())
            self._empty.cancel()
            self.attempt(user, partial(self._open, user), part)
        elif part.done:
            self._forget(user)
        elif opens:
            user.end(InvalidRequest(f"user {number} already has a session"))
        elif user.failure is None:
            self.attempt(user, user.take, part.request)

    def _open(self, user: SharedUser, part: wire.UserRequest) -> None:
        if user.number <= self._last:
            raise InvalidRequest(f"user numbers must start at 1 and increase, got {user.number}")
        self._last = user.number
        if len(self._users) > self._limits.users_max:
            raise _too_many(f"at most {self._limits.users_max} users per stream are allowed", "users_max")
        if len(self._everybody) >= self._limits.calls_max:
            raise _too_many(f"this gateway is at its limit of {self._limits.calls_max} users of shared streams", "calls_max")
        user.open(part)
        self._everybody.add(user)

    def attempt(self, user: SharedUser, take: Callable[[MessageT], None], message: MessageT) -> None:
        """Process a user's message. An error ends only that user's session."""
        try:
            take(message)
        except ClusterError as error:
            if isinstance(error, Unauthenticated) and (cause := error.details.get("cause")):
                audit.failed_proof(host_of(self.peer), "Sessions", cause)
            user.end(error)
        except Exception as error:
            user.fail(internal_failure(error, "Sessions"))

    def _forget(self, user: SharedUser, *, is_lost: bool = False) -> None:
        """Close and remove a user's session."""
        if self._users.pop(user.number, None) is None:
            return
        user.close(is_lost=is_lost)
        self.count(user)
        self._everybody.discard(user)
        if not self._users:
            self._empty = self._await_users()

    # -- responses ---------------------------------------------------------------------------------------------------

    def wake(self, user: SharedUser) -> None:
        """Schedule a write for this user."""
        self.count(user)
        if not user.is_queued:
            user.is_queued = True
            self._queue.append(user)
            self._arrived.set()

    def count(self, user: SharedUser) -> None:
        """Update the stream's total after this user's buffered bytes have changed."""
        held_bytes = user.held_bytes
        self._held_bytes += held_bytes - user.counted_bytes
        user.counted_bytes = held_bytes

    async def _write(self) -> None:
        while not self._leaving:
            await self._arrived.wait()
            self._arrived.clear()
            while self._queue:
                frame = wire.SessionsResponse()
                users = self._fill(frame)
                if frame.users:
                    await self._write_frame(frame)
                for user in users:
                    user.note_written()
                self._drained.set()

    def _fill(self, frame: wire.SessionsResponse) -> list[SharedUser]:
        """Fill a frame with queued output in round-robin order, and return the users that were served."""
        users: list[SharedUser] = []
        size = 0
        size_max = self._limits.response_frame_bytes

        while self._queue and size < size_max:
            user = self._queue.popleft()
            if self._users.get(user.number) is not user:
                continue  # the session has ended
            users.append(user)
            before = size
            size = user.fill(frame, size)
            if user.failure is not None:
                self._forget(user)
            elif not user.is_waiting:
                user.is_queued = False
            elif size > before:
                self._queue.append(user)
            else:
                self._queue.appendleft(user)
                break
        return users


def _too_many(message: str, limit: str) -> Overloaded:
    return Overloaded(message, retry_after_ms=OVERLOADED_RETRY_MS, limit=limit)
