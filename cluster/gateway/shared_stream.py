"""Sessions of many users over one stream of gRPC, for applications that act for them.

One task reads and one writes for all. A user has no task, and one who does nothing costs only memory. All that waits for users
leaves in as few frames as their limit allows, and they take turns.

Invariants
- A user is proven like the caller of a stream of their own, and never gets what is for another one.
- An error of a user ends the session of that user alone.
- What a user can make the gateway hold is bounded as on a stream of their own. One for whom much waits is not heard meanwhile,
  and the others are. Only when too much waits for all together is the stream not read.
- Numbers of users rise. So what was on its way when a session ended is never taken for somebody else's.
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
from cluster.gateway import audit
from cluster.gateway.calls import has_account
from cluster.gateway.entrance import Entrance
from cluster.gateway.events import encode_events
from cluster.gateway.grpc_errors import fill_error, internal_failure
from cluster.gateway.grpc_stream import GrpcStream
from cluster.gateway.identity import PRINCIPAL_METADATA, host_of
from cluster.gateway.session import MOVING_S, OVERLOADED_RETRY_MS, Session, goaway
from cluster.gateway.stream_token import StreamToken, proven
from cluster.gateway.token_identity import TOKEN_METADATA
from cluster.http2.call import Call
from cluster.session.failures import failure_of
from cluster.session.operations import Failure
from cluster.session.spreading import BALANCING
from cluster.v1 import documents_pb2 as wire

TURN_S: Final = 0.005
"""A frame is taken for so long at a time. Then others have their turn."""
WRAPPING_BYTES: Final = 64
"""At most, around what a user sends. So the largest request of a user fits into a frame."""

MessageT = TypeVar("MessageT", bound=Message)


class SharedUser:
    """The session of one user. number: by which the client calls it."""

    __slots__ = (
        "_greeting",
        "_held",
        "_held_bytes",
        "_is_leaving",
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
        """When the user came, or was last asked to go elsewhere."""
        self._session: Session | None = None
        self._proof: StreamToken | None = None
        self._held: deque[bytes] = deque()
        """Requests that came while much waited for this user."""
        self._held_bytes = 0
        self.counted_bytes = 0
        """How much of what the stream holds is for this user."""
        self.is_queued = False
        """Whether the stream knows that there is something to write."""
        self._sent_bytes = 0
        """Of events in the present frame."""
        self._greeting: wire.SessionResponse | None = None
        self.goodbye: wire.SessionResponse | None = None
        """Sends the user elsewhere."""
        self._is_leaving = False
        """Whether the session ends when all that waits is written."""
        self.failure: Failure | None = None
        """Why the session has ended."""

    def open(self, part: wire.UserRequest) -> None:
        """Find out who this is, and begin. Raises ClusterError."""
        stream, at = self._stream, self._stream.entrance
        shown = ((TOKEN_METADATA, part.authorization), (PRINCIPAL_METADATA, part.principal))
        caller, self._proof = proven(at.identity, self.peer, [each for each in shown if each[1]], self.end)
        if not has_account(at.identity, caller):
            raise PermissionDenied("only users with an account share a stream: call `Session`")
        stream.prove()
        session = self._session = Session(at.backend, stream.limits_of_users, caller, at.clock_ms)
        self._greet(session.open(part.request, at.dependencies(), self._arrived, self.end, self._proof))
        session.take(part.request)

    def _greet(self, opened: wire.SessionResponse) -> None:
        self._greeting = opened
        self._arrived()

    def _arrived(self) -> None:
        self._stream.wake(self)

    def take(self, request: wire.SessionRequest) -> None:
        """Take a request, now or when less waits for this user. Raises ClusterError."""
        session = self._session
        assert session is not None
        if self._held or session.crowded:
            held = request.SerializeToString()  # the request itself would keep the whole frame
            self._held.append(held)
            self._held_bytes += len(held)
            if self._held_bytes > self._stream.limits_of_users.frame_bytes_max:
                raise Overloaded(
                    "this user sends more while too much waits to be read",
                    retry_after_ms=OVERLOADED_RETRY_MS,
                    limit="outgoing_bytes_pause",
                )
            self._stream.count(self)
            return
        if request.token and self._proof is not None:
            self._proof.renew(request.token)
            self._greet(session.opened(self._stream.entrance.dependencies(), self._proof))
        session.take(request)

    def fill(self, frame: wire.SessionsResponse, taken: int) -> int:
        """Add what waits to a frame that has `taken` bytes. Returns how many it has then. It may lack room for some events."""
        session = self._session
        if self.failure is None and session is not None:
            if self._greeting is not None:
                taken += self._tell(frame, self._greeting)
                self._greeting = None
            events, size = session.take_events(taken)
            if events:
                part = frame.users.add()
                part.user = self.number
                encode_events(part.response, events, runs=session.takes_runs)
                taken += size
                self._sent_bytes += size
            if session.waiting:
                return taken
            if self.goodbye is not None:
                taken += self._tell(frame, self.goodbye)
                self.goodbye = None
            if self._is_leaving:
                self.failure = failure_of(Unavailable("this gateway has sent the user elsewhere"))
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
        """Whether events wait to be written."""
        return self.failure is None and self._session is not None and self._session.waiting

    def written(self) -> None:
        """The frame has left. What was held can be taken."""
        session = self._session
        if session is None:
            return
        session.written(self._sent_bytes)
        self._sent_bytes = 0
        if not session.crowded and self._held:
            held, self._held, self._held_bytes = self._held, deque(), 0
            for request in held:
                if self.failure is not None:
                    break
                self._stream.attempt(self, self.take, wire.SessionRequest.FromString(request))
        self._stream.count(self)

    @property
    def held_bytes(self) -> int:
        """How much the gateway holds for this user."""
        return self._held_bytes + self._session.outgoing_bytes if self._session is not None else 0

    def send_on(self, gateway: str) -> None:
        """Ask the user to go on at another gateway. There is a moment to find the way there."""
        loop = asyncio.get_running_loop()
        self.since_s = loop.time()
        self.goodbye = goaway(BALANCING, [gateway])
        self._arrived()
        loop.call_later(MOVING_S, self.leave)

    def leave(self) -> None:
        """End the session when all that waits is written."""
        self._is_leaving = True
        self._arrived()

    def end(self, error: ClusterError) -> None:
        """End the session with this error. The backend may be delivering, so what is open is closed later."""
        self.fail(failure_of(error))

    def fail(self, failure: Failure) -> None:
        """The same with the failure."""
        if self.failure is None:
            self.failure = failure
            self._arrived()

    def close(self) -> None:
        """Everything that the user had open ends."""
        if self._proof is not None:
            self._proof.close()
        if self._session is not None:
            self._session.close()
            self._session = None


class SharedStream(GrpcStream):
    """One stream. everybody: all users of shared streams at this gateway."""

    def __init__(self, entrance: Entrance, call: Call, everybody: set[SharedUser]) -> None:
        super().__init__(entrance.limits, call)
        self.entrance = entrance
        self.limits_of_users = replace(self._limits, frame_bytes_max=self._limits.frame_bytes_max - WRAPPING_BYTES)
        self._everybody = everybody
        self._users: dict[int, SharedUser] = {}
        self._last = 0
        """The highest number of a user so far."""
        self._queue: deque[SharedUser] = deque()
        """Those for whom there is something to write."""
        self._held_bytes = 0
        self._is_proven = False
        self._empty = self._await_users()

    def _await_users(self) -> asyncio.TimerHandle:
        nobody = InvalidRequest("no user has opened a session in time")
        return self._loop.call_later(self._limits.open_timeout_ms / 1000, self._end, nobody)

    async def run(self) -> None:
        """Serve the stream until the client is done. Raises ClusterError to end it with that error's status."""
        tasks = [asyncio.ensure_future(self._read()), asyncio.ensure_future(self._write())]
        try:
            await asyncio.wait([*tasks, self._ended], return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in tasks:
                task.cancel()
            for user in list(self._users.values()):
                self._forget(user)
            self._empty.cancel()
        self._raise_error_of(tasks)

    def leave(self, reason: str) -> None:
        """Tell all users to use another gateway, and end the stream when that is written."""
        self._leaving = True
        told = goaway(reason, self.entrance.dependencies().gateways)
        for user in self._users.values():
            user.goodbye = told
            user.leave()
        self._arrived.set()

    def prove(self) -> None:
        """A user has an account. Until then the server holds little of what comes."""
        if not self._is_proven:
            self._call.prove()
        self._is_proven = True

    # -- requests ----------------------------------------------------------------------------------------------------

    async def _read(self) -> None:
        loop = self._loop
        while (frame := await self._call.read()) is not None:
            until_s = loop.time() + TURN_S
            for part in frame.users:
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
                return  # it was on its way when the session ended
            user = self._users[number] = SharedUser(self, number, self._loop.time())
            self._empty.cancel()
            self.attempt(user, partial(self._open, user), part)
        elif part.done:
            self._forget(user)
        elif opens:
            user.end(InvalidRequest(f"the user {number} has a session"))
        elif user.failure is None:
            self.attempt(user, user.take, part.request)

    def _open(self, user: SharedUser, part: wire.UserRequest) -> None:
        if user.number <= self._last:
            raise InvalidRequest(f"numbers of users begin at 1 and rise, and {user.number} does not")
        self._last = user.number
        if len(self._users) > self._limits.users_max:
            raise _too_many(f"a stream has at most {self._limits.users_max} users", "users_max")
        if len(self._everybody) >= self._limits.calls_max:
            raise _too_many(f"this gateway serves {self._limits.calls_max} users of shared streams", "calls_max")
        user.open(part)
        self._everybody.add(user)

    def attempt(self, user: SharedUser, take: Callable[[MessageT], None], message: MessageT) -> None:
        """Take something from a user. An error ends the session of that user."""
        try:
            take(message)
        except ClusterError as error:
            if isinstance(error, Unauthenticated) and (cause := error.details.get("cause")):
                audit.failed_proof(host_of(self.peer), "Sessions", cause)
            user.end(error)
        except Exception as error:
            user.fail(internal_failure(error, "Sessions"))

    def _forget(self, user: SharedUser) -> None:
        """The session of a user is over."""
        if self._users.pop(user.number, None) is None:
            return
        user.close()
        self.count(user)
        self._everybody.discard(user)
        if not self._users:
            self._empty = self._await_users()

    # -- responses ---------------------------------------------------------------------------------------------------

    def wake(self, user: SharedUser) -> None:
        """There is something to write for this user."""
        self.count(user)
        if not user.is_queued:
            user.is_queued = True
            self._queue.append(user)
            self._arrived.set()

    def count(self, user: SharedUser) -> None:
        """What the gateway holds for this user has changed."""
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
                    user.written()
                self._drained.set()

    def _fill(self, frame: wire.SessionsResponse) -> list[SharedUser]:
        """Write what waits for the users into a frame, in turn, as far as it fits. Returns whose."""
        users: list[SharedUser] = []
        size, size_max = 0, self._limits.response_frame_bytes
        while self._queue and size < size_max:
            user = self._queue.popleft()
            if self._users.get(user.number) is not user:
                continue  # the session has ended
            users.append(user)
            before, size = size, user.fill(frame, size)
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
