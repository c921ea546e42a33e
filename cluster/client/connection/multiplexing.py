"""Multiplexes the sessions of a client's users over one stream to a gateway.

Each session uses its share as if it were a dedicated stream. All requests from one event loop iteration are sent in one frame.
"""

from __future__ import annotations

import asyncio
from collections import deque
from typing import Any, Final

from cluster.client.connection.codec import decode_error
from cluster.client.connection.heartbeat import SESSION_PROBE, monitor
from cluster.client.connection.slow_start import SlowStart
from cluster.client.credentials import Metadata
from cluster.errors import Unavailable
from cluster.foundation.http2.client.channel import Http2Channel
from cluster.foundation.session.failures import error_of
from cluster.v1 import documents_pb2 as wire

SESSIONS_METHOD: Final = "/cluster.v1.DocumentService/Sessions"
FRAME_BYTES: Final = 256 * 1024
"""The size limit for batching requests into a frame. A single request may exceed it."""
WAITING_BYTES_MAX: Final = 1024 * 1024
"""The size of the send queue above which writers block."""


class SharedStream:
    """A gRPC stream that carries the sessions of several users, and closes when the last one leaves."""

    def __init__(self, channel: Http2Channel) -> None:
        self.call = channel.stream(SESSIONS_METHOD, bytes, wire.SessionsResponse.FromString)
        self._users: dict[int, UserCall] = {}
        self.pacer = SlowStart()
        self._last = 0
        self._waiting: deque[bytes] = deque()
        self._waiting_bytes = 0
        self._wanted = asyncio.Event()
        self._room = asyncio.Event()
        self.is_over = False
        self._tasks = [asyncio.ensure_future(self._read()), asyncio.ensure_future(self._write())]

    def join(self, metadata: Metadata) -> UserCall:
        """Add a user to the stream. `metadata` is what the user would send on a dedicated call."""
        self._last += 1
        user = self._users[self._last] = UserCall(self, self._last, metadata)
        return user

    def leave(self, number: int) -> None:
        """Remove a user from the stream."""
        if self._users.pop(number, None) is None:
            return
        if self._users:
            self.send(wire.UserRequest(user=number, done=True))
        else:
            self._end()

    def _end(self) -> None:
        self.is_over = True
        for task in self._tasks:
            task.cancel()
        self.call.cancel()

    def send(self, part: wire.UserRequest) -> None:
        """Queue a request for the next frame."""
        # Concatenated protobuf messages parse as one merged message, so each request can be serialized separately.
        data = wire.SessionsRequest(users=(part,)).SerializeToString()
        self._waiting.append(data)
        self._waiting_bytes += len(data)
        self._wanted.set()

    def _probe(self) -> None:
        self.send(wire.UserRequest(user=next(iter(self._users)), request=SESSION_PROBE))

    async def wait_for_capacity(self) -> None:
        """Block while the send queue is over its limit."""
        while self._waiting_bytes > WAITING_BYTES_MAX and not self.is_over:
            self._room.clear()
            await self._room.wait()

    async def _write(self) -> None:
        while True:
            await self._wanted.wait()
            self._wanted.clear()
            while self._waiting:
                parts = [self._waiting.popleft()]
                size = len(parts[0])
                while self._waiting and size + len(self._waiting[0]) <= FRAME_BYTES:
                    parts.append(self._waiting.popleft())
                    size += len(parts[-1])
                try:
                    await self.call.write(b"".join(parts))
                except Exception:
                    return  # the reader reports the error
                self._waiting_bytes -= size
                self._room.set()

    async def _read(self) -> None:
        """Dispatch responses to their users until the stream ends."""
        has_received = False
        end: object
        try:
            while (response := await self.call.read()) is not None:
                if not has_received:
                    self._tasks.append(asyncio.ensure_future(monitor(self.call, self._probe)))
                has_received = True
                for part in response.users:
                    user = self._users.get(part.user)
                    if user is None:
                        continue  # the response was in flight when the user left
                    if part.HasField("error"):
                        del self._users[part.user]
                        user.put(error_of(decode_error(part.error)))
                    else:
                        user.put(part.response)
                if not self._users:
                    break
            end = response
        except Exception as error:  # a transport error
            end = error
        users = self._users
        self._users = {}
        for user in users.values():
            user.put(end)
        self._room.set()
        self._end()


class UserCall:
    """One user's share of a multiplexed stream, with the interface of a gRPC call. It allows one reader and one writer."""

    __slots__ = ("_came", "_metadata", "_number", "_stream", "_waiter")

    def __init__(self, stream: SharedStream, number: int, metadata: Metadata) -> None:
        self._stream = stream
        self._number = number
        self._metadata = metadata
        """The user's credentials, cleared once they are sent with the first request."""
        self._came: deque[Any] = deque()
        self._waiter: asyncio.Future[None] | None = None

    @property
    def shared(self) -> SharedStream:
        """The multiplexed stream."""
        return self._stream

    async def write(self, request: wire.SessionRequest) -> None:
        """Queue a request, blocking while the send queue is full."""
        part = wire.UserRequest(user=self._number, request=request)
        if self._metadata:
            shown = dict(self._metadata)
            self._metadata = ()
            part.authorization = shown.get("authorization", "")
            part.principal = shown.get("moot-principal", "")
        self._stream.send(part)
        await self._stream.wait_for_capacity()

    async def read(self) -> Any:
        """Return the next response, or None if the stream ended with OK. Raises the error that ended the session or stream."""
        while not self._came:
            self._waiter = asyncio.get_running_loop().create_future()
            await self._waiter
        came = self._came.popleft()
        if isinstance(came, Exception):
            raise came.with_traceback(None)  # all users share this exception object
        return came

    def put(self, came: object) -> None:
        """Deliver a response, an error or the end of the stream to this user."""
        self._came.append(came)
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    def cancel(self) -> None:
        """End this user's session without affecting the others."""
        self._stream.leave(self._number)
        self.put(Unavailable("the stream was cancelled"))
